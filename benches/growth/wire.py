"""Small clients for the loads that `synod bench` does not have: exact numbers of items, watches and sessions."""

import base64
import itertools
import json
import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import Any

from costs import TIMEOUT_S


def batches(items: Iterable[Any], size: int) -> Iterator[list[Any]]:
    rest = iter(items)
    while batch := list(itertools.islice(rest, size)):
        yield batch


def encoded(text: str) -> str:
    """A key as etcd's JSON gateway takes it."""
    return base64.b64encode(text.encode()).decode()


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.address = address
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def line(self) -> bytes:
        if not (line := self.input.readline()):
            raise SystemExit(f"{self.address} has closed the connection")
        return line


class Http(Connection):
    """Python's own client takes more processor time for a request than three nodes do."""

    def post(self, path: str, *objects: object) -> None:
        body = "".join(map(json.dumps, objects))
        head = f"POST {path} HTTP/1.1\r\nHost: {self.address}\r\nContent-Type: application/json\r\n"
        self.socket.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())

    def response(self) -> bytes:
        """The body of a successful response. That of a stream is empty, and follows in `expect`."""
        status, length = self.line(), 0
        while (header := self.line().lower()) != b"\r\n":
            if header.startswith(b"content-length:"):
                length = int(header.split(b":")[1])
        body = self.input.read(length)
        if not status.startswith(b"HTTP/1.1 2"):
            raise SystemExit(f"{self.address} has answered {status!r} {body!r}")
        return body

    def expect(self, word: bytes, count: int) -> None:
        """Reads the responses of a watch stream until `count` of them had this word."""
        while count > 0:
            chunk = self.input.read(int(self.line(), 16) + 2)
            if b"canceled" in chunk or b"error" in chunk:
                raise SystemExit(f"{self.address} has answered {chunk!r}")
            count -= chunk.count(word)


def post_all(address: str, path: str, bodies: Iterable[object], in_flight: int = 100) -> list[bytes]:
    """Sends the requests in rounds, so that the number of syncs is in proportion to their number."""
    responses = []
    with ExitStack() as stack:
        connections = [Http(address) for _ in range(in_flight)]
        for connection in connections:
            stack.callback(connection.close)
        for batch in batches(bodies, in_flight):
            for connection, body in zip(connections, batch, strict=False):
                connection.post(path, body)
            responses += [connection.response() for connection in connections[: len(batch)]]
    return responses


class Redis(Connection):
    def run(self, commands: Iterable[str], pipeline: int) -> None:
        """Runs inline commands. Each must answer with a status, a number or a string without line ends."""
        for batch in batches(commands, pipeline):
            self.socket.sendall("\r\n".join([*batch, ""]).encode())
            for command in batch:
                answer = self.line()
                if answer.startswith((b"-", b"$-")):
                    raise SystemExit(f"{command}: {answer!r}")
                if answer.startswith(b"$"):
                    self.line()


def jute(text: str) -> bytes:
    return struct.pack(">i", len(text)) + text.encode()


class ZooKeeper(Connection):
    """A session with the longest timeout that a server grants by default."""

    CREATE, EXISTS = 1, 3

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.send(struct.pack(">iqiqi16s", 0, 0, 40_000, 0, 16, b""))

    def send(self, *frames: bytes) -> None:
        self.socket.sendall(b"".join(struct.pack(">i", len(frame)) + frame for frame in frames))

    def frame(self) -> bytes:
        return self.input.read(struct.unpack(">i", self.input.read(4))[0])

    def check(self, answers: int) -> None:
        for _ in range(answers):
            if error := struct.unpack_from(">iqi", self.frame())[2]:
                raise SystemExit(f"{self.address} has answered with ZooKeeper's error {error}")

    def create_and_watch(self, paths: list[str]) -> None:
        """Sends two requests for each path, which becomes an ephemeral node."""
        open_acl = struct.pack(">ii", 1, 31) + jute("world") + jute("anyone")
        creations = [struct.pack(">ii", 1, self.CREATE) + jute(path) + jute("") + open_acl + struct.pack(">i", 1) for path in paths]
        self.send(*creations, *(struct.pack(">ii", 1, self.EXISTS) + jute(path) + b"\1" for path in paths))
