"""The systemd unit, node.env, HAProxy and Prometheus, on three hosts in network namespaces."""

import json
import re
import shutil
import urllib.parse
import urllib.request
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import deployment
from harness.network import NODE_PREFIX
from harness.process import REPOSITORY, TIMEOUT, run, spawn

pytestmark = [pytest.mark.extended, pytest.mark.linux, pytest.mark.needs("openssl")]

UNIT = "raftlog@.service"


def with_test_addresses(text):
    return text.replace("10.0.0.", NODE_PREFIX)


def install(name):
    Path(name).write_text(with_test_addresses(deployment.read(name)))


def unit():
    return deployment.read(UNIT).replace("/usr/local/bin/raftlog", shutil.which("raftlog"))


@pytest.fixture
def hosts(network):
    """Three ready nodes, installed as the README describes, with an archive for its metrics."""
    passwords = deployment.make_secrets("systemd", with_test_addresses)
    network.client_options = deployment.client_options(passwords)
    command = deployment.variables(unit())["ExecStart"].replace("%i", "main").split()
    for node in network.create():
        etc = Path(f"etc-{node.id}")
        shutil.copytree("secrets/tls", etc / "tls")
        settings = re.sub(
            r"(?m)(?<=_ID=)1$|1(?=:6379|:7080)", str(node.id), deployment.read("node.env")
        )
        settings += f"RAFTLOG_ARCHIVE={Path('archive').absolute()}\n"
        (etc / "main.env").write_text(
            with_test_addresses(settings) + Path("secrets/passwords.env").read_text()
        )
        deployment.start(node, command, {}, {"/etc/raftlog": etc, "/var/lib/raftlog": node.volume})
    network.wait_until_ready()
    return network


@pytest.mark.needs("systemd-analyze")
def test_systemd_accepts_the_unit():
    Path(UNIT).write_text(unit())
    # An unknown directive or an invalid value causes only a warning.
    assert UNIT not in run("systemd-analyze", "verify", f"./{UNIT}").stderr


@pytest.mark.needs("haproxy")
def test_haproxy_avoids_killed_and_isolated_nodes(hosts):
    install("haproxy.cfg")
    log = Path("haproxy.stderr")
    spawn("haproxy", "-f", "haproxy.cfg", stdout=log, stderr=log)

    def connect():
        options = {**hosts.client_options, "socket_timeout": TIMEOUT, "decode_responses": True}
        return redis.Redis("127.0.0.1", protocol=2, retry=Retry(NoBackoff(), 0), **options)

    def serving_nodes():
        """Writes on six concurrent connections, and returns the nodes that they reached."""
        clients = [connect() for _ in range(6)]
        try:
            assert all(client.set("key", "value") for client in clients)
            statuses = [client.execute_command("RAFT", "STATUS") for client in clients]
            return {hosts[int(re.search(r"(?m)^id:(\d+)", status)[1])] for status in statuses}
        except redis.RedisError:
            return None
        finally:
            for client in clients:
                client.close()

    def wait_for_rotation(nodes):
        hosts.wait_until(lambda: serving_nodes() == set(nodes), f"HAProxy uses only {nodes}")

    wait_for_rotation(hosts.nodes)
    # An isolated node still accepts connections, so only /readyz reveals the fault.
    isolated = hosts.leader()
    hosts.isolate(isolated)
    hosts.wait_until(lambda: f"node{isolated.id} is DOWN" in log.read_text(), "a check fails")
    wait_for_rotation([node for node in hosts if node is not isolated])
    hosts.heal()
    wait_for_rotation(hosts.nodes)
    hosts.leader().kill()
    wait_for_rotation(hosts.running)


@pytest.mark.needs("promtool")
def test_alert_rules_pass_their_unit_tests():
    install("prometheus.yml")
    install("alerts.yml")
    tests = Path(shutil.copy(REPOSITORY / "Tests/Integration/deploy/alerts_test.yml", "."))
    run("promtool", "check", "config", "prometheus.yml")
    run("promtool", "test", "rules", tests)
    alerts = re.findall(r"alert: (\w+)", deployment.read("alerts.yml"))
    assert set(re.findall(r'alertname="(\w+)"', tests.read_text())) == set(alerts)


@pytest.mark.needs("prometheus")
def test_prometheus_finds_every_metric_and_reports_a_lost_quorum(hosts):
    hosts.wait_until(
        lambda: (
            hosts[1].try_call("XGROUP", "CREATE", "jobs", "workers", "$", "MKSTREAM")
            or hosts[1].try_call("XINFO", "GROUPS", "jobs")
        ),
        "a consumer group exists",
    )
    # Shorten the delays, and leave the expressions as they are.
    rules = re.sub(r"for: \w+", "for: 1s", deployment.read("alerts.yml"))
    Path("alerts.yml").write_text(rules)
    install("prometheus.yml")
    spawn(
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        stderr="prometheus.stderr",
    )

    def query(expression):
        url = "http://127.0.0.1:9090/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as reply:
                return [series["metric"] for series in json.load(reply)["data"]["result"]]
        except OSError:
            return []

    def firing():
        alerts = {series["alertname"] for series in query('ALERTS{alertstate="firing"}')}
        # A busy host can cause these.
        return alerts - {"RaftlogFrequentElections", "RaftlogSlowDisk"}

    groups = deployment.documents("alerts.yml")[0]["groups"]
    expressions = [rule["expr"] for group in groups for rule in group["rules"]]
    missing = set(re.findall(r"raftlog_\w+(?:{.*?})?", " ".join(expressions)))

    def has_all_metrics():
        missing.difference_update([selector for selector in missing if query(selector)])
        return not missing

    try:
        hosts.wait_until(has_all_metrics, "Prometheus has every metric of the rules")
    finally:
        print("missing:", missing)
    hosts.wait_until(lambda: len(query("raftlog_ready == 1")) == 3 and not firing(), "all is well")
    hosts[1].kill()
    hosts[2].kill()
    expected = {"RaftlogNodeDown", "RaftlogNodeNotReady", "RaftlogNoNodeReady"}
    hosts.wait_until(lambda: firing() >= expected, f"{expected} fire")
