"""The costs of one service at one size, and how they are read from processes. Needs Linux."""

import os
import resource
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

TIMEOUT_S = 300


class Spent(NamedTuple):
    """The time that a step took."""

    processor_s: float
    elapsed_s: float


@dataclass
class Costs:
    """`None` stands for a step that the service does not have."""

    load: Spent
    memory_mib: float
    operations: Spent | None = None
    idle: Spent | None = None
    restart: Spent | None = None
    new_member: Spent | None = None


class Subject(NamedTuple):
    """One way in which a service grows."""

    service: str
    unit: str
    usual_size: int
    # Gets the program, an empty folder and the size.
    measure: Callable[[str, Path, int], Costs]


def processor_s(pid: int) -> float:
    """The processor time of all threads of a process, including those that have ended."""
    # This is the id that `clock_getcpuclockid` returns. The times in /proc have steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def anonymous_mib(pid: int) -> float:
    """The resident memory of a process, without its code and other mapped files."""
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) / 1024


def spend(pids: Callable[[], Iterable[int]], *steps: Callable[[], object]) -> Spent:
    """Runs the steps, and counts the processes that run at their end. A new process counts in full."""
    before = {pid: processor_s(pid) for pid in pids()}
    began = time.monotonic()
    for step in steps:
        step()
    elapsed_s = time.monotonic() - began
    return Spent(sum(processor_s(pid) - before.get(pid, 0) for pid in pids()), elapsed_s)


def idle(pids: Callable[[], Iterable[int]]) -> Spent:
    """The quietest of three short pauses, since the last step may have left work in the background."""
    quietest = min(spend(pids, lambda: time.sleep(0.5)) for _ in range(3))
    return Spent(quietest.processor_s / quietest.elapsed_s, 1)


def until(what: str, holds: Callable[[], object], interval_s: float = 0.05) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out before {what}")
        time.sleep(interval_s)


def output(*command: object) -> str:
    """Runs a command that must succeed."""
    words = [str(word) for word in command]
    ran = subprocess.run(words, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if ran.returncode:
        raise SystemExit(f"{' '.join(words)} failed with {ran.returncode}: {ran.stdout[-2000:]}{ran.stderr[-2000:]}")
    return ran.stdout


@contextmanager
def running(command: Iterable[object], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A process that is killed at the end of the block."""
    with open(log, "ab") as file:
        process = subprocess.Popen([str(word) for word in command], stdout=file, stderr=file)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def descendants_mib() -> float:
    """The memory of all processes below this one, any of which may end meanwhile."""
    children = defaultdict(list)
    for file in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            children[int(file.read_bytes().rsplit(b") ", 1)[1].split()[1])].append(int(file.parent.name))

    total_mib, pids = 0.0, children[os.getpid()]
    while pids:
        pid = pids.pop()
        pids += children[pid]
        with suppress(OSError, IndexError):
            total_mib += anonymous_mib(pid)
    return total_mib


def complete(folder: Path, *commands: list[object]) -> Costs:
    """Runs commands side by side until all have succeeded. Their memory is the peak of their sum."""

    def children_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    before_s, began, samples_mib = children_s(), time.monotonic(), []
    with ExitStack() as stack:
        processes = [stack.enter_context(running(command, folder / "log")) for command in commands]

        def have_ended() -> bool:
            # The kernel's own peak would start at the size of this script.
            samples_mib.append(descendants_mib())
            codes = [process.poll() for process in processes]
            if any(codes):
                raise SystemExit(f"{commands} failed: {(folder / 'log').read_text()[-2000:]}")
            return None not in codes

        until("the commands had ended", have_ended, 0.1)
    return Costs(Spent(children_s() - before_s, time.monotonic() - began), max(samples_mib))
