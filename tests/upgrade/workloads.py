"""The clients and checkers: one `synod torture` for each service, with a single round that spans the whole upgrade."""

import json
import pathlib
import shlex
import signal
import subprocess
import time
import tomllib

from cluster import Failure, Table
from mixed import NODES, Layout, until

# A signal ends the round long before its hour is over.
FLAGS = ["--clients", "3", "--duration", "1h", "--round-seconds", "3600", "--json"]
# Time limit for the recovery, the final reads and the check of a history, in seconds.
END_TIMEOUT_S = 900
# Time after which torture has connected its clients or given up, in seconds.
CONNECT_S = 10


class Workload:
    """A running `synod torture`."""

    def __init__(self, program: str, service: str, folder: pathlib.Path, rate: int, flags: list[str]):
        self.service = service
        self.folder = folder / f"torture-{service}"
        self.output = folder / f"torture-{service}.out"
        self.command = [program, "torture", service, "--dir", str(self.folder), "--rate", str(rate), *FLAGS, *flags]
        self.start()

    def start(self) -> None:
        self.started = time.monotonic()
        with self.output.open("w") as output:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def has_begun(self) -> bool:
        """Whether the clients run. Starts torture again if it could not connect them, as during a change of leader."""
        if self.process.poll() is not None:
            text = self.output.read_text()
            # An event means that a round was checked, and its verdict must not be discarded.
            if "--attach" in self.command and '"event"' not in text:
                self.start()
            raise Failure(f"torture {self.service} has ended: {text}")
        # Torture opens its log once the cluster is healthy.
        return (self.folder / "torture.log").exists() and time.monotonic() > self.started + CONNECT_S

    def interrupt(self) -> None:
        """Ends the round, which starts the final reads and the checks."""
        self.process.send_signal(signal.SIGTERM)

    def summary(self) -> Table:
        """Waits for the checks, and returns torture's last event."""
        try:
            self.process.wait(END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"torture {self.service} did not end") from None
        text = self.output.read_text()
        events: list[Table] = [json.loads(line) for line in text.splitlines() if line.startswith("{")]
        if not events or events[-1].get("event") != "end":
            raise Failure(f"torture {self.service} gave no verdict: {text}")
        return events[-1]

    def completed_between(self, start: float, end: float) -> int:
        """The number of calls that succeeded between two readings of `time.monotonic`. Torture must have ended."""
        seconds = json.loads((self.folder / "report.json").read_text())["record"]["seconds"]
        # Torture's clock starts a moment after its process, so the last second is left out.
        return sum(second["done"] for second in seconds if start <= self.started + second["at"] <= end - 2)


def attach(program: str, service: str, folder: pathlib.Path, cluster_file: pathlib.Path, rate: int) -> Workload:
    # Torture leaves the restarts of an attached cluster to its owner, so it injects no fault of its own.
    return Workload(program, service, folder, rate, ["--attach", str(cluster_file), "--faults", "restart"])


def start_s3(program: str, folder: pathlib.Path, engine: str, rate: int) -> tuple[Workload, Layout]:
    """Starts the workload of S3, and returns the addresses and keys at which it expects the nodes.

    This workload cannot attach to a cluster, because it chooses the keys itself. It therefore gets a placeholder
    as the program of its nodes. It needs one fault, and transfers of leadership are the mildest.
    """
    placeholder = folder / "placeholder"
    placeholder.write_text(
        f'#!/bin/sh\n[ "$1" = node ] || exec {shlex.quote(program)} "$@"\nexec tail --pid "$PPID" -f /dev/null\n'
    )
    placeholder.chmod(0o755)
    workload = Workload(program, "s3", folder, rate, ["--program", str(placeholder), "--engine", engine, "--faults", "lead"])
    try:
        until(f"torture has written its files; see {workload.output}", (workload.folder / "node1.log").exists)
    except Failure:
        workload.process.kill()
        raise

    files = {node: tomllib.loads((workload.folder / f"node{node}.toml").read_text()) for node in NODES}
    # The nodes bypass torture's proxies, which end with it.
    members = [member | {"peer": files[member["id"]]["listen"]["peer"]} for member in files[1]["node"]]
    return workload, Layout(files[1]["cluster"], members, {node: {"s3": files[node]["s3"]} for node in NODES})
