"""The method of the headline rows: a warm-up, the shape that suits the peer, and long rounds in turns.

- Each system first runs the load for 0.4 of a round, after its keys were written.
- Where a load has several shapes, the peer tries each twice. All systems then get the one in which the peer was fastest.
- The systems take turns, each after the machine has become idle.
- A long round of writes to a log has enough of them for a snapshot. If it falls short, it is extended, and reports the
  p99 of its longer part.
- A client waits for each answer before its next request, so a pause counts once for each request in flight.

SYNOD_EARLIER names an earlier build of synod, which then takes part in the same rounds. BENCH_SCALE multiplies all
lengths and numbers of keys. A small one, such as 0.002, shows that a benchmark works, and its figures mean nothing.
"""

import json
import math
import os
import random
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, TypeVar

import cluster as local
import report
import results

SCALE_VARIABLE = "BENCH_SCALE"
EARLIER_VARIABLE = "SYNOD_EARLIER"
CURRENT, EARLIER = "synod", "earlier"
# The longest wait for the background work of the previous system.
SETTLE_S = 30
# A round is planned for this many times the operations that it needs, because the rate varies.
MARGIN = 1.05
# The warm-up of a load, and each try of a shape, as parts of the shortest round.
WARM_UP_SHARE, TRY_SHARE = 0.4, 0.2
# A round that is scaled below this might complete no request.
MIN_SECONDS = 0.5

T = TypeVar("T")


class Sample(NamedTuple):
    """The figures of one system in one round."""

    rate: float
    p99_ms: float | None = None


# Runs for the given number of seconds.
Load = Callable[[float], Sample]
# The same load on each build of synod, by the names of `builds`.
Builds = Mapping[str, Load]


class Length(NamedTuple):
    """A round lasts at least this long, and has enough operations for a snapshot of synod or of the peer."""

    seconds: float = 10
    operations: int = 0
    peer_operations: int = 0
    settle_s: float = SETTLE_S

    def scaled_seconds(self, share: float = 1) -> float:
        return max(MIN_SECONDS, share * self.seconds * scale())


# Reads, and writes to a cache, cause no background work that a round would have to wait for.
IN_MEMORY = Length(seconds=5)


class Size(NamedTuple):
    """The size of a benchmark that writes values of 256 bytes. The defaults are those of the systems."""

    keys: int = 50_000
    peer_snapshot_writes: int = 100_000
    snapshot_bytes: int = 64 << 20
    # Enough to fill these bytes of synod's log, with the keys and headers.
    snapshot_writes: int = 250_000

    def length(self) -> Length:
        return Length(operations=self.snapshot_writes, peer_operations=self.peer_snapshot_writes * 11 // 10)


# One or three writes in flight would take minutes to cause a snapshot. With a tenth of the keys and ten times as many
# snapshots, each write bears its usual share of their cost.
LIGHT = Size(*(number // 10 for number in Size()))


def scale() -> float:
    return float(os.environ.get(SCALE_VARIABLE, "1"))


def scaled(count: int) -> int:
    return max(1, round(count * scale()))


def builds() -> dict[str, str]:
    """The programs that take part, by name."""
    programs = {CURRENT: local.synod()}
    if EARLIER_VARIABLE in os.environ:
        programs[EARLIER] = os.environ[EARLIER_VARIABLE]
    return programs


def idle_s() -> float:
    """The time that all processors together have been idle."""
    return float(Path("/proc/uptime").read_text().split()[1])


def settle(limit_s: float) -> float:
    """Waits until background work has ended, so that it does not slow down the next system. Returns the wait."""
    start, interval_s = time.monotonic(), min(0.25, max(0.1, limit_s / 8))
    while time.monotonic() - start < limit_s:
        os.sync()
        before = idle_s()
        time.sleep(interval_s)
        if idle_s() - before > interval_s * ((os.cpu_count() or 1) - 0.2):
            break
    return time.monotonic() - start


def run(load: Load, seconds: float, length: Length) -> Sample:
    settle(length.settle_s * scale())
    return load(seconds)


def in_turn(systems: Sequence[T], number: int) -> list[T]:
    """The order of the systems in a round. Each round begins with the next one."""
    first = number % len(systems)
    return [*systems[first:], *systems[:first]]


def best_shape(shapes: Mapping[str, Load], length: Length) -> str:
    """The shape of a load in which the peer is fastest."""
    names = list(shapes)
    if len(names) == 1:
        return names[0]
    run(shapes[names[0]], length.scaled_seconds(WARM_UP_SHARE), length)

    # Trying the shapes there and back cancels a steady change of the peer's speed.
    rates = dict.fromkeys(names, 0.0)
    for name in names + names[::-1]:
        rates[name] += run(shapes[name], length.scaled_seconds(TRY_SHARE), length).rate / 2
    print("the peer's rates: " + "; ".join(f"{name}: {rate:,.0f}" for name, rate in rates.items()), flush=True)
    return max(names, key=rates.__getitem__)


def run_round(load: Load, seconds: float, operations: float, length: Length) -> Sample:
    """Runs on until the round has its operations. To repeat a slow round instead would hide the stall that slowed it."""
    sample = run(load, seconds, length)
    while (missing := operations - sample.rate * seconds) > 0:
        more_s = max(1, math.ceil(MARGIN * missing / sample.rate))
        more = load(more_s)
        rate = (sample.rate * seconds + more.rate * more_s) / (seconds + more_s)
        # The p99 of the whole lies between those of its parts. The longer part's is the best estimate.
        sample = Sample(rate, sample.p99_ms if seconds >= more_s else more.p99_ms)
        seconds += more_s
    return sample


def measure(ours: Sequence[Load], theirs: Sequence[Load], length: Length) -> list[list[Sample]]:
    """For each load, the sample of each round. A warm-up comes first, whose rate determines the length of a round."""
    loads = [*ours, *theirs]
    least_s = length.scaled_seconds()
    rates = [load(length.scaled_seconds(WARM_UP_SHARE)).rate for load in loads]
    samples: list[list[Sample]] = [[] for _ in loads]
    for number in range(results.MIN_ROUNDS):
        for index in in_turn(range(len(loads)), number):
            operations = scale() * (length.operations if index < len(ours) else length.peer_operations)
            sample = run_round(loads[index], max(least_s, MARGIN * operations / rates[index]), operations, length)
            rates[index] = sample.rate
            samples[index].append(sample)
    return samples


def publish(row: results.Comparison) -> None:
    """Prints a row, and passes it to `benches/all`."""
    print(report.sentence(row), flush=True)
    results.record(row)


def comparison(work: str, peer: str, unit: str, ours: Mapping[str, list[Sample]], theirs: list[Sample]) -> results.Comparison:
    def rates(samples: list[Sample]) -> list[float]:
        return [sample.rate for sample in samples]

    def tails(samples: list[Sample]) -> list[float]:
        return [sample.p99_ms for sample in samples if sample.p99_ms is not None]

    current, earlier = ours[CURRENT], ours.get(EARLIER, [])
    return results.Comparison(
        work, peer, unit, rates(current), rates(theirs), earlier=rates(earlier),
        ours_p99_ms=tails(current), theirs_p99_ms=tails(theirs), earlier_p99_ms=tails(earlier),
    )  # fmt: skip


def compare(works: Mapping[str, Builds], peers: Mapping[str, Load], unit: str, length: Length, shape: str = "") -> None:
    """Measures all these in the same rounds, and publishes a row for each work and each peer."""
    own_loads = [load for loads in works.values() for load in loads.values()]
    samples = iter(measure(own_loads, list(peers.values()), length))
    ours = {work: {build: next(samples) for build in loads} for work, loads in works.items()}
    for peer, theirs in zip(peers, samples, strict=True):
        for work, own in ours.items():
            publish(comparison(work, peer, unit, own, theirs)._replace(shape=shape))


def go_client() -> Path:
    """Builds `benches/load` with Debian's sources of etcd's client and of MinIO's."""
    program = Path(local.target(), "bench-load").resolve()
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    subprocess.run(["go", "build", "-o", program], cwd=local.ROOT / "benches" / "load", env=environment, check=True)
    return program


def drive(client: Path, flags: Mapping[str, object], seconds: float) -> Sample:
    """Runs the program of `go_client`, which fails if a request does."""
    words = [f"--{flag}={value}" for flag, value in {**flags, "seconds": seconds}.items()]
    return Sample(**json.loads(subprocess.check_output([str(client), *words])))


def drive_native(synod: local.Cluster, service: str, operation: str, in_flight: int, keys: int, value_bytes: int, seconds: float) -> Sample:
    """Runs `synod bench`, for a service that has no client of a peer."""
    reads = ["--read-percent", 100] if operation == "get" else []
    outcome = synod.bench(
        service, "--keys", keys, "--value-bytes", value_bytes, *reads,
        "--in-flight", in_flight, "--connections", min(10, in_flight),
        "--seconds", seconds, "--warm-up-seconds", 0, "--seed", random.randrange(1 << 32), seconds=600 + seconds,
    )  # fmt: skip
    if outcome["errors"]["not_done"] or outcome["errors"]["unknown"]:
        raise SystemExit(f"requests of `synod bench {service}` failed: {outcome['errors']}")
    figures = outcome[f"{operation}s"]
    return Sample(figures["per_second"], figures["p99_us"] / 1000)
