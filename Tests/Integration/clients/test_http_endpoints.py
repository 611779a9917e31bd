"""Health checks and metrics on the `--metrics` address."""


def test_leader_is_ready_and_exports_its_role(cluster):
    def is_exported():
        leader = cluster.leader()
        metrics = leader.get("/metrics")[1].splitlines()
        return leader.is_ready() and f'raftlog_is_leader{{node="{leader.id}"}} 1' in metrics

    # Gauges are updated only once per second.
    cluster.start().wait_until(is_exported, "the leader exports raftlog_is_leader")
    cluster.stop()


def test_root_serves_the_status_page_and_unknown_paths_are_not_found(cluster):
    node = cluster.start(size=1)[1]
    status, body = node.get("/")
    assert status == 200 and "</html>" in body
    assert node.get("/nowhere")[0] == 404
    cluster.stop()


def test_node_without_quorum_is_healthy_but_not_ready(cluster):
    survivor = cluster.start().follower()
    for node in cluster:
        if node is not survivor:
            node.kill()
    cluster.wait_until(lambda: not survivor.is_ready(), "the grace period ends")
    status, reason = survivor.get("/readyz")
    assert status == 503 and reason.startswith("noQuorum: no leader")
    assert survivor.get("/healthz")[0] == 200
    cluster.stop()
