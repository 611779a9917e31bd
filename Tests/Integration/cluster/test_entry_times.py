"""The times of entries come from a majority of the clocks."""

import time
from datetime import datetime

import pytest

from harness.faults import wrong_clock

MONTH = 30 * 86400


@pytest.mark.linux
@pytest.mark.parametrize("error", [MONTH, pytest.param(-MONTH, marks=pytest.mark.extended)])
def test_leader_with_a_wrong_clock_does_not_move_the_time(cluster, error):
    start = time.time()
    cluster.start()
    wrong, right, third = cluster
    wrong.stop()
    wrong.start(env=wrong_clock(error))
    cluster.wait_until_ready()
    cluster.wait_until(lambda: right.try_call("SET", "long", "v", "EX", 3600), "a write")
    policy = "XRETENTION", "SET", "s", "MKSTREAM", "MAXAGE", 3600
    cluster.wait_until(lambda: right.try_call(*policy), "a write")
    ids = []

    def write_as_leader():
        def attempt():
            if (leader := cluster.leader()) is not wrong:
                leader.try_call("RAFT", "TRANSFER", wrong.id)
            return leader is wrong and wrong.try_call("SET", "short", "v", "PX", 300)

        def call(*command):
            return cluster.wait_until(lambda: wrong.try_call(*command), f"a reply to {command}")

        cluster.wait_until(attempt, "a write while the node with the wrong clock leads")
        cluster.wait_until(lambda: wrong.try_call("EXISTS", "short") == 0, "expiry continues")
        assert 0 <= 3600 - call("TTL", "long") < time.time() - start + 1
        ids.append(call("XADD", "s", "*", "f", "v"))
        assert start - 1 < int(ids[-1].split("-")[0]) / 1000 < time.time() + 1
        assert call("XRANGE", "s", ids[0], ids[0])

    write_as_leader()
    offset = f'raftlog_peer_clock_offset_seconds(?=.*peer="{wrong.id}")'
    cluster.wait_until(lambda: abs((right.metric(offset) or 0) - error) < 5, "the skew is exported")
    cluster.wait_until(lambda: "the clock of a peer differs" in right.stderr, "the skew is logged")
    third.kill()
    write_as_leader()
    third.start()
    cluster.wait_until_ready()
    write_as_leader()
    cluster.stop_and_verify()

    entries = wrong.log.read("--json").records
    times = [datetime.fromisoformat(e["time"].replace("Z", "+00:00")).timestamp() for e in entries]
    assert times == sorted(times)
    assert start - 1 < times[0] and times[-1] < time.time() + 1


@pytest.mark.linux
@pytest.mark.extended
def test_restarted_node_with_a_slow_clock_takes_the_time_from_its_peer(cluster):
    cluster.start()
    slow, right, third = cluster
    third.kill()
    # Either node may win the election.
    for _ in range(5):
        cluster.wait_until(lambda: right.try_call("SET", "k", "v"), "a write")
        slow.kill()
        time.sleep(3)
        restart = time.time()
        slow.start(env=wrong_clock(-MONTH))
        added = cluster.wait_until(lambda: slow.try_call("XADD", "s", "*", "f", "v"), "a write")
        assert int(added.split("-")[0]) / 1000 > restart - 1
