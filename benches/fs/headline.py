"""The file system's headline figures, beside MooseFS with all its syncs. Both have three chunk servers and two copies.

| at the acknowledgement | synod | MooseFS with CHANGELOG_SAVE_MODE = 2 and HDD_FSYNC_BEFORE_CLOSE = 1 |
|---|---|---|
| names and lengths | synced on two of three masters | synced on the only master |
| contents | synced on both chunk servers | written on both chunk servers, which sync them in the background |

Large files go through a mount of each system, and are read with an empty page cache. Small operations go through
synod's Rust client, because its mount may put off a creation, and through MooseFS's mount with its default caches.
"""

import collections
import json
import os
import re
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

import loads
import mounts

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import results

PEER = "moosefs-fsync"
COPIES = 2
ROUNDS = 3
OPERATIONS = 400
LARGE_MIB = 256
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


def report_row(row: results.Comparison) -> None:
    """Records a row, and prints its medians and ranges."""

    def spread(figures: list[float], decimals: int) -> str:
        return "{:,.{n}f} ({:,.{n}f} to {:,.{n}f})".format(statistics.median(figures), min(figures), max(figures), n=decimals)

    results.record(row)
    ours, theirs = spread(list(row.ours), 0), spread(list(row.theirs), 0)
    print(f"{row.work}, {row.unit}: synod {ours}; {row.peer} {theirs}; ratio {spread(row.ratios(), 2)}", flush=True)


def per_second(operation: Callable[[int], object]) -> float:
    start = time.monotonic()
    for number in range(OPERATIONS):
        operation(number)
    return OPERATIONS / (time.monotonic() - start)


def small_by_client(system: mounts.System) -> dict[str, float]:
    """The benchmark fails if an operation does, or if the records differ from those that were appended."""
    flags = f"--files 1 --file-size 1 --copies {COPIES} --operations {OPERATIONS} --in-flight 1 --json".split()
    report = json.loads(mounts.run(os.environ["SYNOD"], "bench", "fs", "--cluster", system.data / "cluster.toml", *flags))
    return {load: report[load]["per_second"] for load in ("create", "rename", "append")}


def small_by_mount(system: mounts.System, turn: int) -> dict[str, float]:
    with system.mounted() as mount:
        folder = mount / f"small{turn}"
        folder.mkdir()
        # `mknod` makes an empty file without opening it, as synod's client does. That saves MooseFS a sync.
        rates = {"create": per_second(lambda number: os.mknod(f"{folder}/empty-{number}"))}
        rates["rename"] = per_second(lambda number: os.rename(f"{folder}/empty-{number}", f"{folder}/renamed-{number}"))
        if set(os.listdir(folder)) != {f"renamed-{number}" for number in range(OPERATIONS)}:
            raise SystemExit(f"{folder} has the wrong names")

        with open(folder / "records", "ab", buffering=0) as file:

            def append(_: int) -> None:
                file.write(RECORD)
                os.fdatasync(file.fileno())

            # The first write opens connections.
            append(0)
            rates["append"] = per_second(append)
        if (folder / "records").read_bytes() != RECORD * (1 + OPERATIONS):
            raise SystemExit(f"{folder} has the wrong records")
        return rates


def large(system: mounts.System, turn: int) -> dict[str, float]:
    rates = {}
    for name, load in (("write", loads.write), ("read", loads.read)):
        with system.mounted() as mount:
            # The first write opens connections, and waits for seconds on a MooseFS that has just started.
            loads.write(mount / f"warm-up-{name}{turn}", 1)
            loads.settle(SETTLE_S)
            loads.evict(system.data)
            start = time.monotonic()
            load(mount / f"large{turn}", LARGE_MIB)
            rates[name] = LARGE_MIB / (time.monotonic() - start)
    return rates


def main() -> None:
    if os.geteuid() or not os.path.exists("/dev/fuse") or not all(map(shutil.which, mounts.MOOSEFS_PROGRAMS)):
        raise SystemExit("the headline needs root, /dev/fuse, and Debian's moosefs-master, -chunkserver and -client")
    rates: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
    with mounts.started(["synod", PEER], COPIES) as (_, systems):
        for turn in range(ROUNDS):
            for system in reversed(systems) if turn % 2 else systems:
                measured = large(system, turn)
                measured |= small_by_client(system) if system.name == "synod" else small_by_mount(system, turn)
                for load, rate in measured.items():
                    rates[load, system.name].append(rate)

    version = re.findall(r"\d+\.\d+\.\d+", mounts.run("mfsmaster", "-v"))[0]
    for load, (work, unit) in ROWS.items():
        report_row(results.Comparison(work, f"MooseFS {version} with syncs", unit, rates[load, "synod"], rates[load, PEER]))
