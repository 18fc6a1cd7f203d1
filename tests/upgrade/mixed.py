"""Three nodes on this machine, each of which runs the old or the new program."""

import contextlib
import dataclasses
import json
import os
import pathlib
import shutil
import subprocess
import time
from collections.abc import Callable

from cluster import Failure, NodeExited, Nodes, Table, cluster_file, toml

NODES = (1, 2, 3)
# Time limit for each command and each wait, in seconds.
TIMEOUT_S = 180
# The peer version of the old program. As a setting, it keeps the feature level from rising.
OLD_PEER_VERSION = 14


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


class MixedNodes(Nodes):
    """The files and processes of the nodes. `programs` has the paths of the programs `old` and `new`."""

    def __init__(self, folder: pathlib.Path, programs: dict[str, str], layout: Layout, engine: str, services: list[str]):
        super().__init__(programs["new"], folder)
        self.programs = programs
        # The program of each node's last start.
        self.runs: dict[int, str] = {}
        self.cluster_file = folder / "cluster.toml"

        # Frequent snapshots make each program read those of the other. The long timeouts suit a busy machine.
        log = {"snapshot_every": 150, "heartbeat_ms": 250}
        if engine == "zab":
            log |= {"sync_limit_ms": 2000, "init_limit_ms": 4000}
        else:
            log |= {"election_timeout_min_ms": 2000, "election_timeout_max_ms": 3000}
        # Frequent comparisons show whether both programs compute the same state.
        common: dict[str, Table] = {"log": log, "limits": {"compare_interval_ms": 3000}, "cache": {"safe": True}}
        common["limits"]["peer_version"] = OLD_PEER_VERSION
        for node in NODES:
            tables = "".join(toml(table, f"[{name}]") for name, table in (common | layout.tables[node]).items())
            self.write(node, services, cluster_file(layout.members, layout.cluster, engine), tables)

    def release_level(self) -> None:
        """Lets the feature level rise once every node has restarted."""
        for node in NODES:
            self.file(node).write_text(self.file(node).read_text().replace(f"peer_version = {OLD_PEER_VERSION}\n", ""))

    def command(self, node: int) -> list[str]:
        return [self.programs[self.runs[node]], "node", "--config", str(self.file(node)), "--parent", str(os.getpid())]

    def copy_data(self, source: str, destination: str) -> None:
        """Replaces the directories with the prefix `destination`. The nodes must be down."""
        assert not self.processes
        for node in NODES:
            with contextlib.suppress(FileNotFoundError):
                shutil.rmtree(self.folder / f"{destination}{node}")
            shutil.copytree(self.folder / f"{source}{node}", self.folder / f"{destination}{node}")

    def run(self, *arguments: str, program: str = "new") -> subprocess.CompletedProcess[str]:
        """Runs a command against the cluster, whatever its exit code."""
        self.check_running()
        command = [self.programs[program], *arguments]
        environment = self.environment | {"SYNOD_CLUSTER": str(self.cluster_file)}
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
