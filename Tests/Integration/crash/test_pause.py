"""Suspends a writer and a tailing reader with SIGSTOP, as when their host is suspended."""

import os
import signal
from pathlib import Path

from harness.durability import CLEAN_OR_RECOVERABLE, StreamingWriter, check_entries
from harness.process import TIMEOUT, Exit, spawn


def lines(first, last):
    """Lines of varying length, so that batches and segments end at many different offsets."""
    return "".join(f"{i} {'0' * (i % 7 * 70)}\n" for i in range(first, last + 1)).encode()


def pause(process):
    process.send_signal(signal.SIGSTOP)
    assert os.WIFSTOPPED(os.waitpid(process.pid, os.WUNTRACED)[1]), "the process has exited"


def check_log_of_paused_writer(log, acknowledged, sent):
    """The writer keeps its lock, and readers see every acknowledged entry."""
    assert acknowledged <= check_entries(log, lines) <= sent
    log.append(["x"], status=Exit.LOCKED)
    assert log.verify("--json").records[-1]["isLive"]


def test_pauses_neither_lose_nor_duplicate_entries(log, rounds):
    for number in rounds(4, extended=20):
        start, end = (number - 1) * 300, number * 300
        arguments = ["--segment-bytes", 65536, "--sync", "always" if number % 3 else "interval"]
        writer = StreamingWriter(log, *arguments)
        writer.send(lines(start + 1, start + 100))
        writer.wait_until_acknowledged(start + 1)
        tailed = Path(f"tailed-{number}")
        command = ["raftlog", "read", "--data", log, "--follow", "--from", start + 1, "--to", end]
        tailer = spawn(*command, stdout=tailed, stderr="tailer.stderr")

        # Pause the writer at an arbitrary point, with entries in flight. Sending ten more lines
        # cannot block, because all the input so far fits in the pipe.
        writer.send(lines(start + 101, start + 200))
        pause(writer.process)
        writer.send(lines(start + 201, start + 210))
        check_log_of_paused_writer(log, writer.acknowledged, sent=start + 210)
        assert tailer.poll() is None

        if number % 2 == 0:
            pause(tailer)
        writer.process.send_signal(signal.SIGCONT)
        writer.send(lines(start + 211, end))

        if number % 4 == 3:
            # Kill the paused writer. The tailer must continue with the next writer's entries.
            pause(writer.process)
            writer.process.kill()
            writer.close()
            stored = check_entries(log, lines)
            assert stored >= writer.acknowledged
            log.verify(status=CLEAN_OR_RECOVERABLE)
            writer = StreamingWriter(log, *arguments)
            writer.send(lines(stored + 1, end))

        assert writer.close() == Exit.OK
        tailer.send_signal(signal.SIGCONT)
        assert tailer.wait(TIMEOUT) == Exit.OK
        assert tailed.read_bytes() == lines(start + 1, end)
        assert check_entries(log, lines) == end
        log.verify()
