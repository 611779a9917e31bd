"""The watermark distinguishes a lost tail from a torn write, and records the commit hint."""

import pytest

from harness.faults import PAGE, SECTOR, overwrite, zero_pages
from harness.process import Exit, wait_until, walinspect
from harness.recovery import kill_all, wait_for_watermarks


@pytest.mark.parametrize("extent", ["tail", pytest.param("file", marks=pytest.mark.extended)])
def test_node_with_zeroed_segment_does_not_elect_a_lagging_node(cluster, keys, extent):
    cluster.start()
    keys.write(1)
    lagging = cluster.follower()
    lagging.kill()
    values = keys.write(20)
    intact, damaged = cluster.running
    kill_all(cluster)
    file, offset = damaged.log.find(values[0])
    zero_pages(file, offset if extent == "tail" else 0)

    damaged.start()
    assert cluster.wait_until(damaged.status, f"{damaged} starts")["intact"] == "no"
    lagging.start()
    cluster.wait_until(lagging.status, f"{lagging} starts")
    # The command waits for a leader for several election timeouts.
    assert lagging.try_call("DBSIZE") is None
    assert cluster.current_leader() is None

    intact.start()
    keys.verify_recovery(damaged, lagging)


@pytest.mark.parametrize(
    ("size", "torn"), [(1, 1), pytest.param(3, 1, marks=pytest.mark.extended), (3, 2)]
)
def test_garbage_in_an_unsynced_batch_does_not_block_elections(cluster, keys, rng, size, torn):
    cluster.start(size=size)
    keys.write(3)
    wait_for_watermarks(cluster)
    watermarks = {node: (node.log.path / "watermark").read_bytes() for node in cluster}
    [in_flight] = keys.write(1, value_bytes=3000)
    leader = cluster.leader()
    kill_all(cluster)

    # A power failure during the sync leaves no acknowledgement, sync marker or new watermark.
    keys.values.popitem()
    for node in sorted(cluster, key=lambda node: node is leader)[:torn]:
        file, offset = node.log.find(in_flight)
        overwrite(file, (offset // SECTOR + 1) * SECTOR, rng.randbytes(SECTOR))
        zero_pages(file, offset + PAGE)
        (node.log.path / "watermark").write_bytes(watermarks[node])
    for node in cluster:
        node.start()
    keys.verify_recovery(*cluster)


def test_standalone_log_with_zeroed_tail_opens_only_after_the_loss_is_accepted(log):
    writer = log.writer()
    writer.send("first", "second", "third", "fourth")
    wait_until(lambda: log.watermark().last == 4, "the watermark reaches entry 4")
    writer.kill()
    file, offset = log.find(b"third")
    zero_pages(file, offset)

    before = log.fingerprint()
    assert log.verify("--json", status=Exit.CORRUPT).records[-1]["verdict"] == "corrupt"
    assert not log.opens()
    assert file.name in log.append(["refused"], status=Exit.CORRUPT).stderr
    # The watermark is only a lower bound, so the loss is open-ended.
    walinspect("repair", log, "--apply", "--accept-loss", "3-4", status=Exit.CORRUPT)
    assert log.fingerprint() == before

    walinspect("repair", log, "--apply", "--accept-loss", "3-", "--accept-stale")
    assert log.opens()
    log.append(["new"])
    assert log.read().lines == ["first", "second", "new"]
    log.verify()


@pytest.mark.parametrize("sealed", [0, 1])
def test_repair_asks_before_it_hides_an_erased_active_segment(log, sealed):
    writer = log.writer("--codec", "none")
    if sealed:
        writer.send("x" * 2**19, "y" * 2**19, "z" * 2**19)
    writer.send("acknowledged")
    writer.kill()
    file, _ = log.find(b"acknowledged")
    kept = int(file.stem.split("-")[1]) - 1
    assert (kept > 0) == bool(sealed)
    zero_pages(file, 0)
    (log.path / "watermark").unlink()

    before = log.fingerprint()
    walinspect("repair", log, "--apply", status=Exit.CORRUPT)
    assert log.fingerprint() == before
    walinspect("repair", log, "--apply", "--accept-loss", f"{kept + 1}-", "--accept-stale")
    assert log.append(["new"], "--acks").lines == [str(kept + 1)]


def test_repair_reports_the_missing_segment_that_only_the_watermark_names(log):
    writer = log.writer("--codec", "none")
    last = writer.send("x" * 2**19, "y" * 2**19, "z" * 2**19, "last")
    wait_until(lambda: log.watermark().last == last, "the watermark reaches the last entry")
    writer.kill()
    file, _ = log.find(b"last")
    for lost in file, *log.path.glob("MANIFEST-?"):
        lost.unlink()
    [plan] = walinspect("repair", "--json", log).records
    first = int(file.stem.split("-")[1])
    assert [(loss["firstIndex"], loss["lastIndex"]) for loss in plan["losses"]] == [(first, None)]


def test_restarted_node_applies_its_committed_prefix_without_a_quorum(cluster, keys):
    node = cluster.start().follower()
    keys.write(10)
    index = kill_all(cluster)
    node.start()
    cluster.wait_until(
        lambda: node.status().get("applied", 0) >= index, f"entry {index} is applied"
    )
    with node.connection() as connection:
        connection.send_command("READONLY")
        assert connection.read_response() == "OK"
        connection.send_command("MGET", *keys.values)
        assert connection.read_response() == list(keys.values.values())
