"""Fills a real 64 MiB ext4 file system and frees space again. Only mounting it needs root."""

import errno
import hashlib
import os
import shutil
import signal
import subprocess

import pytest

from harness.durability import CLEAN_OR_RECOVERABLE, StreamingWriter, check_entries
from harness.log import Log
from harness.process import Exit, kill_children, raftlog, run, run_as_root, spawn, unavailable

pytestmark = [
    pytest.mark.linux,
    pytest.mark.root,
    pytest.mark.needs("mkfs.ext4", "mount", "umount"),
]

MIB = 1 << 20


@pytest.fixture
def disk(scratch):
    """The mount point of an empty file system that belongs to the unprivileged user."""
    image, mount_point = scratch / "image", scratch / "disk"
    image.write_bytes(bytes(64 * MIB))
    mount_point.mkdir()
    # Reserve no blocks for root: pytest could fill them, but raftlog could not.
    run("mkfs.ext4", "-q", "-F", "-m", 0, "-E", f"root_owner={os.getuid()}:{os.getgid()}", image)
    try:
        mount = run_as_root("mount", "-o", "loop", image, mount_point, status=None)
        if mount.status != 0:
            unavailable(f"cannot mount an ext4 image: {mount.stderr}")
        yield mount_point
    finally:
        kill_children()
        if mount_point.is_mount():
            # A lazy unmount succeeds even if a file is still open.
            run_as_root("umount", "--lazy", mount_point)


def lines(first, last):
    """Lines that LZ4 cannot compress."""
    return "".join(
        f"{i} {hashlib.shake_128(b'%d' % i).hexdigest(180)}\n" for i in range(first, last + 1)
    ).encode()


def append_until_full(log, first):
    """Appends until the disk is full. Returns the log's last index and the exited writer."""
    writer = StreamingWriter(log)
    assert writer.send_until_exit(lines, first) == Exit.NO_SPACE
    last = check_entries(log, lines)
    assert last >= max(first - 1, writer.acknowledged)
    log.verify(status=CLEAN_OR_RECOVERABLE)
    return last, writer


def test_append_reports_every_line_that_it_stored(disk, scratch):
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 12 * MIB))
    (scratch / "input").write_bytes(lines(1, 50_000))
    log = Log(disk / "log")
    command = f"raftlog append --data {log.path} --acks <input"
    result = run("sh", "-c", command, status=Exit.NO_SPACE)
    stored = check_entries(log, lines)
    assert int(result.stdout.split()[-1]) == stored
    assert f"{stored} entries" in result.stderr.replace(",", "")


def test_log_survives_a_full_disk_and_resumes_when_space_is_freed(disk):
    log, ballast = Log(disk / "log"), disk / "ballast"
    ballast.write_bytes(bytes(20 * MIB))
    first_full, writer = append_until_full(log, 1)
    assert writer.acknowledged > 1000
    assert "free" in writer.stderr.replace(str(log), ""), "the error does not suggest freeing space"

    ballast.unlink()
    raftlog("append", "--data", log, input=lines(first_full + 1, first_full + 5000))
    assert check_entries(log, lines) == first_full + 5000

    # Fill the disk again, including the space that the writer released when it exited.
    second_full, _ = append_until_full(log, first_full + 5001)
    with pytest.raises(OSError) as error:
        ballast.write_bytes(bytes(64 * MIB))
    assert error.value.errno == errno.ENOSPC

    def lines_then_filler(first, last):
        """Continues with lines that compress well, so the next writer needs little space."""
        fillers = last - max(first - 1, second_full)
        return lines(first, min(last, second_full)) + b"filler\n" * fillers

    writer = StreamingWriter(log)
    status = writer.send_until_exit(lines_then_filler, second_full + 1, kill_after=2)
    assert status in (-signal.SIGKILL, Exit.NO_SPACE)
    log.verify(status=CLEAN_OR_RECOVERABLE)
    last = check_entries(log, lines_then_filler)
    assert last >= max(second_full, writer.acknowledged)

    # Compaction works on the full disk and frees enough space to append.
    raftlog("trim", "--data", log, "--through", first_full)
    assert check_entries(log, lines_then_filler, first=first_full + 1) == last
    log.append(["more"])


@pytest.mark.parametrize(("count", "size"), [(4, 140_000), (1, 3_600_000)])
def test_log_can_be_trimmed_after_crashes_have_filled_the_disk(disk, count, size):
    """Each recovery adds a segment, which must not take entries that need another recovery."""
    log, stored = Log(disk / "log"), 0
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 12 * MIB))
    is_full = False
    for _ in range(100):
        writer = log.writer()
        for _ in range(count):
            index = writer.try_send(os.urandom(size // 2).hex())
            stored, is_full = max(stored, index or 0), is_full or not index
        writer.process.kill()
        writer.wait()
        if is_full:
            break
    assert is_full and stored * size > 1_400_000
    raftlog("trim", "--data", log, "--through", stored)
    log.append(["more"])


def test_stalled_reader_does_not_keep_the_space_of_a_trimmed_log(disk):
    log, stored = Log(disk / "log"), 0
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 24 * MIB))
    # The padding of these writes makes the log repack them.
    writer = log.writer()
    while index := writer.try_send(os.urandom(2100).hex()):
        stored = index
    writer.wait()
    reader = spawn("raftlog", "read", "--data", log, stdout=subprocess.PIPE)
    assert reader.stdout.read(1)
    raftlog("trim", "--data", log, "--through", stored)
    assert shutil.disk_usage(disk).free > 14 * MIB


def test_repair_without_room_for_its_backups_changes_nothing(disk):
    log = Log(disk / "log")
    log.append(["first"])
    with log.segments()[0].open("r+b") as segment:
        segment.write(b"damage")
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - MIB // 2))
    before = log.fingerprint()
    run("walinspect", "repair", log, "--apply", status=Exit.NO_SPACE)
    assert log.fingerprint() == before
    (disk / "ballast").unlink()
    run("walinspect", "repair", log, "--apply")
