"""Runs the nodes of the Compose file and the StatefulSet, without a container runtime.

Each node has the command, variables, mounts and host names that its container would have.
"""

import json
import os
import re
import shutil
import ssl
import time
from pathlib import Path

import pytest

from harness import deployment
from harness.process import run

pytestmark = [pytest.mark.extended, pytest.mark.linux, pytest.mark.needs("openssl")]

ENTRYPOINT = json.loads(deployment.image_setting("ENTRYPOINT"))
IMAGE_VARIABLES = deployment.variables(deployment.image_setting("ENV"))


def write(cluster, node, value):
    cluster.wait_until(lambda: node.try_call("SET", "key", value), f"{node} accepts a write")


def read(cluster, node):
    return cluster.wait_until(lambda: node.try_call("GET", "key"), f"{node} serves a read")


def test_compose_services_form_a_cluster(network):
    services = deployment.documents("compose.yaml")[0]["services"]
    network.client_options = deployment.client_options(deployment.make_secrets("Compose"))
    Path("archive").mkdir()
    hosts = dict(zip(services, network.create(len(services))))
    for name, node in hosts.items():
        service = services[name]
        env = IMAGE_VARIABLES | deployment.variables(Path(service["env_file"]).read_text())
        mounts = {
            target: node.volume if source.startswith("data") else source
            for source, target, *_ in (volume.split(":") for volume in service["volumes"])
        }
        command = ENTRYPOINT + json.loads(deployment.image_setting("CMD"))
        deployment.start(node, command, env | service["environment"], mounts, hosts)

    def is_healthy(name):
        command = ["sh", "-c", services[name]["healthcheck"]["test"]]
        return run(*command, preexec_fn=hosts[name].enter, status=None).status == 0

    network.wait_until(lambda: all(map(is_healthy, services)), "all health checks pass")
    write(network, network[1], "value")
    assert read(network, network[2]) == "value"
    # A leader archives its last entries when it stops, but not when it loses its quorum.
    network.leader().stop()
    network.running[0].stop()
    last = f"node{network.running[0].id}"
    network.wait_until(lambda: not is_healthy(last), "the health check fails without a quorum")
    assert "SET" in run("walinspect", "dump", "archive/main", "--key", "key").stdout


class Pods:
    """Does for the StatefulSet what its controller, the kubelet and the cluster's DNS would do."""

    def __init__(self, network):
        stateful_set = deployment.kubernetes_object("StatefulSet", "raftlog")
        spec = stateful_set["spec"]
        self.network = network.create(spec["replicas"])
        [self.container] = spec["template"]["spec"]["containers"]
        self.domain = f"{spec['serviceName']}.{stateful_set['metadata']['namespace']}.svc"
        self.ordinals = {node: i for i, node in enumerate(network, spec["ordinals"]["start"])}
        self.hosts = {f"raftlog-{i}.{self.domain}": node for node, i in self.ordinals.items()}
        self.config_maps = {}
        self.passwords = deployment.make_secrets("Kubernetes")
        network.client_options = deployment.client_options(self.passwords)
        self.update_secret()
        # No pod is ready before all of them run and resolve each other.
        assert spec["podManagementPolicy"] == "Parallel"
        service = deployment.kubernetes_object("Service", spec["serviceName"])
        assert service["spec"]["publishNotReadyAddresses"]
        for node in network:
            self.provision(node)
            self.start(node)

    def update_secret(self):
        """Publishes the TLS files as the kubelet does, by replacing the link `..data`."""
        version = f"..{time.monotonic_ns()}"
        shutil.copytree("secrets/tls", f"secret/{version}")
        os.symlink(version, "secret/..new")
        os.rename("secret/..new", "secret/..data")
        for name in set(os.listdir("secrets/tls")) - set(os.listdir("secret")):
            os.symlink(f"..data/{name}", f"secret/{name}")

    def provision(self, node):
        """Makes the volume look like a new ext4 file system after `fsGroup` was applied."""
        shutil.rmtree(node.volume)
        for directory in (node.volume, node.volume / "lost+found"):
            directory.mkdir()
            os.chown(directory, 0, os.getgid())
            directory.chmod(0o2770)

    def start(self, node):
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(self.ordinals[node])}
        env = IMAGE_VARIABLES | self.passwords
        for variable in self.container["env"]:
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                value = fields[source["fieldRef"]["fieldPath"]]
            elif key := source.get("configMapKeyRef"):
                value = self.config_maps.get(key["name"], {}).get(key["key"])
                assert value or key["optional"]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], variable["value"])
            env[variable["name"]] = value
        volumes = {"data": node.volume, "tls": "secret"}
        mounts = {m["mountPath"]: volumes[m["name"]] for m in self.container["volumeMounts"]}
        deployment.start(node, ENTRYPOINT + self.container["args"], env, mounts, self.hosts)

    def passes(self, node, probe):
        request = self.container[f"{probe}Probe"]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        assert ports[request["port"]] == node.admin_port
        return node.get(request["path"])[0] == 200

    def wait_for(self, *probes):
        def all_pass():
            return all(self.passes(n, probe) for n in self.network.running for probe in probes)

        self.network.wait_until(all_pass, f"the probes {probes} pass")

    def members(self, *arguments):
        """Runs `raftlog members` with the passwords and host names of the first pod."""
        node = self.network[1]
        node.write_etc("hosts", Path("root-1/etc/hosts").read_text())
        at = ",".join(f"{host}:6379" for host in self.hosts)
        command = ["raftlog", "members", *arguments, "--at", at, "--tls-ca", "secret/ca.crt"]

        def succeeds():
            result = run(*command, env=self.passwords, preexec_fn=node.enter, status=None)
            print(result)
            return result.status == 0

        self.network.wait_until(succeeds, f"`members {arguments[0]}` succeeds")


@pytest.fixture
def pods(network):
    pods = Pods(network)
    pods.wait_for("startup", "liveness", "readiness")
    write(network, network[1], "value")
    return pods


def test_pods_survive_a_rolling_update_and_stay_live_without_a_quorum(pods, network):
    for node in reversed(network.nodes):
        node.stop()
        pods.start(node)
        pods.wait_for("readiness")
    assert read(network, network[3]) == "value"
    network[2].kill()
    network[3].kill()
    network.wait_until(lambda: not pods.passes(network[1], "readiness"), "the pod is not ready")
    assert pods.passes(network[1], "liveness")


def test_pod_with_a_lost_volume_is_replaced(pods, network):
    lost = network[2]
    lost.kill()
    pods.members("remove", "2")
    pods.config_maps["raftlog-join"] = {"addresses": ",".join(f"{h}:7001" for h in pods.hosts)}
    pods.provision(lost)
    pods.start(lost)
    # The kubelet must not restart a pod that waits to be added.
    pods.wait_for("startup", "liveness")
    pods.members("add", f"2=raftlog-2.{pods.domain}:7001")
    pods.wait_for("readiness")
    assert read(network, lost) == "value"
    # A write without node 1 needs the new member's vote. Node 1 then ignores the ConfigMap.
    network[1].stop()
    write(network, lost, "later")
    pods.start(network[1])
    assert read(network, network[1]) == "later"


def test_pods_are_restored_as_the_readme_says(pods, network):
    first, address = network[1], f"raftlog-1.{pods.domain}:7001"
    run("raftlog", "backup", "--data", first.volume / "data", "--to", "archive")
    for node in network:
        node.kill()
        pods.provision(node)
    pods.start(first)
    pods.wait_for("startup", "liveness")
    readme = deployment.read("README.md")
    script = re.search(r'(?s)sh -c "(cd .*?)"', readme)[1]
    script = script.replace("/var/lib/raftlog", str(first.volume))
    script = script.replace("s3://backups/main", os.path.abspath("archive"))
    run("sh", "-c", script, env={"domain": pods.domain})
    pods.config_maps["raftlog-join"] = {"addresses": address}
    (peers,) = (v for v in pods.container["env"] if v["name"] == "RAFTLOG_PEERS")
    usual_peers, peers["value"] = peers["value"], re.search(r"'RAFTLOG_PEERS=(.*)'", readme)[1]
    first.kill()
    for node in network:
        pods.start(node)
    for n in 2, 3:
        pods.members("add", f"{n}=raftlog-{n}.{pods.domain}:7001")
    pods.wait_for("readiness")
    assert read(network, network[3]) == "value"
    peers["value"], pods.config_maps = usual_peers, {}
    for node in network:
        node.kill()
        pods.start(node)
        pods.wait_for("readiness")
    assert read(network, network[1]) == "value"


def test_pods_load_a_renewed_certificate(pods, network):
    assert deployment.make_secrets("Kubernetes") == pods.passwords
    pods.update_secret()
    renewed = Path("secrets/tls/tls.crt").read_text()
    addresses = [(node.host, node.client_port) for node in network]
    network.wait_until(
        lambda: set(map(ssl.get_server_certificate, addresses)) == {renewed},
        "all nodes present the new certificate",
    )
    assert read(network, network[2]) == "value"
