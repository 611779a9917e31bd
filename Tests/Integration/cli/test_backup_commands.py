"""Backups of standalone logs, and the errors of `raftlog backup` and `raftlog restore`."""

import os
import shutil
from pathlib import Path

import pytest

from harness.log import Log
from harness.process import Exit, raftlog, run_as_root, walinspect

LINES = [f"line {n}" for n in range(1, 10)]


def backup(log, *arguments, to="archive", **options):
    return raftlog("backup", "--data", log, "--to", to, *arguments, **options)


def restore(*arguments, source="archive", data="restored", **options):
    return raftlog("restore", "--from", source, "--data", data, *arguments, **options)


def entry_objects():
    return sorted(Path("archive").glob("*/entries-*"))


@pytest.fixture
def source():
    """A log with `LINES`, which three backups have archived in objects of three entries."""
    log = Log("source")
    for start in 0, 3, 6:
        log.append(LINES[start : start + 3])
        backup(log)
    return log


@pytest.mark.parametrize("position", range(3))
def test_dump_reports_an_empty_object_wherever_it_is(source, position):
    entry_objects()[position].write_bytes(b"")
    result = walinspect("dump", "archive", status=Exit.CORRUPT)
    assert f"entries {3 * position + 1}-{3 * position + 3}" in result.stderr


def test_backups_are_incremental_and_any_index_can_be_restored(source):
    before = source.fingerprint()
    assert "added 0 objects" in backup(source, to=f"file://{Path('archive').absolute()}").stdout
    assert source.fingerprint() == before and len(entry_objects()) == 3
    restore("--to-index", 5)
    Log("restored").verify()
    assert Log("restored").read().stdout == source.read("--to", 5).stdout
    dumped = walinspect("dump", "--json", "--from", 3, "--to", 4, "archive").records
    assert [record["index"] for record in dumped] == [3, 4]

    second = walinspect("ls", "--json", "archive").records[2]
    assert second["lastIndex"] == 6
    assert "--to-index 9" in restore("--to-index", 10, data="new", status=Exit.NOT_FOUND).stderr
    for time in "2001-01-01T00:00:00Z", "2201-01-01T00:00:00Z":
        assert "nearest" in restore("--to-time", time, data="new", status=Exit.NOT_FOUND).stderr
    assert not Path("new").exists()


@pytest.mark.root
def test_root_leaves_files_to_the_owner_of_the_directory(source):
    source.append(["more"])
    Path("restored").mkdir()
    run_as_root("raftlog", "backup", "--data", source, "--to", "archive")
    run_as_root("raftlog", "restore", "--from", "archive", "--data", "restored")
    assert {path.stat().st_uid for path in Path().glob("*/**/*")} == {os.getuid()}
    Log("restored").append(["last"])


def test_backup_fails_if_a_copy_has_continued_the_archive(source):
    shutil.copytree(source.path, "copy")
    Log("copy").append(["other"])
    backup(Log("copy"))
    result = backup(source, status=None)
    assert result.status != Exit.OK and "copied" in result.stderr


@pytest.mark.parametrize("order", [("copy", "source"), ("source", "copy")])
def test_restore_does_not_fall_back_to_the_trim_of_a_copy(source, order):
    shutil.copytree(source.path, "copy")
    raftlog("trim", "--data", "copy", "--through", 7)
    source.append(["more"])
    for directory in order:
        backup(directory, status=None)
    entry_objects()[0].write_bytes(b"corrupt")
    restore("--history", histories()[-1], status=Exit.CORRUPT)


def test_backup_of_a_copy_keeps_the_base_of_the_original(source):
    shutil.rmtree("archive")
    raftlog("trim", "--data", source, "--through", 2)
    shutil.copytree(source.path, "copy")
    raftlog("trim", "--data", source, "--through", 7)
    for _ in range(3):
        backup(source)
        source.append(["more"])
    Log("copy").append(["other"])
    backup("copy", status=Exit.INCOMPATIBLE)
    assert "through index 11" in restore("--history", histories()[-1]).stdout


def test_truncation_of_an_abandoned_history_is_a_new_fork(source):
    shutil.copytree(source.path, "copy")
    source.append(LINES)
    backup(source)
    Log("copy").append(["other"])
    backup("copy", "--abandon", *histories())
    raftlog("truncate", "--data", source, "--after", 12)
    backup(source, status=Exit.INCOMPATIBLE)
    restore(status=Exit.INCOMPATIBLE)


def test_points_before_a_trim_need_the_trimmed_entries(source):
    raftlog("trim", "--data", source, "--through", 5)
    backup(source, to="late")
    assert "index 9" in restore("--to-index", 7, source="late", status=Exit.NOT_FOUND).stderr


def test_history_is_not_chosen_by_the_id_of_its_ancestor(source):
    (old,) = histories()
    source.append(["more"])
    backup(source)
    assert histories()[0] in restore("--history", old, status=Exit.INCOMPATIBLE).stderr


def histories():
    records = walinspect("ls", "--json", "archive").records
    return [record["history"] for record in records if record["type"] == "history"]


@pytest.mark.parametrize("kept", [0, 6, 7])
@pytest.mark.parametrize("appends", [False, True])
def test_truncation_is_a_fork_until_one_side_is_abandoned(source, kept, appends):
    (old,) = histories()
    raftlog("truncate", "--data", source, "--after", kept)
    source.append(LINES[kept:] if appends else [])
    assert old in backup(source, status=Exit.INCOMPATIBLE).stderr
    (new,) = set(histories()) - {old}
    assert new in restore(status=Exit.INCOMPATIBLE).stderr
    assert new in walinspect("verify", "archive", status=Exit.INCOMPATIBLE).stdout
    walinspect("verify", "archive", "--history", old)
    assert "is the history of" in backup(source, "--abandon", new, status=Exit.INCOMPATIBLE).stderr
    backup(source, "--abandon", old)
    for name in "first", "second":
        restore(data=name)
        assert Log(name).read("--json").records == source.read("--json").records
        source.append([name])
        backup(source)
    restore("--history", old, data="old")
    assert "line 9" in Log("old").read().stdout


def test_restore_to_a_time_undoes_a_later_trim(source):
    expected = source.read("--json", "--to", 6).records
    raftlog("trim", "--data", source, "--through", 4)
    backup(source)
    restore("--to-time", expected[-1]["time"])
    assert Log("restored").read("--json").records == expected


@pytest.mark.parametrize("size", [0, 50])
def test_corrupt_trimmed_entries_are_omitted_only_on_request(source, size):
    raftlog("trim", "--data", source, "--through", 7)
    backup(source)
    first = entry_objects()[0]
    os.truncate(first, size)
    assert "--skip-trimmed" in restore(status=Exit.CORRUPT).stderr
    assert first.name in backup(source).stderr or size == 0
    restore("--skip-trimmed")
    assert Log("restored").read().stdout == source.read().stdout


def test_trim_of_a_copy_takes_nothing_from_the_original(source):
    shutil.copytree(source.path, "copy")
    raftlog("trim", "--data", "copy", "--through", 8)
    backup("copy")
    failure = backup(source, status=None)
    assert failure.status != Exit.OK and "write to it" in failure.stderr
    source.append(["later"])
    backup(source, "--retention", "1ms")
    restore("--skip-trimmed", data="skipped")
    assert Log("skipped").read().stdout == source.read().stdout
    restore()
    assert Log("restored").read().stdout == source.read().stdout


def test_undoing_a_trim_keeps_the_earlier_points(source):
    shutil.rmtree("archive")
    raftlog("trim", "--data", source, "--through", 2)
    shutil.copytree(source.path, "copy")
    raftlog("trim", "--data", source, "--through", 7)
    backup(source)
    Log("copy").append(["more"])
    assert "restore points: 9-10" in backup("copy").stdout
    restore("--to-index", 9)
    assert Log("restored").read().stdout == source.read().stdout


def test_backup_of_a_copy_does_not_end_a_fork(source):
    shutil.copytree(source.path, "copy")
    raftlog("truncate", "--data", source, "--after", 6)
    for log in source, "copy", source:
        backup(log, status=Exit.INCOMPATIBLE)


def test_backup_replaces_a_corrupt_object_that_it_needs(source):
    entry_objects()[1].write_bytes(b"x")
    backup(source)
    walinspect("verify", "archive")


def test_retention_deletes_only_what_the_newest_base_does_not_need(source):
    raftlog("trim", "--data", source, "--through", 4)
    assert "restore points: 0-9" in backup(source, "--retention", "1ms").stdout
    source.append(["later"])
    # Only an expired entry after the trim shows that the trim has expired.
    assert "restore points: 0-10" in backup(source, "--retention", "1ms").stdout
    source.append(["last"])
    assert "restore points: 9-11" in backup(source, "--retention", "1ms").stdout
    assert len(entry_objects()) == 4
    restore()
    assert Log("restored").read().stdout == source.read().stdout


@pytest.mark.parametrize("status", [Exit.CORRUPT, Exit.FILE_MISSING])
def test_damaged_object_names_the_nearest_point_and_leaves_no_log(source, status):
    file = entry_objects()[1]
    if status == Exit.CORRUPT:
        file.write_bytes(file.read_bytes().replace(b"line", b"lime", 1))
    else:
        file.unlink()
    assert "restore points: 0-3\n" in walinspect("verify", "archive", status=status).stdout
    assert "nearest restore point is index 3" in restore(status=status).stderr
    # A missing object is noticed before the restore creates its directory.
    Log("restored").read(status=Exit.USAGE if status == Exit.CORRUPT else Exit.NOT_FOUND)
    dump = walinspect("dump", "archive", status=(Exit.OK, Exit.CORRUPT))
    assert "entry 7:" in dump.stdout and "entry 5:" not in dump.stdout and dump.stderr
    restore("--to-index", 3)

    file.unlink(missing_ok=True)
    assert "restore points: 0-9\n" in backup(source).stdout


def test_interrupted_restore_cannot_be_opened_and_can_be_repeated(source):
    shutil.copytree(source.path, "restored/restore.unfinished")
    assert "did not finish" in Log("restored").append(["x"], status=Exit.USAGE).stderr
    assert "did not finish" in raftlog("serve", "--data", "restored", status=Exit.USAGE).stderr
    restore()
    assert Log("restored").read().stdout == source.read().stdout
    # A crash after the files were moved, but before the restore was committed.
    Path("restored/restore.unfinished").mkdir()
    Log("restored").append(["x"], status=Exit.USAGE)
    restore("--to-index", 2)
    assert Log("restored").read().stdout == source.read("--to", 2).stdout


def test_restore_does_not_follow_a_symbolic_link(source):
    before = source.fingerprint()
    Path("restored").mkdir()
    Path("restored/restore.unfinished").symlink_to(source.path.absolute())
    restore(status=Exit.USAGE)
    assert source.fingerprint() == before


def test_new_archive_is_private_and_pruning_removes_partial_files(source):
    assert Path("archive").stat().st_mode & 0o777 == 0o700
    partial = Path(f"{entry_objects()[0]}.0123.partial")
    partial.touch()
    backup(source, "--retention", "1ms")
    assert not partial.exists()


def test_wrong_locations_are_rejected_without_changes(source):
    other = Log("other")
    other.append(["x"])
    before = Log("archive").fingerprint(), other.fingerprint()
    assert "another cluster or log" in backup(other, status=Exit.INCOMPATIBLE).stderr
    assert "is not empty" in restore(data=other, status=Exit.USAGE).stderr
    assert (Log("archive").fingerprint(), other.fingerprint()) == before

    Path("readonly").mkdir(mode=0o555)
    assert "is unavailable" in backup(source, to="readonly/a", status=Exit.IO_ERROR).stderr
    assert "contains no archive" in restore(source="absent", status=Exit.NOT_FOUND).stderr
    backup("readonly", to="unused", status=Exit.NOT_FOUND)
    error = backup(source, to="s3://key:secret@bucket", status=Exit.USAGE).stderr
    assert "s3://" in error and "secret" not in error

    for location in "s3:/bucket", "host:/backups", source.path, source.path / "../source/archive":
        backup(source, to=location, status=Exit.USAGE)
    assert "it is an archive" in walinspect("stat", "archive", status=Exit.NOT_FOUND).stderr

    backup(other, to="second")
    shutil.copytree("second", "archive", dirs_exist_ok=True)
    assert "several clusters" in restore(status=Exit.INCOMPATIBLE).stderr
    shutil.copytree("second", other.path, dirs_exist_ok=True)
    assert "both a log and an archive" in walinspect("verify", other, status=Exit.USAGE).stderr


def test_copies_that_have_forgotten_their_epochs_are_not_mixed():
    first, second = Log("first"), Log("second")
    first.append(["common"])
    shutil.copytree(first.path, second.path)
    for log in first, second:
        for n in range(70):
            log.append([f"{log.path} {n}"])
        raftlog("truncate", "--data", log, "--after", 4)
    backup(first)
    second.append(["new"])
    assert "has a fork" in backup(second, status=Exit.INCOMPATIBLE).stderr


def test_repeated_restore_keeps_a_log_that_was_put_back(source):
    damaged = entry_objects()[-1]
    damaged.write_bytes(bytes(damaged.stat().st_size))
    restore(status=Exit.CORRUPT)
    shutil.copytree(source.path, "restored", dirs_exist_ok=True)
    assert "delete only restore.unfinished" in restore("--to-index", 3, status=Exit.USAGE).stderr
    shutil.rmtree("restored/restore.unfinished")
    assert Log("restored").read().stdout == source.read().stdout


def test_restore_can_skip_trimmed_entries(source):
    raftlog("trim", "--data", source, "--through", 2)
    backup(source)
    restore("--skip-trimmed")
    assert Log("restored").read().stdout == source.read().stdout
