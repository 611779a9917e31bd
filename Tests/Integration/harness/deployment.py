"""Runs nodes with the commands, variables and paths of the files in Docs/Deploy."""

import os
import re
import shutil
from pathlib import Path

from .network import MS_BIND, mount
from .process import REPOSITORY, run, spawn

DEPLOY = REPOSITORY / "Docs/Deploy"


def read(name):
    return (DEPLOY / name).read_text("utf-8")


def documents(name):
    """The documents of a YAML file."""
    import yaml  # Only the deployment tests need this package.

    return list(yaml.safe_load_all(read(name)))


def kubernetes_object(kind, name):
    objects = documents("kubernetes.yaml")
    return next(o for o in objects if (o["kind"], o["metadata"]["name"]) == (kind, name))


def image_setting(instruction):
    """The argument of an instruction in the last stage of the Containerfile."""
    return re.findall(rf"(?m)^{instruction} (.*)", read("Containerfile"))[-1]


def variables(text):
    return dict(re.findall(r"(?m)^(\w+)=(.*)", text))


def make_secrets(section, edit=str):
    """Runs the make-secrets.sh command from a section of the README, and returns the passwords."""
    text = read("README.md").split(f"\n## {section}\n")[1]
    shutil.copy(DEPLOY / "make-secrets.sh", ".")
    run("sh", "-c", edit(re.search(r"(?m)^\./make-secrets\.sh .*", text)[0]))
    return variables(Path("secrets/passwords.env").read_text())


def start(node, command, env, mounts, hosts=None):
    """Starts a `NetworkNode` with exactly this command and environment, on the standard ports.

    `mounts` maps paths below /etc and /var/lib to the directories that the node sees there. `hosts`
    maps the only host names that resolve to their nodes.
    """
    root = Path(f"root-{node.id}").absolute()
    for target in mounts:
        (root / target.lstrip("/")).mkdir(parents=True, exist_ok=True)
    (root / "etc/hosts").write_text("".join(f"{n.host} {h}\n" for h, n in (hosts or {}).items()))

    def enter():
        node.enter()
        mount("overlay", "/etc", "overlay", options=f"lowerdir={root}/etc:/etc")
        mount(root / "var/lib", "/var/lib", flags=MS_BIND)
        for target, source in mounts.items():
            mount(source, target, flags=MS_BIND)

    node.peer_port, node.client_port, node.admin_port = 7001, 6379, 7080
    # In particular, drop the RAFTLOG_INSECURE of the `network` fixture.
    env = {name: None for name in os.environ if name.startswith("RAFTLOG_")} | env
    output = Path(f"node-{node.id}.stderr")
    node.process = spawn(*command, env=env, preexec_fn=enter, stdout=output, stderr=output)


def client_options(passwords):
    """The `Cluster.client_options` for nodes with the files of `make_secrets`."""
    return {
        "ssl": True,
        "ssl_ca_certs": "secrets/tls/ca.crt",
        "ssl_check_hostname": False,
        "password": passwords["RAFTLOG_REQUIREPASS"],
    }
