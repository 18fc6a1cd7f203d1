"""The file system's headline figures, beside MooseFS with all its syncs. Both have three chunk servers and two copies.

| at the acknowledgement | synod | MooseFS with CHANGELOG_SAVE_MODE = 2 and HDD_FSYNC_BEFORE_CLOSE = 1 |
|---|---|---|
| names and lengths | synced on two of three masters | synced on the only master |
| contents | synced on both chunk servers | written on both chunk servers, which sync them in the background |

Large files go through a mount of each system, and are read with an empty page cache. Small operations go through
synod's Rust client, because its mount may put off a creation, and through MooseFS's mount with its default caches.
"""

import collections
import itertools
import json
import os
import re
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

import loads
import mounts

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import results
import rounds

PEER = "moosefs-fsync"
COPIES = 2
OPERATIONS = rounds.scaled(5_000)
LARGE_MIB = rounds.scaled(256)
RECORD = loads.BLOCK[:1024]
# The longest wait for the background work of the previous load.
SETTLE_S = 1
# The title and the unit of each load.
ROWS = {
    "create": ("files: create, one client", "operations/s"),
    "rename": ("files: rename, one client", "operations/s"),
    "append": ("files: append 1 KiB, one client", "operations/s"),
    "write": ("files: write a large file on a mount", "MiB/s"),
    "read": ("files: read a large file on a mount", "MiB/s"),
}


def timed(operation: Callable[[int], object]) -> rounds.Sample:
    times = [time.monotonic()]
    for number in range(OPERATIONS):
        operation(number)
        times.append(time.monotonic())
    latencies_s = sorted(end - start for start, end in itertools.pairwise(times))
    return rounds.Sample(OPERATIONS / (times[-1] - times[0]), 1000 * latencies_s[OPERATIONS * 99 // 100])


def small_by_client(system: mounts.System) -> dict[str, rounds.Sample]:
    """The benchmark fails if an operation does, or if the records differ from those that were appended."""
    program = os.environ[mounts.BUILD_VARIABLES[system.name]]
    flags = f"--files 1 --file-size 1 --copies {COPIES} --operations {OPERATIONS} --in-flight 1 --json".split()
    report = json.loads(mounts.run(program, "bench", "fs", "--cluster", system.data / "cluster.toml", *flags))
    return {load: rounds.Sample(report[load]["per_second"], report[load]["p99_us"] / 1000) for load in ("create", "rename", "append")}


def small_by_mount(system: mounts.System, turn: int) -> dict[str, rounds.Sample]:
    with system.mounted() as mount:
        folder = mount / f"small{turn}"
        folder.mkdir()
        # `mknod` makes an empty file without opening it, as synod's client does. That saves MooseFS a sync.
        rates = {"create": timed(lambda number: os.mknod(f"{folder}/empty-{number}"))}
        rates["rename"] = timed(lambda number: os.rename(f"{folder}/empty-{number}", f"{folder}/renamed-{number}"))
        if set(os.listdir(folder)) != {f"renamed-{number}" for number in range(OPERATIONS)}:
            raise SystemExit(f"{folder} has the wrong names")

        with open(folder / "records", "ab", buffering=0) as file:

            def append(_: int) -> None:
                file.write(RECORD)
                os.fdatasync(file.fileno())

            # The first write opens connections.
            append(0)
            rates["append"] = timed(append)
        if (folder / "records").read_bytes() != RECORD * (1 + OPERATIONS):
            raise SystemExit(f"{folder} has the wrong records")
        return rates


def large(system: mounts.System, turn: int) -> dict[str, rounds.Sample]:
    rates = {}
    for name, load in (("write", loads.write), ("read", loads.read)):
        with system.mounted() as mount:
            # The first write opens connections, and waits for seconds on a MooseFS that has just started.
            loads.write(mount / f"warm-up-{name}{turn}", 1)
            rounds.settle(SETTLE_S)
            loads.evict(system.data)
            start = time.monotonic()
            load(mount / f"large{turn}", LARGE_MIB)
            rates[name] = rounds.Sample(LARGE_MIB / (time.monotonic() - start))
    return rates


def main() -> None:
    if os.geteuid() or not os.path.exists("/dev/fuse") or not all(map(shutil.which, mounts.MOOSEFS_PROGRAMS)):
        raise SystemExit("the headline needs root, /dev/fuse, and Debian's moosefs-master, -chunkserver and -client")
    builds = list(rounds.builds())
    samples: dict[tuple[str, str], list[rounds.Sample]] = collections.defaultdict(list)
    with mounts.started([*builds, PEER], COPIES) as (_, systems):
        for turn in range(1 + results.MIN_ROUNDS):
            for system in rounds.in_turn(systems, turn):
                measured = large(system, turn)
                measured |= small_by_mount(system, turn) if system.name == PEER else small_by_client(system)
                # The first turn is the warm-up.
                for load, sample in measured.items() if turn else []:
                    samples[load, system.name].append(sample)

    version = re.findall(r"\d+\.\d+\.\d+", mounts.run("mfsmaster", "-v"))[0]
    for load, (work, unit) in ROWS.items():
        ours = {build: samples[load, build] for build in builds}
        rounds.publish(rounds.comparison(work, f"MooseFS {version} with syncs", unit, ours, samples[load, PEER]))
