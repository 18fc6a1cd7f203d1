"""Three nodes on this machine, each of which runs the old or the new program."""

import contextlib
import dataclasses
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable
from typing import Any

NODES = (1, 2, 3)
# Time limit for each command and each wait, in seconds.
TIMEOUT_S = 180
# The words with which a node logs a bug, or a replica that differs from the others.
ALARMS = ("panicked", "memory allocation of", "differs from")

Table = dict[str, Any]


class Failure(Exception):
    """The check has failed, for the reason in the message."""


class NodeExited(Failure):
    """A node has exited by itself, so no wait can succeed."""


@dataclasses.dataclass
class Layout:
    """The cluster's id, the `[[node]]` table of each node, and the further tables in each node's file."""

    cluster: str
    members: list[Table]
    tables: dict[int, dict[str, Table]]


def until(what: str, attempt: Callable[[], object]) -> None:
    """Repeats `attempt` until it returns a true value without a failure."""
    deadline = time.monotonic() + TIMEOUT_S
    reason = ""
    while time.monotonic() < deadline:
        try:
            if attempt():
                return
        except NodeExited:
            raise
        except Failure as failure:
            reason = f": {failure}"
        time.sleep(0.5)
    raise Failure(f"timed out waiting until {what}{reason}")


def toml(table: Table, header: str = "") -> str:
    """Formats strings, numbers, booleans and lists, which TOML writes as JSON does."""
    return header + "".join(f"\n{key} = {json.dumps(value)}" for key, value in table.items()) + "\n"


class Nodes:
    """The files and processes of the nodes. `programs` has the paths of the programs `old` and `new`."""

    def __init__(self, folder: pathlib.Path, programs: dict[str, str], layout: Layout, engine: str, services: list[str]):
        self.folder = folder
        self.programs = programs
        self.layout = layout
        self.engine = engine
        self.services = services
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The program and the `[limits]` of each node's last start.
        self.runs: dict[int, str] = {}
        self.limits: dict[int, Table] = {}

        self.cluster_file = folder / "cluster.toml"
        self.members = "".join(toml(member, "[[node]]") for member in layout.members)
        self.cluster_file.write_text(toml({"cluster": layout.cluster, "engine": engine}) + self.members)

    def start(self, node: int, program: str, limits: Table) -> None:
        settings = {"id": node, "dir": f"node{node}", "cluster": self.layout.cluster, "engine": self.engine}
        # Frequent snapshots make each program read those of the other. The long timeouts suit a busy machine.
        log = {"snapshot_every": 150, "heartbeat_ms": 250}
        if self.engine == "zab":
            log |= {"sync_limit_ms": 2000, "init_limit_ms": 4000}
        else:
            log |= {"election_timeout_min_ms": 2000, "election_timeout_max_ms": 3000}
        tables = {"log": log, "limits": limits, **self.layout.tables[node]}

        file = self.folder / f"node{node}.toml"
        text = toml(settings | {"services": self.services}) + self.members
        file.write_text(text + "".join(toml(table, f"[{name}]") for name, table in tables.items()))

        command = [self.programs[program], "node", "--config", str(file), "--parent", str(os.getpid())]
        with self.log(node).open("a") as output:
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.runs[node] = program
        self.limits[node] = limits

    def stop(self, node: int) -> None:
        self.check_running()
        process = self.processes[node]
        process.send_signal(signal.SIGTERM)
        try:
            code = process.wait(TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"node {node} did not stop after SIGTERM") from None
        del self.processes[node]
        if code != 0:
            raise Failure(f"node {node} exited with code {code} after SIGTERM; see {self.log(node)}")

    def kill_all(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
        self.processes.clear()

    def copy_data(self, source: str, destination: str) -> None:
        """Replaces the directories with the prefix `destination`. The nodes must be down."""
        assert not self.processes
        for node in NODES:
            with contextlib.suppress(FileNotFoundError):
                shutil.rmtree(self.folder / f"{destination}{node}")
            shutil.copytree(self.folder / f"{source}{node}", self.folder / f"{destination}{node}")

    def founding(self, node: int) -> str | None:
        """The founding id in the node's directory."""
        file = self.folder / f"node{node}" / "founding.toml"
        found = re.search(r'^founding = "(\w+)"', file.read_text() if file.exists() else "", re.MULTILINE)
        return found[1] if found else None

    def log(self, node: int) -> pathlib.Path:
        return self.folder / f"node{node}.log"

    def check_running(self) -> None:
        for node, process in self.processes.items():
            if process.poll() is not None:
                raise NodeExited(f"node {node} exited by itself with code {process.returncode}; see {self.log(node)}")

    def check_logs(self) -> None:
        for node in NODES:
            for line in self.log(node).read_text(errors="replace").splitlines():
                if any(words in line for words in ALARMS):
                    raise Failure(f"node {node} has logged: {line}")

    def run(self, *arguments: str, program: str = "new") -> subprocess.CompletedProcess[str]:
        """Runs a command against the cluster, whatever its exit code."""
        self.check_running()
        command = [self.programs[program], *arguments]
        environment = os.environ | {"SYNOD_CLUSTER": str(self.cluster_file)}
        try:
            return subprocess.run(command, check=False, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            raise Failure(f"`synod {' '.join(arguments)}` did not end") from None

    def synod(self, *arguments: str, program: str = "new") -> str:
        """Runs a command that must succeed, and returns its output."""
        ran = self.run(*arguments, program=program)
        if ran.returncode != 0:
            raise Failure(f"`synod {' '.join(arguments)}` exited with code {ran.returncode}: {ran.stdout[-500:]}{ran.stderr}")
        return ran.stdout

    def insist(self, *arguments: str, program: str = "new") -> None:
        """Repeats a command until it succeeds."""
        until("a command succeeds", lambda: self.synod(*arguments, program=program) is not None)

    def status(self) -> dict[int, Table]:
        """The reports of the nodes that answer."""
        reports = map(json.loads, self.run("status", "--json").stdout.splitlines())
        return {report["node"]: report for report in reports if report.get("reachable")}

    def peer_versions(self, node: int) -> dict[int, int | None]:
        """The protocol version that `node` speaks with each of the others."""
        address = self.layout.members[node - 1]["http"]
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{address}/status", timeout=10) as response:
                return {peer["node"]: peer.get("version") for peer in json.load(response)["peers"]}
        except OSError as error:
            raise Failure(f"the status of node {node} cannot be read: {error}") from None
