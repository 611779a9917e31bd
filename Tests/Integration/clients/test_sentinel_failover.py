"""Unmodified Sentinel clients resume by themselves when their master fails."""

import ast
import contextlib
import re
import select
import signal
import subprocess

import pytest
import redis

from harness.cluster import client_addresses
from harness.process import REPOSITORY, TIMEOUT, raftlog, run, spawn, unavailable, wait_until

pytestmark = pytest.mark.extended

RUBY_PROGRAM = """
require "redis"
$stdout.sync = true
sentinels = ARGV.map { |address| %%i[host port].zip(address.split(":")).to_h }
client = Redis.new(url: "redis://raftlog", sentinels: sentinels, %s)
while $stdin.gets
  begin
    puts client.incr("counter")
  rescue Redis::BaseError => error
    warn error.inspect
    puts 0
  end
end
"""


def documented_timeouts(library):
    guide = (REPOSITORY / "Docs/Guides/Redis.md").read_text()
    return re.search(rf"(?m)^{library}  +(.*)", guide)[1]


def redis_py(nodes, timeouts):
    """Returns a function that increments a counter, and returns its value or 0 after an error."""
    keywords = ast.parse(f"f({timeouts})", mode="eval").body.keywords
    options = {keyword.arg: ast.literal_eval(keyword.value) for keyword in keywords}
    addresses = [(node.host, node.client_port) for node in nodes]
    client = redis.Sentinel(addresses, **options).master_for("raftlog")

    def increment():
        with contextlib.suppress(redis.RedisError):
            return client.incr("counter")
        return 0

    return increment


def redis_rb(nodes, timeouts):
    """Like `redis_py`."""
    if run("ruby", "-e", 'require "redis"', status=None).status != 0:
        unavailable("needs ruby-redis; run `Tests/setup.sh extended`")
    command = ["ruby", "-e", RUBY_PROGRAM % timeouts, *(node.client_address for node in nodes)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    process = spawn(*command, stderr="ruby.stderr", **pipes)

    def increment():
        process.stdin.write(b"\n")
        assert select.select([process.stdout], [], [], TIMEOUT)[0], "the client hangs"
        return int(process.stdout.readline())

    return increment


def remove(node):
    raftlog("members", "remove", node.id, "--at", client_addresses(node.cluster))
    wait_until(lambda: node.status().get("reason") == "removed", f"{node} knows of its removal")


FAULTS = {
    "killed": lambda node: node.kill(),
    "stopped": lambda node: node.stop(),
    "isolated": lambda node: node.cluster.isolate(node),
    "removed": remove,
    "hung": lambda node: node.process.send_signal(signal.SIGSTOP),
}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(
    "library, connect",
    [
        pytest.param("redis-py", redis_py, id="redis-py"),
        pytest.param("redis-rb", redis_rb, id="redis-rb", marks=pytest.mark.needs("ruby")),
    ],
)
def test_client_resumes_after_its_master_is(request, library, connect, fault):
    cluster = request.getfixturevalue("network" if fault == "isolated" else "cluster")
    leader = cluster.start().leader()
    others = [node for node in cluster if node is not leader]
    # The failed node is also the first sentinel that the client asks.
    increment = connect([leader, *others], documented_timeouts(library) if fault == "hung" else "")
    before = wait_until(increment, "the client writes")

    FAULTS[fault](leader)
    # A signal takes effect after a moment, so the old leader may still answer.
    wait_until(
        lambda: any(node.status().get("role") == "leader" for node in others), "a successor leads"
    )
    after = wait_until(increment, "the client writes again")
    assert before < after <= int(wait_until(lambda: others[0].try_call("GET", "counter"), "a read"))
