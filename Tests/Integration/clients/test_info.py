"""Standard Redis tools find the fields that they need in `INFO`."""

import contextlib
import re
import urllib.request
from pathlib import Path

import pytest
import redis

from harness.cluster import HOST, free_port
from harness.process import spawn, wait_until


@pytest.fixture
def node(cluster):
    node = cluster.start("--maxmemory", "100MiB", size=1)[1]
    node.call("SET", "key", "v" * (3 << 19))
    return node


def test_info_reports_measured_values(node):
    client = redis.Redis(HOST, node.client_port)
    client.mget("key", "missing", "missing")
    info = client.info()
    assert (info["process_id"], info["tcp_port"]) == (node.process.pid, node.client_port)
    assert (info["role"], info["loading"], info["db0"]["keys"]) == ("master", 0, 1)
    assert (info["used_memory_human"], info["maxmemory_human"]) == ("1.50M", "100.00M")
    assert info["used_memory"] == node.metric("raftlog_memory_used_bytes")
    assert info["used_memory"] < info["used_memory_rss"] < info["total_system_memory"]
    assert (info["keyspace_hits"], info["keyspace_misses"]) == (1, 2)
    assert min(info["total_net_input_bytes"], info["total_net_output_bytes"]) > 3 << 19
    assert info["used_cpu_user"] + info["used_cpu_sys"] > 0
    client.delete("key")
    memory = client.info("memory")
    assert (memory["used_memory"], memory["used_memory_peak"]) == (0, info["used_memory"])
    assert "role" not in memory
    node.stop()
    node.start()
    node.cluster.wait_until_ready()
    assert redis.Redis(HOST, node.client_port).info()["run_id"] != info["run_id"]


@pytest.mark.linux
@pytest.mark.needs("redis-cli", "stdbuf")
def test_redis_cli_stat_shows_keys_and_memory(node):
    output = Path("stat.out")
    command = ["redis-cli", "-p", node.client_port, "--stat", "-i", "0.1"]
    spawn("stdbuf", "-oL", *command, stdout=output)
    row = re.compile(r"(?m)^1 +1\.50M +\d+ +0 +\d+ \(\+\d+\) +\d+ *$")
    wait_until(lambda: row.search(output.read_text()), "redis-cli prints a row")


@pytest.mark.extended
@pytest.mark.needs("prometheus-redis-exporter")
def test_redis_exporter_scrapes_a_node(node):
    address = f"{HOST}:{free_port()}"
    spawn(
        "prometheus-redis-exporter",
        f"-redis.addr={node.client_address}",
        f"-web.listen-address={address}",
        stderr=Path("exporter.stderr"),
    )

    def scrape():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), opener.open(f"http://{address}/metrics") as response:
            return response.read().decode()

    text = wait_until(scrape, "the exporter listens")
    metrics = {name: float(value) for name, value in re.findall(r"(?m)^(redis_\S+) (\S+)$", text)}
    assert metrics["redis_up"] == metrics['redis_db_keys{db="db0"}'] == 1
    assert metrics["redis_memory_max_bytes"] == metrics["redis_config_maxmemory"] == 100 << 20
    assert metrics["redis_memory_used_bytes"] == node.metric("raftlog_memory_used_bytes")
    assert metrics["redis_net_input_bytes_total"] > 3 << 19


@pytest.mark.extended
@pytest.mark.needs("haproxy")
def test_haproxy_role_check_accepts_leader_and_followers(cluster):
    cluster.start()
    port = free_port()
    servers = "".join(f"  server n{n.id} {n.client_address} check inter 100\n" for n in cluster)
    Path("haproxy.cfg").write_text(
        "global\n  maxconn 100\n"
        f"listen redis\n  bind {HOST}:{port}\n  option log-health-checks\n"
        "  timeout connect 10s\n  timeout client 10s\n  timeout server 10s\n"
        "  option tcp-check\n"
        "  tcp-check send info\\ replication\\r\\n\n  tcp-check expect string role:master\n"
        "  tcp-check send QUIT\\r\\n\n  tcp-check expect string +OK\n" + servers
    )
    output = Path("haproxy.stderr")
    spawn("haproxy", "-db", "-f", "haproxy.cfg", stdout=output, stderr=output)
    wait_until(
        lambda: all(f"redis/n{n.id} succeeded" in output.read_text() for n in cluster),
        "all health checks succeed",
    )
    assert redis.Redis(HOST, port).ping()


def test_keys_with_a_deadline_and_expired_keys_are_counted(cluster):
    node = cluster.start(size=1)[1]
    node.call("SET", "lasting", "value")
    node.call("SET", "expiring", "value", "EX", 100_000)
    node.call("SET", "expired", "value", "PX", 1)
    cluster.wait_until(lambda: "expired_keys:1\r\n" in node.call("INFO"), "the key is removed")
    assert "db0:keys=2,expires=1," in node.call("INFO", "keyspace")
