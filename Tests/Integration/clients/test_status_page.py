"""The status page, rendered by Chromium. SCREENSHOT=FILE saves the leader's page as a PNG."""

import os
import re
import shutil

import pytest

from harness.cluster import HOST
from harness.process import run

pytestmark = [pytest.mark.extended, pytest.mark.needs("chromium")]

BROWSER = (
    "chromium --headless --no-sandbox --disable-gpu --user-data-dir=browser "
    "--window-size=1100,1100 --virtual-time-budget=5000 --enable-logging=stderr"
)


def render(node, action="--dump-dom"):
    """Runs the page for five seconds of virtual time. It must log nothing to the console."""
    result = run(*BROWSER.split(), action, f"http://{HOST}:{node.admin_port}/")
    assert "CONSOLE" not in result.stderr.upper()
    return result.stdout


def text_of(dom, id):
    """The text of an element, with a space in place of each run of tags."""
    element = re.search(rf'<(\w+)[^>]* id="{id}".*?</\1>', dom)
    assert element, f"no element '{id}' in {dom}"
    return re.sub(r"(<[^>]*>)+", " ", element[0]).strip()


def test_leader_page_shows_term_members_streams_and_segments(cluster, pytestconfig):
    def check():
        leader = cluster.leader()
        leader.call("DEL", "jobs", "<b>")
        for stream in ("jobs", "jobs", "jobs", "<b>"):
            leader.call("XADD", stream, "*", "field", "value")
        leader.call("XGROUP", "CREATE", "jobs", "workers", "0")
        leader.call("XREADGROUP", "GROUP", "workers", "a", "COUNT", 1, "STREAMS", "jobs", ">")
        cluster.wait_until(
            lambda: leader.metric("raftlog_consumer_group_pending"), "the report is current"
        )
        dom = render(leader)
        assert re.match(rf"Leader in term {leader.status()['term']}\b", text_of(dom, "state"))
        for node in cluster:
            role = "leader" if node is leader else "follower"
            assert f"{role} {node.peer_address}" in text_of(dom, "members")
        assert re.match(r"1 segment, \d.*B\b", text_of(dom, "size"))
        assert text_of(dom, "streams") == "jobs 3 1 54 B &lt;b&gt; 1 0 18 B"
        assert text_of(dom, "retained") == "4 records in 2 streams, 72 B"
        assert text_of(dom, "groups") == "jobs workers 1 1 2"

    cluster.start().retry_on_election(check)
    if destination := os.environ.get("SCREENSHOT"):
        render(cluster.leader(), "--screenshot=page.png")
        shutil.copyfile("page.png", pytestconfig.invocation_params.dir / destination)
    cluster.stop()


def test_page_shows_unresponsive_follower_and_then_lost_quorum(cluster):
    cluster.start().follower().kill()
    cluster.wait_until(
        lambda: text_of(render(cluster.leader()), "members").count("not responding") == 1,
        "the page marks the killed follower",
    )
    cluster.follower().kill()
    (survivor,) = cluster.running
    cluster.wait_until(lambda: not survivor.is_ready(), "the grace period ends")
    dom = render(survivor)
    assert text_of(dom, "state").endswith(", not ready")
    assert text_of(dom, "reason").startswith("noQuorum: ")
    cluster.stop()


def test_follower_page_names_the_leader(cluster):
    def check():
        state = text_of(render(cluster.follower()), "state")
        assert re.match(rf"Following node {cluster.leader().id}\b.* term \d", state)

    cluster.start().retry_on_election(check)
    cluster.stop()
