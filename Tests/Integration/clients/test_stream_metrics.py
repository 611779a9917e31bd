"""Streams and consumer groups in `/metrics` and `/status`."""

import json
import re

import pytest
import redis


@pytest.fixture
def node(cluster):
    return cluster.start(size=1)[1]


def wait_for_series(node, prefix, is_expected):
    """Waits for the values of the metrics with a prefix, by name and labels other than `node`."""

    def check():
        text = re.sub(r',?node="1"', "", node.get("/metrics")[1]).replace("{,", "{")
        pairs = re.findall(rf"(?m)^raftlog_({prefix}.*) (\d+)$", text)
        series = {name: int(value) for name, value in pairs}
        return [series] if is_expected(series) else None

    return node.cluster.wait_until(check, f"the metrics {prefix} have the expected values")[0]


def test_metrics_follow_a_stream_and_end_with_it(node):
    ids = [node.call("XADD", "jobs", "*", "field", "value") for _ in range(10)]
    node.call("XGROUP", "CREATE", "jobs", "workers", "0")
    node.call("XREADGROUP", "GROUP", "workers", "a", "COUNT", 3, "STREAMS", "jobs", ">")
    node.call("XACK", "jobs", "workers", ids[0])
    # After this deletion, XINFO GROUPS reports no lag. The metric stays exact.
    node.call("XDEL", "jobs", ids[5])
    names = "(?:stream|retained|consumer)"
    expected = {
        "streams{}": 1,
        "retained_records{}": 9,
        "retained_bytes{}": 9 * 18,
        "consumer_groups{}": 1,
        'stream_records{stream="jobs"}': 9,
        'stream_bytes{stream="jobs"}': 9 * 18,
        'consumer_group_lag{group="workers",stream="jobs"}': 6,
        'consumer_group_pending{group="workers",stream="jobs"}': 2,
        'consumer_group_consumers{group="workers",stream="jobs"}': 1,
    }
    wait_for_series(node, names, lambda series: series == expected)
    node.call("DEL", "jobs")
    totals = {name: 0 for name in expected if name.endswith("{}")}
    wait_for_series(node, names, lambda series: series == totals)


def test_only_the_largest_streams_and_backlogs_have_series(node):
    with redis.Redis(node.host, node.client_port) as client:
        pipeline = client.pipeline(transaction=False)
        for number in range(250):
            pipeline.xadd(f"s{number}", {"field": "x" * number})
            pipeline.xgroup_create(f"s{number}", "g", "0" if number < 100 else "$")
        pipeline.execute()
    wait_for_series(node, "consumer_groups", lambda series: series == {"consumer_groups{}": 250})
    sizes = wait_for_series(node, "stream_bytes", bool)
    assert sizes == {f'stream_bytes{{stream="s{n}"}}': n + 13 for n in range(150, 250)}
    lags = wait_for_series(node, "consumer_group_lag", bool)
    assert lags == {f'consumer_group_lag{{group="g",stream="s{n}"}}': 1 for n in range(100)}


def test_binary_and_long_names_get_short_distinct_labels(node):
    names = [b"\xff", b"\xfe", rb"\xff", b'"\n', b"x" * 100_000 + b"a", b"x" * 100_000 + b"b"]
    for name in names:
        node.call("XADD", name, "*", "field", "value")
    series = wait_for_series(node, "stream_records", lambda series: len(series) == len(names))
    assert max(map(len, series)) < 200
    shown = {stream["name"] for stream in json.loads(node.get("/status")[1])["streams"]}
    assert len(shown) == len(names) and r"\xff" in shown
