"""Checks the container files with Buildah, Docker Compose and a Kubernetes API server.

`Tests/setup.sh containers` installs these tools. The tests run only when this file is named.
"""

import json
import re
import secrets
import shutil
from pathlib import Path

import pytest

from harness import deployment
from harness.cluster import HOST, free_port
from harness.process import REPOSITORY, raftlog, run, run_as_root, spawn, unavailable, wait_until
from harness.toolchain import run_tool

pytestmark = [pytest.mark.containers, pytest.mark.linux, pytest.mark.needs("openssl")]


def installed(name):
    path = REPOSITORY / ".build/containers" / name
    if not path.exists():
        unavailable(f"needs {path}; run `Tests/setup.sh containers`")
    return path


def tool(name):
    """Copies a program to the test's directory, where any user can run it."""
    return shutil.copy(installed(f"conda/bin/{name}"), Path.cwd())


def test_compose_accepts_the_file():
    passwords = deployment.make_secrets("Compose")
    shutil.copy(deployment.DEPLOY / "compose.yaml", ".")
    result = run(tool("docker-compose"), "config", "--format", "json")
    assert result.stderr == ""
    # The tests in test_containers.py rely on reading the file as plain YAML.
    plain = deployment.documents("compose.yaml")[0]["services"]
    for name, service in json.loads(result.stdout)["services"].items():
        expected = {key: str(value) for key, value in plain[name]["environment"].items()}
        assert service["environment"] == passwords | expected
        assert service["healthcheck"]["test"] == ["CMD-SHELL", plain[name]["healthcheck"]["test"]]


@pytest.fixture
def kubectl():
    """Starts an API server without controllers, and returns a function that runs kubectl."""
    client, peer = (f"http://{HOST}:{free_port()}" for _ in range(2))
    port, token = free_port(), secrets.token_hex()
    Path("tokens").write_text(f"{token},admin,1,system:masters\n")
    run("openssl", "genrsa", "-out", "account.key")
    spawn(
        tool("etcd"),
        *f"--listen-client-urls {client} --advertise-client-urls {client}".split(),
        f"--listen-peer-urls={peer}",
        stderr="etcd.stderr",
    )
    spawn(
        tool("kube-apiserver"),
        *f"""--etcd-servers={client} --bind-address={HOST} --secure-port={port} --cert-dir=.
        --advertise-address={HOST} --endpoint-reconciler-type=none --token-auth-file=tokens
        --service-account-key-file=account.key --service-account-signing-key-file=account.key
        --service-account-issuer=test --disable-admission-plugins=ServiceAccount""".split(),
        stderr="kube-apiserver.stderr",
    )
    command = [tool("kubectl"), f"--server=https://{HOST}:{port}", f"--token={token}"]
    command += ["--insecure-skip-tls-verify", "--warnings-as-errors", "--namespace=raftlog"]

    def kubectl(*arguments, **options):
        return run(*command, *arguments, **options)

    wait_until(
        lambda: kubectl("get", "--raw=/readyz", status=None).status == 0,
        "the API server is ready",
        interval=1,
    )
    return kubectl


def test_kubernetes_accepts_the_manifest_and_admits_its_pod(kubectl):
    kubectl("apply", "--validate=strict", "--filename=-", input=deployment.read("kubernetes.yaml"))
    # The API server enforces the Pod Security level only on pods.
    template = deployment.kubernetes_object("StatefulSet", "raftlog")["spec"]["template"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": template["spec"]}
    pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "a"}})
    create = ["create", "--dry-run=server", "--filename=-"]
    kubectl(*create, input=json.dumps(pod))
    del pod["spec"]["securityContext"]["runAsNonRoot"]
    assert "violates PodSecurity" in kubectl(*create, input=json.dumps(pod), status=1).stderr


@pytest.mark.root
@pytest.mark.needs("buildah")
def test_image_runs_the_programs_as_an_ordinary_user(scratch):
    """Builds the Containerfile on a minimal Debian system, without compiling.

    Stand-ins for `swift` and `apt-get` supply the programs under test. Those link the Swift runtime
    dynamically, so the base image gets the runtime's libraries, and no others.
    """

    def buildah(*arguments):
        storage = ["--root", scratch / "images", "--runroot", scratch / "run"]
        # Buildah's mounts end with this mount namespace.
        command = ["unshare", "--mount", "buildah", *storage, "--storage-driver=vfs", *arguments]
        return run_as_root(*command, env={"BUILDAH_ISOLATION": "chroot"}, timeout=600).stdout

    container = buildah("from", "scratch").strip()
    buildah("add", container, installed("debian.tar"), "/")
    for path in re.findall(r"=> (\S*/swift/linux/\S+)", run("ldd", shutil.which("raftlog")).stdout):
        buildah("copy", container, path, path)
    buildah("commit", container, "localhost/runtime")
    stand_ins = {
        "apt-get": 'case "$*" in *ca-certificates*) '
        "install -D /etc/debian_version /etc/ssl/certs/ca-certificates.crt; esac",
        "swift": "test -f Package.swift -a -d Sources -a -d Tests -a ! -e .git -a ! -e Docs && "
        'echo "$*" | grep -qe "--traits S3" && '
        "mkdir -p .build-release/release && cp /built/* .build-release/release",
    }
    for name, script in stand_ins.items():
        Path(name).write_text(f"#!/bin/sh\n{script}\n")
        buildah("copy", "--chmod=755", container, name, "/usr/local/bin/")
    buildah("copy", container, shutil.which("raftlog"), shutil.which("walinspect"), "/built/")
    buildah("commit", "--rm", container, "localhost/build")

    images = [f"--build-arg={s.upper()}_IMAGE=localhost/{s}" for s in ("build", "runtime")]
    buildah(
        "build", *images, "--tag=raftlog", "-f", deployment.DEPLOY / "Containerfile", REPOSITORY
    )
    container = buildah("from", "--pull-never", "raftlog").strip()
    script = """set -e; id -u; raftlog --version; test -s /etc/ssl/certs/ca-certificates.crt
        echo entry | raftlog append --data $RAFTLOG_DATA; walinspect verify $RAFTLOG_DATA"""
    user, version, *_ = buildah("run", container, "sh", "-c", script).splitlines()
    pod = deployment.kubernetes_object("StatefulSet", "raftlog")["spec"]["template"]["spec"]
    assert int(user) == pod["securityContext"]["runAsUser"] != 0
    assert version == raftlog("--version").stdout.strip()


@pytest.mark.root
def test_release_archive_runs_the_demo_in_a_minimal_debian_root(scratch):
    (archive,) = run_tool("Sources/Packaging/release.sh").lines
    root = scratch / "root"
    script = """set -e; export PATH=/usr/local/bin:/usr/bin
        test "$(id -u)" = 10001; test -z "$(find /usr /opt -name 'libswift*')"
        raftlog demo; raftlog append --data /tmp/log </etc/passwd; walinspect verify /tmp/log
        raftlog backup --data /tmp/log --to s3://bucket 2>&1 | grep AWS_ACCESS_KEY_ID
        . /usr/local/share/bash-completion/completions/raftlog; complete -p raftlog
        cd /usr; COMP_WORDS=(raftlog read --data sh) COMP_CWORD=3 COMP_LINE="raftlog read --data sh"
        COMP_POINT=${#COMP_LINE}; _raftlog raftlog sh --data || true; test "$COMPREPLY" = share
        grep -c archive-every /usr/local/share/man/man1/raftlog-serve.1"""
    enter = 'mount -t proc proc "$0/proc" && exec chroot --userspec=10001:10001 "$0" bash -c "$1"'
    try:
        run_as_root("mkdir", root)
        run_as_root("tar", "-C", root, "-xf", installed("debian.tar"))
        run_as_root("tar", "-C", root / "usr/local", "--strip-components=1", "-xf", archive)
        command = ["unshare", "--mount", "sh", "-c", enter, root, script]
        output = run_as_root(*command, env={"TMPDIR": "/tmp"}, timeout=300).stdout
    finally:
        run_as_root("rm", "-rf", "--one-file-system", root)
    assert "equal on all nodes" in output and "verdict: clean" in output
