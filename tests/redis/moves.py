"""What the scripts `move-*` share: the servers, `synod redis import` and `export`, and a client of their own."""

import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from servers import Synod, ask, free_base_port

Word = bytes | str | int | float

# The variables that `. target/peers/env` sets.
PEERS = {
    "debian": "SYNOD_TEST_REDIS_DEBIAN",
    "redis-6": "SYNOD_TEST_REDIS_6",
    "redis-8": "SYNOD_TEST_REDIS_8",
    "valkey": "SYNOD_TEST_VALKEY_CLI",
}


def require(condition: object, what: str) -> None:
    if not condition:
        raise SystemExit(f"failed: {what}")


def installed(peer: str) -> str:
    require(PEERS[peer] in os.environ, f"{PEERS[peer]} is not set; run .ci/peers and `. target/peers/env`")
    return os.environ[PEERS[peer]]


def encode(*words: Word) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Redis:
    """A connection that returns replies as they are, without a library's conversions."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.url = f"redis://127.0.0.1:{port}"
        self.socket = socket.create_connection(("127.0.0.1", port), 120)
        self.replies = self.socket.makefile("rb")

    def __call__(self, *words: Word) -> Any:
        self.socket.sendall(encode(*words))
        return self.read()

    def read(self) -> Any:
        line = self.replies.readline()
        kind, rest = line[:1], line[1:-2]
        require(kind not in (b"", b"-"), f"port {self.port} answers {line!r}")
        if kind == b"$":
            return None if rest == b"-1" else self.replies.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return None if rest == b"-1" else [self.read() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest


@contextlib.contextmanager
def peer_server(peer: str) -> Iterator[Redis]:
    program = installed(peer).replace("valkey-cli", "valkey-server")
    port = free_base_port([0])
    command = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            while ask("127.0.0.1", port, "PING") != "+PONG":
                require(process.poll() is None, f"{peer} has exited")
                time.sleep(0.05)
            yield Redis(port)
        finally:
            process.kill()


class Cluster:
    """Three nodes of the durable mode, with a connection to their leader."""

    def __init__(self, program: str, servers: Synod) -> None:
        self.program = program
        self.folder = servers.folder
        self.redis = Redis(servers.ports[servers.leader()])

    def command(self, direction: str, peer: Redis, *flags: str) -> list[str]:
        return [self.program, "redis", direction, peer.url, *flags, "--cluster", str(self.folder / "cluster.toml")]

    def move(self, direction: str, peer: Redis, *flags: str, code: int = 0) -> str:
        """Runs `import` or `export`, checks its exit code, and returns its output."""
        ran = subprocess.run(self.command(direction, peer, *flags), capture_output=True, text=True, check=False)
        require(ran.returncode == code, f"{direction} {flags} exits with {ran.returncode}:\n{ran.stdout}{ran.stderr}")
        return ran.stdout


@contextlib.contextmanager
def cluster(program: str) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="synod-move-") as folder:
        servers = Synod(os.path.abspath(program), Path(folder))
        try:
            servers.start_each(list(servers.ports))
            yield Cluster(os.path.abspath(program), servers)
        finally:
            servers.stop_all()
