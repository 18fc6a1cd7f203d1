"""The installations that `failover` compares. Each has three hosts in network namespaces, and clients in this one."""

import contextlib
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches"))
import bridge
import libraries
from cluster import cluster_file, member, node_file
from servers import ask

HAPROXY_FILE = libraries.HERE.parents[1] / "deploy" / "haproxy" / "redis.cfg"
FAULTS = ["power cut", "partition", "partition from the other nodes"]


class Site:
    """The servers of three hosts, and the faults of their machines and links."""

    port: int
    sentinel_port: int | None

    def __init__(self, program: str, folder: Path) -> None:
        self.program = program
        self.folder = folder
        self.hosts = bridge.create(folder)
        self.processes: dict[bridge.Host, list[subprocess.Popen[bytes]]] = {}
        for host in self.hosts:
            # The sockets of a killed process must be gone before its host is connected again.
            host.start(["sh", "-c", "echo 1 > /proc/sys/net/ipv4/tcp_orphan_retries"]).wait()
            self.configure(host)
            self.boot(host)

    def configure(self, host: bridge.Host) -> None:
        raise NotImplementedError

    def commands(self, host: bridge.Host) -> list[list[str]]:
        raise NotImplementedError

    def leader(self) -> bridge.Host | None:
        """The leader, if all hosts work and agree on it."""
        raise NotImplementedError

    def sentinels(self) -> list[tuple[str, int]]:
        return [(host.ip, self.sentinel_port) for host in self.hosts] if self.sentinel_port else []

    def boot(self, host: bridge.Host) -> None:
        self.processes[host] = [host.start(command) for command in self.commands(host)]

    @contextlib.contextmanager
    def fault(self, kind: str, victim: bridge.Host) -> Iterator[float]:
        """Lets a fault last for the block, and yields the time of its start. Peers get neither FIN nor RST meanwhile."""
        self.connect(kind, victim, is_connected=False)
        began = time.monotonic()
        if kind == "power cut":
            for process in self.processes[victim]:
                process.kill()
                process.wait()
        yield began
        self.connect(kind, victim, is_connected=True)
        if kind == "power cut":
            self.boot(victim)

    def connect(self, kind: str, victim: bridge.Host, is_connected: bool) -> None:
        if kind != "partition from the other nodes":
            victim.plug(is_connected)
            return
        for other in set(self.hosts) - {victim}:
            victim.block(other, not is_connected)
            other.block(victim, not is_connected)


class Synod(Site):
    port = 7801
    sentinel_port: int | None = 7851

    def configure(self, host: bridge.Host) -> None:
        shared = cluster_file([member(other.number, other.ip) for other in self.hosts])
        (host.folder / "node.toml").write_text(node_file(host.number, "disk/data", ["kv", "redis"], shared))

    def commands(self, host: bridge.Host) -> list[list[str]]:
        return [["env", "SYNOD_INSECURE=true", "SYNOD_FOUND_WHEN_EMPTY=true", self.program, "node", "--config", "node.toml"]]

    def leader(self) -> bridge.Host | None:
        named = set()
        for host in self.hosts:
            found = re.search(r"synod_leader:(\d+)", ask(host.ip, self.port, "INFO replication"))
            named.add(int(found[1]) if found and ask(host.ip, self.port, "PING") == "+PONG" else None)
        return next((host for host in self.hosts if named == {host.number}), None)


class SynodBehindHaproxy(Synod):
    sentinel_port = None

    def __init__(self, program: str, folder: Path) -> None:
        super().__init__(program, folder)
        (folder / "haproxy.cfg").write_text(HAPROXY_FILE.read_text().replace(" 10.0.0.", f" {bridge.SUBNET}."))
        with open(folder / "haproxy.log", "w") as log:
            command = ["env", "SYNOD_INSECURE=true", "haproxy", "-db", "-f", "haproxy.cfg"]
            subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)


class Valkey(Site):
    """Each host has a server and a sentinel, which declares a server down after 1 s."""

    port = 6379
    sentinel_port = 26379

    def configure(self, host: bridge.Host) -> None:
        first = self.hosts[0]
        server = 'protected-mode no\ndir disk\nsave ""\nappendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n'
        server += "" if host is first else f"replicaof {first.ip} {self.port}\n"
        (host.folder / "server.conf").write_text(server)
        sentinel = f"sentinel monitor mymaster {first.ip} {self.port} 2\n"
        sentinel += "sentinel down-after-milliseconds mymaster 1000\nsentinel failover-timeout mymaster 3000\n"
        (host.folder / "sentinel.conf").write_text(sentinel)

    def commands(self, host: bridge.Host) -> list[list[str]]:
        return [[self.program, "server.conf"], [self.program, "sentinel.conf", "--sentinel"]]

    def leader(self) -> bridge.Host | None:
        reports = [ask(host.ip, self.sentinel_port, "INFO sentinel") for host in self.hosts]
        for host in self.hosts:
            is_named = all(f"status=ok,address={host.ip}:{self.port},slaves=2,sentinels=3" in text for text in reports)
            if is_named and ask(host.ip, self.port, "INFO replication").count("state=online") == 2:
                return host
        return None
