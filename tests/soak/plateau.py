"""The rule that decides whether a resource has levelled off, and the measurements that it judges.

The first third of the samples is the warm-up, in which logs, histories and caches fill up to their limits. The rest is
cut into two halves. Logs and allocators grow and shrink in cycles, so a half has a floor (its 10th percentile) and a
ceiling (its 90th). A leak raises both, so the growth is the smaller of the two rises. The resource has levelled off
if the growth is at most 5 % of the first half's median, or at most the resource's slack.
"""

import contextlib
import os
import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

MIB = 1 << 20
TOLERATED_FRACTION = 0.05
# Growth that is always tolerated. That of the disk exceeds one segment of the log, which is 16 MiB.
SLACK = {"memory": 8 * MIB, "descriptors": 8, "threads": 4, "disk": 20 * MIB}
MIN_SAMPLES = 30


class Trend(NamedTuple):
    """The medians of both halves, the growth between them, and the largest growth that passes."""

    earlier: float
    later: float
    growth: float
    limit: float

    def is_level(self) -> bool:
        return self.growth <= self.limit


def trend(resource: str, samples: Sequence[int]) -> Trend:
    """Applies the rule to samples that were taken at equal intervals."""
    assert len(samples) >= MIN_SAMPLES, "percentiles of fewer samples mean nothing"
    third = len(samples) // 3
    earlier = samples[third : 2 * third]
    later = samples[2 * third :]

    earlier_floor, *_, earlier_ceiling = statistics.quantiles(earlier, n=10)
    later_floor, *_, later_ceiling = statistics.quantiles(later, n=10)
    growth = min(later_floor - earlier_floor, later_ceiling - earlier_ceiling)
    level = statistics.median(earlier)
    return Trend(level, statistics.median(later), growth, max(TOLERATED_FRACTION * level, SLACK[resource]))


def disk_bytes(folder: Path) -> int:
    """The allocated size of a folder that is in use."""
    total = 0
    for parent, folders, files in os.walk(folder):
        for name in folders + files:
            with contextlib.suppress(FileNotFoundError):
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
    return total


def measure(pid: int, folder: Path) -> dict[str, int]:
    """The resources of a process and its folder. Raises OSError or KeyError if the process has ended."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    # Mapped files are left out, because the kernel drops their pages when other programs need memory.
    memory_kib = sum(int(status[field].split()[0]) for field in ("RssAnon", "RssShmem", "VmSwap"))
    return {
        "memory": memory_kib * 1024,
        "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
        "threads": int(status["Threads"]),
        "disk": disk_bytes(folder),
    }
