"""Three hosts on a bridge, a client, and an observer of the floating address.

The calling process is the client, and its network namespace holds the bridge.
"""

import ctypes
import itertools
import os
import pathlib
import select
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from typing import TypeVar

SUBNET = "10.99.0"
FLOATING = f"{SUBNET}.250"
CLONE_NEWNET = 0x40000000
RTMGRP_IPV4_IFADDR = 0x10

T = TypeVar("T")


def sh(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def until(what: str, probe: Callable[[], T | None], limit_s: float = 90) -> T:
    """Polls until `probe` returns something true."""
    end = time.monotonic() + limit_s
    while time.monotonic() < end:
        if found := probe():
            return found
        time.sleep(0.1)
    raise TimeoutError(f"waited {limit_s} s in vain until {what}")


def kill(pids: list[int], number: int = signal.SIGKILL) -> None:
    for pid in pids:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            pass


class Host:
    """A network namespace with one interface on the bridge, and a small disk of its own."""

    def __init__(self, number: int, folder: pathlib.Path) -> None:
        self.number = number
        self.name = f"elect-host{number}"
        self.ip = f"{SUBNET}.{number}"
        self.folder = folder / self.name
        self.disk = self.folder / "disk"
        self.disk.mkdir(parents=True)
        sh(f"""
            mount -t tmpfs -o size=512m tmpfs {self.disk}
            ip netns add {self.name}
            ip link add port{number} type veth peer name eth0 netns {self.name}
            ip link set port{number} master lan up
            ip -n {self.name} link set lo up
            ip -n {self.name} link set eth0 up
            ip -n {self.name} addr add {self.ip}/24 dev eth0
        """)
        # The namespace's routes can be read through this process.
        self.anchor = self.start(["sleep", "infinity"])
        until("the namespace has its process", lambda: self.anchor.pid in self.pids("sleep", anchor=True))

    def start(self, words: list[str]) -> subprocess.Popen[bytes]:
        with open(self.folder / "log", "ab") as log:
            command = ["nsenter", f"--net=/run/netns/{self.name}", *words]
            return subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.folder)

    def pids(self, name: str | None = None, anchor: bool = False) -> list[int]:
        """The processes of this host, or those with this name, oldest first."""
        namespace = os.stat(f"/run/netns/{self.name}").st_ino
        found = []
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            try:
                is_here = (process / "ns/net").stat().st_ino == namespace
                if is_here and name in (None, (process / "comm").read_text().strip()):
                    found.append(int(process.name))
            except OSError:
                continue
        return sorted(pid for pid in found if anchor or pid != self.anchor.pid)

    def has_address(self) -> bool:
        return f"|-- {FLOATING}\n" in pathlib.Path(f"/proc/{self.anchor.pid}/net/fib_trie").read_text()

    def plug(self, is_plugged: bool) -> None:
        """Connects or disconnects the host beyond its own port, so that it keeps its carrier."""
        sh(f"ip link set port{self.number} {'master lan' if is_plugged else 'nomaster'}")

    def block(self, other: "Host", is_blocked: bool) -> None:
        """Drops what this host sends to another one. Both still reach the client."""
        # A blackhole route would not stop sockets that are bound to the interface, as keepalived's are.
        entry = f"{other.ip} dev eth0"
        change = f"replace {entry} lladdr 02:00:00:00:de:ad nud permanent" if is_blocked else f"del {entry}"
        sh(f"ip -n {self.name} neigh {change}")

    def renumber(self, ip: str) -> None:
        sh(f"ip -n {self.name} addr flush dev eth0; ip -n {self.name} addr add {ip}/24 dev eth0")
        self.ip = ip


def create(folder: pathlib.Path) -> list[Host]:
    sh(f"""
        mkdir -p /run/netns
        mount -t tmpfs tmpfs /run/netns
        ip link add lan address 02:00:00:00:00:fe type bridge
        ip addr add {SUBNET}.254/24 dev lan
        ip link set lan up
        ip link set lo up
    """)
    return [Host(number, folder) for number in (1, 2, 3)]


class Client(threading.Thread):
    """Fetches a page from the floating address every 10 ms, each time on a new connection."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.answers: list[float] = []

    def run(self) -> None:
        pending: dict[socket.socket, tuple[float, bool]] = {}
        while True:
            # Attempts overlap, so that one which hangs does not delay the next.
            attempt = socket.socket()
            attempt.setblocking(False)
            attempt.connect_ex((FLOATING, 80))
            pending[attempt] = (time.monotonic(), False)
            end = time.monotonic() + 0.01
            while (left := end - time.monotonic()) > 0:
                self.advance(pending, left)
            for old in [old for old, (begun, _) in pending.items() if begun < end - 0.5]:
                del pending[old]
                old.close()

    def advance(self, pending: dict[socket.socket, tuple[float, bool]], limit_s: float) -> None:
        asked = [attempt for attempt, (_, has_asked) in pending.items() if has_asked]
        readable, writable, _ = select.select(asked, pending.keys() - asked, [], limit_s)
        for attempt in readable + writable:
            try:
                if attempt in writable:
                    attempt.send(b"GET / HTTP/1.0\r\n\r\n")
                    pending[attempt] = (pending[attempt][0], True)
                    continue
                if attempt.recv(4096).startswith(b"HTTP/1.1 200"):
                    self.answers.append(time.monotonic())
            except OSError:
                pass
            del pending[attempt]
            attempt.close()

    def is_served(self) -> bool:
        return bool(self.answers) and time.monotonic() - self.answers[-1] < 0.1

    def longest_wait_s(self, since: float) -> float:
        times = [since, *(answer for answer in self.answers if answer > since), time.monotonic()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))


class AddressObserver(threading.Thread):
    """Looks for the address on two hosts whenever any host's addresses change, and every 20 ms."""

    def __init__(self, hosts: list[Host]) -> None:
        super().__init__(daemon=True)
        self.hosts = hosts
        self.sightings = 0

    def run(self) -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        notices = []
        for host in self.hosts:
            # Only this thread changes its namespace.
            with open(f"/run/netns/{host.name}", "rb") as namespace:
                if libc.setns(namespace.fileno(), CLONE_NEWNET) != 0:
                    raise OSError(ctypes.get_errno(), "setns")
            notices.append(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE))
            notices[-1].bind((0, RTMGRP_IPV4_IFADDR))
        while True:
            for notice in select.select(notices, [], [], 0.02)[0]:
                notice.recv(65536)
            holders = [host for host in self.hosts if host.has_address()]
            # The address may have moved between two reads, so the first holder is read again.
            if len(holders) > 1 and holders[0].has_address():
                self.sightings += 1
