"""The servers that `jobs` kills and restarts: three nodes of synod's service `redis`, or one Valkey."""

import contextlib
import os
import random
import re
import secrets
import socket
import subprocess
import time
from pathlib import Path

# Distance from a node's client port to its durable Redis port.
REDIS_PORT_OFFSET = 700
START_TIMEOUT_S = 60


def free_base_port(offsets: list[int]) -> int:
    """Returns a port such that the ports at all offsets from it are free."""
    for _ in range(100):
        # Below Linux's ephemeral range, so that no outgoing connection takes the port of a killed server.
        base = random.randrange(10_000, 30_000)
        with contextlib.suppress(OSError), contextlib.ExitStack() as probes:
            for offset in offsets:
                probes.enter_context(socket.create_server(("127.0.0.1", base + offset)))
            return base
    raise SystemExit("failed: no free ports")


def ask(host: str, port: int, command: str) -> str:
    """Returns the string that a command returns, or else its reply's first line. Without a reply, that is empty."""
    with contextlib.suppress(OSError), socket.create_connection((host, port), 2) as link:
        link.sendall(f"{command}\r\n".encode())
        with link.makefile("rb") as reply:
            header = reply.readline().decode().strip()
            return reply.read(int(header[1:])).decode() if re.fullmatch(r"\$\d+", header) else header
    return ""


class Servers:
    """Server processes and their Redis ports, both by node id."""

    def __init__(self, folder: Path, commands: dict[int, list[str]], ports: dict[int, int]) -> None:
        self.folder = folder
        self.commands = commands
        self.ports = ports
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def reported_leader(self, node: int) -> int | None:
        raise NotImplementedError

    def start(self, nodes: list[int]) -> None:
        # A node reads settings from SYNOD_ variables, and refuses unknown ones.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SYNOD_")}
        for node in nodes:
            with (self.folder / f"node{node}.log").open("a") as log:
                command = self.commands[node]
                self.processes[node] = subprocess.Popen(
                    command, cwd=self.folder, env=environment, stdout=log, stderr=log
                )

    def kill(self, nodes: list[int]) -> None:
        killed = [self.processes.pop(node) for node in nodes]
        for process in killed:
            process.kill()
        for process in killed:
            process.wait()

    def stop(self) -> None:
        self.kill(list(self.processes))

    def check_running(self) -> None:
        for node, process in self.processes.items():
            if process.poll() is not None:
                output = (self.folder / f"node{node}.log").read_text(errors="replace")[-1000:]
                raise SystemExit(f"failed: node {node} exited with status {process.returncode}\n{output}")

    def leader(self) -> int:
        """Waits until all nodes report the same leader, and returns its id."""
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline:
            self.check_running()
            leader, *others = {self.reported_leader(node) for node in self.ports}
            if not others and leader is not None and leader in self.ports:
                return leader
            time.sleep(0.1)
        raise SystemExit(f"failed: the nodes did not agree on a leader within {START_TIMEOUT_S} s")


class Synod(Servers):
    def __init__(self, program: str, folder: Path) -> None:
        nodes = [1, 2, 3]
        base = free_base_port([offset + node for offset in (0, 10, 20, REDIS_PORT_OFFSET) for node in nodes])
        members = f'cluster = "{secrets.token_hex(8)}"\n'
        for node in nodes:
            members += f'[[node]]\nid = {node}\nclient = "127.0.0.1:{base + node}"\n'
            members += f'peer = "127.0.0.1:{base + 10 + node}"\nhttp = "127.0.0.1:{base + 20 + node}"\n'

        (folder / "cluster.toml").write_text(members)
        for node in nodes:
            settings = f'id = {node}\ndir = "node{node}"\nservices = ["kv", "redis"]\n'
            (folder / f"node{node}.toml").write_text(settings + members)
        commands = {node: [program, "node", "--config", f"node{node}.toml"] for node in nodes}
        super().__init__(folder, commands, {node: base + node + REDIS_PORT_OFFSET for node in nodes})

    def reported_leader(self, node: int) -> int | None:
        found = re.search(r"synod_leader:(\d+)", ask("127.0.0.1", self.ports[node], "INFO replication"))
        return int(found[1]) if found else None


class Valkey(Servers):
    def __init__(self, program: str, folder: Path) -> None:
        port = free_base_port([0])
        flags = f"--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always --save"
        super().__init__(folder, {1: [program, *flags.split(), ""]}, {1: port})

    def reported_leader(self, node: int) -> int | None:
        return node if "role:master" in ask("127.0.0.1", self.ports[node], "INFO replication") else None
