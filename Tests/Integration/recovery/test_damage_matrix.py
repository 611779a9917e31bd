"""Each kind of damage is applied to each kind of file of a stopped node.

Every case has its own cluster. In a three-node cluster, the leader keeps running and remembers what
the damaged node has acknowledged. `--seed` selects the position of the damage, and the cases that
run without `--extended`.
"""

from __future__ import annotations

import itertools
import os
import random
from collections import defaultdict
from typing import NamedTuple

import pytest

from harness.faults import PAGE, SECTOR, flip_bits, overwrite, zero_pages
from harness.process import Exit
from harness.recovery import start_as_predicted, wait_for_watermarks

FAULTS = ["flip", "truncate", "zero", "delete", "stale"]
# A file with only one possible content has no stale version.
NEVER_STALE = FAULTS[:-1]


class Target(NamedTuple):
    """The files to damage. `which` selects among those that match `pattern`, oldest first.

    `snapshots` is the number of snapshots that the node takes. The second one replaces the initial
    snapshot and compacts the log.
    """

    pattern: str
    which: int | str = "all"
    snapshots: int = 1
    faults: list = FAULTS


TARGETS = {
    "active_segment": Target("*.wal", -1),
    "segment_before_snapshot": Target("*.wal", 0),
    "segment_after_snapshot": Target("*.wal", -2),
    "all_segments": Target("*.wal"),
    "one_manifest": Target("MANIFEST-?", "any"),
    "both_manifests": Target("MANIFEST-?"),
    "both_manifests_of_compacted_log": Target("MANIFEST-?", snapshots=2),
    "one_vote": Target("vote-?", "any"),
    "both_votes": Target("vote-?"),
    "one_watermark_slot": Target("watermark", faults=["flip", "truncate", "zero", "stale"]),
    "both_watermark_slots": Target("watermark"),
    "initial_snapshot": Target("snapshot-*", snapshots=0, faults=NEVER_STALE),
    "initial_and_newest_snapshots": Target("snapshot-*", faults=NEVER_STALE),
    "fallback_snapshot": Target("snapshot-*", 0, snapshots=2),
    "newest_snapshot": Target("snapshot-*", -1, snapshots=2),
    "all_snapshots": Target("snapshot-*", snapshots=2),
    "reserve": Target("reserve", faults=NEVER_STALE),
    "lock": Target("LOCK", faults=["delete"]),  # The file is empty.
}


class Case(NamedTuple):
    target: str
    fault: str
    shutdown: str


CASES = [
    Case(name, fault, shutdown)
    for name, target in TARGETS.items()
    for fault, shutdown in itertools.product(target.faults, ["kill", "stop"])
]


def cases(sample):
    """Runs a test on `sample` random cases, and on all cases in the extended tier."""
    parameters = [pytest.param(None, id=f"sample{number}") for number in range(sample)]
    parameters += [pytest.param(c, id="-".join(c), marks=pytest.mark.extended) for c in CASES]
    return pytest.mark.parametrize("case", parameters, indirect=True)


@pytest.fixture
def case(request, rng):
    case = request.param or rng.choice(CASES)
    print(case)
    return case


def prepare(cluster, keys, case, size):
    """Starts a cluster and takes one node through two boots and two terms.

    Returns that node, now stopped, and a dictionary that lists the earlier contents of its files by
    file name.
    """
    node = cluster.start("--snapshot-every", "off", "--keep-entries", 1, size=size).leader()
    snapshots = TARGETS[case.target].snapshots
    history = defaultdict(list)

    def remember(*patterns):
        for pattern in patterns:
            for file in node.log.path.glob(pattern):
                history[file.name].append(file.read_bytes())

    keys.write(3)
    remember("vote-?")  # The leadership transfer at shutdown already starts the second term.
    node.stop()
    remember("*.wal", "MANIFEST-?", "watermark", "snapshot-*")
    if size > 1:
        cluster.leader()
    node.start()
    keys.write(3)
    remember("*.wal", "MANIFEST-?", "watermark")
    for number in range(2):
        keys.fill_segment(node)
        remember(node.log.segments()[-1].name)
        if number < snapshots:
            node.call("RAFT", "SNAPSHOT")
    if snapshots == 2:
        cluster.wait_until(lambda: node.status()["first"] > 1, "the log is compacted")
    keys.write(3)
    wait_for_watermarks(cluster)
    node.kill() if case.shutdown == "kill" else node.stop()
    return node, history


def choose_offset(file, rng):
    """A position in the file that is neither padding nor unused space."""
    data = file.read_bytes()
    if file.suffix == ".wal":
        frames = [at for at in range(0, len(data), PAGE) if data.startswith(b"RLF1", at)]
        batch = rng.choice([at for at in frames if data[at + 8] == 1])
        end = batch + 64 + int.from_bytes(data[batch + 12 : batch + 16], "little")
        entries = batch + 136
        # The parts are the segment header, the frame header, the batch header, the entries and the
        # last row of the entry table.
        parts = [
            (0, 96),
            (batch, batch + 64),
            (batch + 64, entries),
            (entries, end),
            (end - 12, end),
        ]
        return rng.randrange(*rng.choice(parts))
    if file.name.startswith("MANIFEST"):
        edits = [at for at in range(0, len(data), SECTOR) if data.startswith(b"RLE1", at)]
        # Erasing a page with only the `closed` edit leaves exactly the files of a killed node.
        if edits[-1] % PAGE == 0 and data[edits[-1] + 24] == 3:
            edits.pop()
        return rng.choice([0, *edits]) + rng.randrange(1, 24)
    return rng.randrange(SECTOR if file.name == "watermark" else len(data))


def damage_file(file, case, history, rng):
    if case.fault == "delete":
        file.unlink()
        return
    offsets = [choose_offset(file, rng)]
    if file.name == "watermark":
        offsets.append(offsets[0] + PAGE)
    if case.target == "one_watermark_slot":
        offsets = [offsets[1] if case.fault == "truncate" else rng.choice(offsets)]
    print(f"{case.fault}: {file.name}, offsets {offsets}")

    if case.fault == "flip":
        for offset in offsets:
            flip_bits(file, offset, 1 << rng.randrange(8))
    elif case.fault == "zero":
        for offset in offsets:
            zero_pages(file, offset, 1)
    elif case.fault == "truncate":
        os.truncate(file, offsets[0])
    elif case.target == "one_watermark_slot":
        slot = offsets[0] // PAGE * PAGE
        overwrite(file, slot, rng.choice(history[file.name])[slot : slot + PAGE])
    else:
        # A snapshot is immutable, so its stale content is that of an earlier snapshot.
        name = "snapshot-0-0" if file.name.startswith("snapshot") else file.name
        file.write_bytes(rng.choice(history[name]))


def damage(node, case, history, rng):
    """Damages the files of a case and returns their names."""
    target = TARGETS[case.target]
    # The indexes in snapshot names have no leading zeros.
    files = sorted(node.log.path.glob(target.pattern), key=lambda file: (len(file.name), file.name))
    assert files
    if target.which != "all":
        files = [rng.choice(files) if target.which == "any" else files[target.which]]
    # Damage identical copies at the same position, so that neither can be repaired from the other.
    seed = rng.random()
    for file in files:
        damage_file(file, case, history, random.Random(seed))
    return [file.name for file in files]


def expected_in_log(case, names):
    """The file names that the node must report."""
    target = TARGETS[case.target]
    if target.pattern in ("reserve", "LOCK"):
        return []  # These files hold no data.
    if target.pattern == "watermark" and case.fault == "stale":
        return []  # An older watermark is still a valid lower bound.
    if target.pattern == "snapshot-*" and case.fault == "delete":
        # No file lists the snapshots, so a node notices only that none is left.
        return ["snapshot"] if target.which == "all" else []
    if target.pattern in ("MANIFEST-?", "vote-?") and len(names) == 2 and case.fault == "stale":
        # Both copies are valid and equal, so one message describes the pair.
        return ["vote files" if case.target == "both_votes" else "MANIFEST-"]
    return names


@cases(sample=12)
def test_follower_recovers_unless_it_lost_its_hard_state(cluster, keys, case, rng):
    node, history = prepare(cluster, keys, case, size=3)
    reserve = node.log.path / "reserve"
    reserve_bytes = reserve.stat().st_size
    names = damage(node, case, history, rng)
    start = len(node.stderr)

    serves = start_as_predicted(node)
    assert serves == (case.target != "both_votes")
    if serves:
        keys.verify_recovery(node)
        assert reserve.stat().st_size == reserve_bytes
    else:
        assert node.wait() in (Exit.CORRUPT, Exit.FILE_MISSING)
        assert "raftlog members replace" in node.stderr[start:]
    for name in expected_in_log(case, names):
        cluster.wait_until(lambda n=name: n in node.stderr[start:], f"{name} is reported")


@cases(sample=6)
def test_single_node_serves_every_key_or_refuses_to_start(cluster, keys, case, rng):
    node, history = prepare(cluster, keys, case, size=1)
    damage(node, case, history, rng)
    if start_as_predicted(node):
        keys.verify(node)
        keys.write(1)
        node.stop()
    else:
        assert node.wait() in (Exit.CORRUPT, Exit.FILE_MISSING)
        node.log.verify(status=(Exit.CORRUPT, Exit.FILE_MISSING))
        assert not case.target.startswith("one_"), "the other copy is intact"
        assert TARGETS[case.target].pattern not in ("watermark", "reserve", "LOCK")
