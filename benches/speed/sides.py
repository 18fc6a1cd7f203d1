"""What a row of the benchmark is, and the running systems that it is measured on."""

import contextlib
import dataclasses
import functools
import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import cluster as local
import rounds

# The first client port of each build.
BUILD_PORTS = {rounds.CURRENT: 7101, rounds.EARLIER: 17101}
# MooseFS and the servers of a MinIO cluster refuse 127.0.0.1, and their launchers use this address.
SECOND_HOST = "192.0.2.1"
# Without SYNOD, each call of `local.synod` runs Cargo, which must not happen in every round.
current_program = functools.cache(local.synod)


def run(*command: object, text: str | None = None) -> str:
    """Runs a command that must succeed with this input, and returns its output."""
    ran = subprocess.run(list(map(str, command)), input=text or "", capture_output=True, text=True, check=False)
    if ran.returncode:
        raise local.Failure(f"`{' '.join(ran.args)[:300]}` exited with {ran.returncode}: {(ran.stderr or ran.stdout)[-500:].strip()}")
    return ran.stdout


def all_pids() -> set[int]:
    """The benchmark has a process namespace of its own, so it has started all of these."""
    return {int(name) for name in os.listdir("/proc") if name.isdigit()}


class Tls(NamedTuple):
    """The files of a client."""

    ca: Path
    cert: Path
    key: Path


@dataclasses.dataclass
class Side:
    """One build of synod, or the peer. Its servers stop when `stack` closes."""

    name: str
    # None for the peer.
    program: str | None
    folder: Path
    stack: contextlib.ExitStack
    # An emulated disk for each node, or none.
    disks: Sequence[Path]
    # The peer's name and version.
    title: str = ""
    # The addresses of the servers, with the leader first.
    servers: Callable[[], list[str]] = list
    tls: Tls | None = None
    # The nodes, as `synod up` describes them.
    nodes: list[local.Table] = dataclasses.field(default_factory=list)
    pids: set[int] = dataclasses.field(default_factory=set)
    excluded_s: float = 0

    def start_synod(self, *services: str, log: local.Table | None = None) -> None:
        cluster = local.Cluster(self.program, self.folder / "data", log, services=services, port=BUILD_PORTS[self.name], disks=self.disks)
        self.stack.callback(cluster.stop)
        self.stack.callback(self.kill)
        self.nodes = cluster.nodes
        if "--secure" in services:
            certs = cluster.folder / "certs"
            self.tls = Tls(certs / "ca.pem", certs / "root.pem", certs / "root.key")

    def command(self, *words: object) -> list[object]:
        """A command line of synod for this side's cluster."""
        # An earlier build gets the current load generators, so that only the servers differ.
        program = current_program() if words[0] == "bench" else self.program
        return ["env", f"SYNOD_CLUSTER={self.folder}/data/cluster.toml", program, *words]

    def leader_first(self, service: str) -> list[local.Table]:
        """The nodes, once one leads the service."""

        def leaders() -> list[int]:
            status = subprocess.run(list(map(str, self.command("status", "--json"))), capture_output=True, check=False)
            nodes = map(json.loads, status.stdout.splitlines())
            return [node["node"] for node in nodes for own in node.get("services", []) if (own["service"], own.get("role")) == (service, "leader")]

        deadline = time.monotonic() + 30
        while len(found := leaders()) != 1:
            if time.monotonic() > deadline:
                raise local.Failure(f"no node leads {service}")
            time.sleep(0.1)
        return sorted(self.nodes, key=lambda node: node["node"] != found[0])

    def make_certificate(self) -> Tls:
        """One certificate for the peer's servers and clients, with the same kind of key as synod's. The names are MinIO's."""
        (self.folder / "certs").mkdir()
        cert, key = self.folder / "certs/public.crt", self.folder / "certs/private.key"
        subject = ["-subj", "/CN=peer", "-addext", f"subjectAltName=IP:127.0.0.1,IP:{SECOND_HOST}"]
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *subject, "-out", cert, "-keyout", key)
        self.tls = Tls(cert, cert, key)
        return self.tls

    def kill(self) -> None:
        """Saves the seconds that some servers take for an orderly stop."""
        for pid in self.pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def processor_s(self) -> float:
        """The processor time of all servers so far."""
        total = -self.excluded_s
        for pid in self.pids:
            # This is the number that `clock_getcpuclockid` returns. /proc counts only in steps of 10 ms.
            with contextlib.suppress(OSError):
                total += time.clock_gettime(~pid << 3 | 2)
        return total

    @contextlib.contextmanager
    def excluded(self) -> Iterator[None]:
        """Leaves the block out of the processor time."""
        before = self.processor_s()
        yield
        self.excluded_s += self.processor_s() - before

    def resident_bytes(self) -> int:
        statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in self.pids & all_pids())
        return 1024 * sum(map(int, re.findall(r"VmRSS:\s*(\d+)", statuses)))


# Prepares a side for a row with this number of clients, and returns the load.
Prepare = Callable[[Side, int], rounds.Load]
MEMORY = "bytes"


class Row(NamedTuple):
    work: str
    clients: int
    ours: Prepare
    # The peer's load, if it differs.
    theirs: Prepare | None = None
    # The row is also measured on slow disks.
    is_headline: bool = False
    # MEMORY makes the row a cost, which is measured once.
    unit: str = "operations/s"
    # Multiplies the length of a round, for slow operations.
    stretch: float = 1
    # The longest wait before a round for the background work of the previous one.
    settle_s: float = 0

    def shape(self) -> str:
        return f"{self.clients} client{'s' * (self.clients > 1)}"

    def title(self) -> str:
        return f"{self.work} ({self.shape()})"


class Group(NamedTuple):
    """Rows that share their servers. Without a peer, a row with `theirs` is compared with that load on synod."""

    start_synod: Callable[[Side], object]
    start_peer: Callable[[Side], object] | None
    rows: list[Row]
    # The servers of both systems can keep their data on emulated disks.
    takes_disks: bool = False
