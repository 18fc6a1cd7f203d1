"""Three nodes, of which one is restarted and then replaced."""

import json
import shutil
import signal
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

import cluster
from costs import TIMEOUT_S, Costs, anonymous_mib, idle, output, spend, until

IDS = (1, 2, 3)


class Nodes(cluster.Nodes):
    """A cluster that hosts `service`, whose state is in the log of `group`."""

    def __init__(self, program: str, folder: Path, service: str, group: str | None = None) -> None:
        super().__init__(program, folder / "cluster")
        self.group = group or service
        # `synod up` only writes the files. The nodes run as children of this script, which kills one of them.
        up = cluster.Cluster(program, self.folder, services=(service,))
        up.stop()
        # A node that opens an existing log takes memory for a moment, which would count as that of the empty node.
        for node in IDS:
            shutil.rmtree(self.data(node))
        self.ports: dict[int, Any] = {node["node"]: node for node in up.nodes}
        self.at = ("--cluster", self.folder / "cluster.toml")

    def __enter__(self) -> Self:
        try:
            for node in IDS:
                self.start(node)
            self.wait_for_all()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        # Only this signal also ends the tasks of a node.
        self.stop_all(signal.SIGINT)

    def pids(self) -> list[int]:
        return [process.pid for process in self.processes.values()]

    def run(self, *words: object) -> str:
        return output(self.program, *words, *self.at)

    def status(self, node: int) -> Any:
        """The node's view of the group; `None` while the node starts."""
        self.check_running()
        try:
            with urllib.request.urlopen(f"http://{self.ports[node]['http']}/status", timeout=TIMEOUT_S) as answer:
                return json.load(answer)["services"].get(self.group, {})
        except OSError:
            return None

    def leader(self) -> Any:
        """The addresses of the group's leader."""
        return self.ports[self.status(1)["leader"]]

    def wait_for(self, node: int) -> None:
        """Waits until a node votes, and answers a linearizable read."""
        until(f"node {node} was ready", lambda: (status := self.status(node)) and status["ready"] and node in status["voters"])

    def wait_for_all(self) -> None:
        for node in IDS:
            self.wait_for(node)

    def measure(
        self,
        load: Callable[[], object],
        operations: Callable[[], object] | None,
        settle: Callable[[], object] = lambda: None,
        is_replicated: bool = True,
    ) -> Costs:
        """`settle` waits for the copies that are outside the log. State that is not replicated has no restart."""
        settle()
        empty_mib = max(map(anonymous_mib, self.pids()))
        loaded = spend(self.pids, load, self.wait_for_all)
        costs = Costs(loaded, max(map(anonymous_mib, self.pids())) - empty_mib)
        costs.idle = idle(self.pids)
        costs.operations = spend(self.pids, operations) if operations else None
        if not is_replicated:
            return costs

        # The loss of a leader would add an election, whose length is random.
        node = max(node for node in IDS if node != self.status(1)["leader"])
        self.stop(node)
        costs.restart = spend(self.pids, lambda: self.start(node), lambda: self.wait_for(node), settle)
        self.stop(node)
        shutil.rmtree(self.data(node))
        costs.new_member = spend(self.pids, lambda: self.replace(node), settle)
        return costs

    def replace(self, node: int) -> None:
        """Brings back a node whose disk is empty, as docs/operate/members.md describes."""
        file = self.file(node)
        file.write_text(f"join = true\n{file.read_text()}")
        self.start(node)
        until(f"node {node} listened", lambda: self.status(node) is not None)
        self.run("members", "replace", node, self.ports[node]["client"])
        self.wait_for(node)
