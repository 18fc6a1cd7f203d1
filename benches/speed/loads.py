"""The clients that several interfaces share. Each waits for an answer before its next request, and fails at an error."""

import contextlib
import functools
import json
import os
import random
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import cluster as local
from rounds import Load, Sample
from sides import Prepare, Side, run

# The allocators return freed pages with a delay.
MEMORY_DELAY_S = 1
# `synod bench` connects during its warm-up, and fails if no request ends within its time.
NATIVE_WARM_UP_S, NATIVE_MIN_S = 0.05, 0.25


@functools.cache
def go_client() -> Path:
    """Builds `benches/load` with Debian's sources of etcd's client and of MinIO's."""
    program = Path(local.target(), "bench-load").resolve()
    environment = {**os.environ, "GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    subprocess.run(["go", "build", "-o", program], cwd=local.ROOT / "benches" / "load", env=environment, check=True)
    return program


def go(side: Side, protocol: str, servers: list[str], operation: str, clients: int, **flags: object) -> Load:
    """The Go client, whose `main.go` explains the flags. With 0 seconds, the load uses each key once."""
    flags |= {"protocol": protocol, "endpoints": ",".join(servers), "operation": operation, "in_flight": clients}
    flags |= side.tls._asdict() if side.tls else {}
    words = [f"--{flag.replace('_', '-')}={value}" for flag, value in flags.items()]
    return lambda seconds: Sample(**json.loads(run(go_client(), *words, f"--seconds={seconds}")))


def native(service: str, *flags: object) -> Prepare:
    """`synod bench`, which uses the Rust clients."""

    def drive(side: Side, clients: int, seconds: float) -> Sample:
        load = ["--in-flight", clients, "--seconds", max(seconds, NATIVE_MIN_S), "--warm-up-seconds", NATIVE_WARM_UP_S, "--seed", random.randrange(1 << 32)]
        load += ["--connections", min(10, clients)] if service in ("kv", "store") else []
        outcome = json.loads(run(*side.command("bench", service, "--json", *flags, *load)))
        if outcome["errors"]["not_done"] or outcome["errors"]["unknown"]:
            raise local.Failure(f"requests of `synod bench {service}` failed: {outcome['errors']}")
        p99_us = max(kind["p99_us"] for kind in outcome.values() if isinstance(kind, dict) and "p99_us" in kind)
        return Sample(outcome["per_second"], p99_us / 1000, outcome["per_second"] * (outcome["seconds"] + NATIVE_WARM_UP_S))

    return lambda side, clients: functools.partial(drive, side, clients)


def repeat(call: Callable[[], object], operations: int = 1, before: Callable[[], object] = lambda: None) -> Load:
    """Repeats a call that has so many operations. `before` prepares each call, and is not timed."""

    def drive(seconds: float) -> Sample:
        end, latencies_s = time.monotonic() + seconds, list[float]()
        while not latencies_s or time.monotonic() < end:
            before()
            start = time.monotonic()
            call()
            latencies_s.append(time.monotonic() - start)
        count = operations * len(latencies_s)
        return Sample(count / sum(latencies_s), 1000 * sorted(latencies_s)[len(latencies_s) * 99 // 100], count)

    return drive


def command(*words: object, text: str | None = None) -> Prepare:
    """Starts synod's command line again and again, with this input."""
    return lambda side, _: repeat(lambda: run(*side.command(*words), text=text))


class Resident:
    """A client that runs through all rounds. It reads a line that ends with a round's seconds, and prints a sample as JSON."""

    def __init__(self, stack: contextlib.ExitStack, *words: object) -> None:
        self.process = subprocess.Popen(list(map(str, words)), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(self.process.terminate)

    def drive(self, *words: object) -> Sample:
        assert self.process.stdin and self.process.stdout
        print(*words, file=self.process.stdin, flush=True)
        if not (line := self.process.stdout.readline()).startswith("{"):
            raise local.Failure(f"the client has failed: {line.strip()}")
        return Sample(**json.loads(line))


def memory(side: Side, keys: int, fill: Callable[[], object]) -> Load:
    """The growth of a node's resident memory for each key, as the mean of three nodes."""

    def drive(_: float) -> Sample:
        before = side.resident_bytes()
        fill()
        time.sleep(MEMORY_DELAY_S)
        return Sample((side.resident_bytes() - before) / 3 / keys)

    return drive
