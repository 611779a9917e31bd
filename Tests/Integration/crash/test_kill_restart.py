"""Kills a writer with SIGKILL at random times and checks the log after each kill."""

import functools
import shutil
import signal

from harness.durability import CLEAN_OR_RECOVERABLE, StreamingWriter, check_entries

# Each round reads the entire log. Starting a new one keeps the total cost linear.
ROUNDS_PER_LOG = 20


def padded_lines(padding, first, last):
    suffix = f" {'x' * padding}\n"
    return suffix.join([*map(str, range(first, last + 1)), ""]).encode()


def test_acknowledged_entries_survive_sigkill(log, rounds, rng):
    rounds_with_progress = 0
    for number in rounds(20, extended=30):
        if number % ROUNDS_PER_LOG == 1:
            shutil.rmtree(log.path, ignore_errors=True)
            stored, lines = 0, functools.partial(padded_lines, rng.randrange(300))
        codec = "none" if number % 2 else "lz4"
        sync = "always" if number % 5 else "interval"
        # A third of the kills come early enough to interrupt the recovery from the previous one.
        delay = rng.uniform(0, 0.01 if rng.randrange(3) == 0 else 0.5)
        print(f"codec {codec}, sync {sync}, SIGKILL after {delay:.3f} s")

        writer = StreamingWriter(log, "--codec", codec, "--sync", sync, "--segment-bytes", 1 << 20)
        assert writer.send_until_exit(lines, stored + 1, kill_after=delay) == -signal.SIGKILL

        required = max(stored, writer.acknowledged)
        last = check_entries(log, lines, may_be_missing=required == 0)
        if last is None:
            continue  # The writer was killed before it had created the log.
        assert last >= required
        log.verify(status=CLEAN_OR_RECOVERABLE)
        rounds_with_progress += last > stored
        stored = last

    # In a short run, every kill may come early by chance.
    if number >= 20:
        assert rounds_with_progress >= number / 4, "too few rounds appended any entries"
