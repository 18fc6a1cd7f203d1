"""The servers that `jobs` kills and restarts: three nodes of synod's service `redis`, or one Valkey."""

import contextlib
import random
import re
import secrets
import socket
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches"))
from cluster import Nodes, cluster_file, member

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


class Servers(Nodes):
    """Server processes and their Redis ports, both by node id."""

    ports: dict[int, int]

    def reported_leader(self, node: int) -> int | None:
        raise NotImplementedError

    def start_each(self, nodes: list[int]) -> None:
        for node in nodes:
            self.start(node, cwd=self.folder)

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
        super().__init__(program, folder)
        nodes = [1, 2, 3]
        base = free_base_port([offset + node for offset in (0, 100, 200, REDIS_PORT_OFFSET) for node in nodes])
        shared = cluster_file([member(node, "127.0.0.1", base + node) for node in nodes], secrets.token_hex(8))
        for node in nodes:
            self.write(node, ["kv", "redis"], shared)
        self.ports = {node: base + node + REDIS_PORT_OFFSET for node in nodes}

    def reported_leader(self, node: int) -> int | None:
        found = re.search(r"synod_leader:(\d+)", ask("127.0.0.1", self.ports[node], "INFO replication"))
        return int(found[1]) if found else None


class Valkey(Servers):
    def __init__(self, program: str, folder: Path) -> None:
        super().__init__(program, folder)
        self.ports = {1: free_base_port([0])}

    def command(self, node: int) -> list[str]:
        flags = f"--bind 127.0.0.1 --port {self.ports[node]} --appendonly yes --appendfsync always --save"
        return [self.program, *flags.split(), ""]

    def reported_leader(self, node: int) -> int | None:
        return node if "role:master" in ask("127.0.0.1", self.ports[node], "INFO replication") else None
