"""`walinspect diff` treats entries as equal only if it can verify both."""

from harness.faults import overwrite
from harness.output import has_line, quiet
from harness.process import Exit, raftlog, walinspect
from harness.sample import FIRST_FRAME, crc32c, select


def differences(*arguments):
    return walinspect("diff", *arguments, status=1)


def test_log_equals_itself(intact):
    assert quiet(walinspect("diff", intact, intact)).lines[-1].endswith("equal")


def test_different_payloads_differ(intact, log):
    log.append(["something", "else"])
    assert "differ" in quiet(differences(intact, log)).lines[-1]


def test_logs_without_a_common_index_are_not_equal(log):
    log.append(["one", "two"])
    later = log.copy("later")
    later.append(["three"])
    raftlog("trim", "--data", later, "--through", 2)
    assert "no common index" in walinspect("diff", log, later, status=Exit.NOT_FOUND).stdout


def test_payloads_with_equal_checksums_differ():
    for name, text in ("a", b"pay alice 100"), ("b", b"pay mallo 999"):
        raftlog("append", "--data", name, input=text + crc32c(text) + b"\n")
    assert "another payload" in differences("a", "b").stdout


def test_only_the_corrupt_entries_of_a_batch_differ(intact, sample):
    sample.corrupt_sealed_batch()
    result = quiet(differences("--json", intact, sample))
    assert select(result, type="unreadable", **{"in": ["B"]})
    count = result.records[-1]["differences"]
    assert 0 < count < 100
    text = quiet(differences(intact, sample))
    assert has_line(text.stdout, r"^entr\w+ [\d-]+: .* in B$")
    assert f" {count} entr" in text.lines[-1]


def test_corrupt_entries_differ_from_themselves(sample):
    sample.corrupt_sealed_batch()
    assert has_line(quiet(differences(sample, sample)).stdout, r"^entr\w+ [\d-]+: .* A and B$")


def test_corruption_is_detected_without_a_manifest(intact, sample):
    sample.corrupt_sealed_batch()
    sample.remove_manifests()
    result = differences("--json", intact, sample)
    assert "manifest" in result.stderr
    assert select(result, type="unreadable", **{"in": ["B"]})


def test_corrupt_last_batch_differs(intact, sample):
    first = sample.corrupt_last_batch()
    result = quiet(differences("--json", sample, intact))
    assert select(result, type="unreadable", firstIndex=first, lastIndex=800, **{"in": ["A"]})


def test_corrupt_compressed_batch_differs(log):
    log.append(["x" * 100] * 1000, "--codec", "lz4")
    corrupt = log.copy("corrupt")
    overwrite(corrupt.segments()[0], FIRST_FRAME + 134, b"DAMAGED!")
    assert quiet(differences("--json", log, corrupt)).records[-1]["differences"] > 0


def test_differences_come_with_the_doubts_about_a_log(sample, log):
    log.append(["something", "else"])
    sample.remove_manifests()
    assert has_line(differences(sample, log).stderr, r"note: .* may be stale")
