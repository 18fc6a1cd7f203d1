"""Hosts on a private switch, at the manual's addresses. Each is a Debian with systemd, SSH and synod's package."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

from cluster import ROOT, target
from lan import Lan, ip
from nspawn import System, isolate, until

# A host is named by the last byte of its address. The operator is in the firewall's set of clients.
NODES = (1, 2, 3, 4, 5)
OPERATOR = 129
ALL = (*NODES, OPERATOR)
# All hosts have this key of SSH, and log in to each other with it.
SSH_KEY = "etc/ssh/ssh_host_ed25519_key"


def address(host: int) -> str:
    return f"10.77.0.{host}"


def manual(page: str, after: str) -> str:
    """The first block of code that follows the text `after`. The path of `page` starts at docs/operate."""
    text = (ROOT / "docs/operate" / page).read_text()
    return text[text.index(after) :].split("```")[1].split("\n", 1)[1]


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"FAILED: {what}: expected {expected}, but found {found}")


def step(title: str) -> None:
    print(time.strftime("%T"), title, flush=True)


class Hosts(Lan):
    """Runs shell commands on the hosts, and records them in the file `commands`. All hosts have the folder /shared."""

    def __init__(self, folder: pathlib.Path, logs: pathlib.Path, binds: Sequence[str]) -> None:
        super().__init__(len(ALL))
        self.logs = logs
        # The hosts that the operator names in SYNOD_CLUSTER. After `synod connect`, commands need no variables.
        self.members: tuple[int, ...] = ()
        flags = [f"--bind={folder}/shared:/shared", *(f"--bind-ro={bind}" for bind in binds)]
        self.systems = {host: System(folder / f"host-{host}", self.namespace(host), flags) for host in ALL}

    @staticmethod
    def address(place: int) -> str:
        return address(ALL[place])

    @staticmethod
    def namespace(host: int) -> str:
        return f"synod-{os.getpid()}-{ALL.index(host)}"

    def home(self, host: int) -> pathlib.Path:
        """The folder in which the host's commands start."""
        return self.systems[host].root / "root"

    def pin_neighbours(self, host: int) -> None:
        """Makes the host's connections to a dead node wait for their timeout, as behind a router. On one link, ARP would fail them in 3 s."""
        for node in NODES:
            self.run(f"ip neigh replace {address(node)} lladdr {self.hardware_address(ALL.index(node))} dev eth0", host)

    def install(self, *hosts: int) -> None:
        """Boots the hosts from new disks, and installs the package."""
        for host in hosts:
            system = self.systems[host]
            system.format_disk()
            ssh = self.home(host) / ".ssh"
            ssh.mkdir(exist_ok=True)
            shutil.copy(system.root / f"{SSH_KEY}.pub", ssh / "authorized_keys")
            (ssh / "config").write_text(f"IdentityFile /{SSH_KEY}\nStrictHostKeyChecking accept-new\n")
            system.boot()
            self.run("dpkg --install /shared/synod.deb", host)

    def attempt(self, script: str, host: int = OPERATOR) -> subprocess.CompletedProcess[str]:
        cluster = ",".join(f"{address(member)}:7101" for member in self.members)
        login = f"export SYNOD_CLUSTER={cluster} SYNOD_CA=certs/ca.pem SYNOD_CERT=certs/root.pem\n"
        command = self.systems[host].enter(login + script if host == OPERATOR and self.members else script)
        ran = subprocess.run(command, input="", capture_output=True, text=True, timeout=600, check=False)
        with open(self.logs / "commands", "a") as log:
            log.write(f"{time.strftime('%T')} {address(host)}# {script}\n{ran.stdout}{ran.stderr}[{ran.returncode}]\n")
        return ran

    def run(self, script: str, host: int = OPERATOR) -> str:
        ran = self.attempt(script, host)
        if ran.returncode != 0:
            sys.exit(f"FAILED: exit code {ran.returncode} on {address(host)}:\n{script}\n{ran.stdout}{ran.stderr}")
        return ran.stdout.strip()

    def synod(self, words: str) -> str:
        """Runs one of the operator's commands, with a timeout that suits a busy machine."""
        command, _, rest = words.partition(" ")
        return self.run(f"synod {command} --timeout 2m {rest}")

    def objects(self, words: str) -> list[Any]:
        return [json.loads(line) for line in self.synod(f"{words} --json").splitlines()]

    def wait_for(self, script: str, host: int = OPERATOR) -> None:
        until(f"`{script}` succeeds on {address(host)}", lambda: self.attempt(script, host).returncode == 0)

    def processes(self, host: int) -> list[int]:
        return [int(pid) for pid in subprocess.check_output(["ip", "netns", "pids", self.namespace(host)]).split()]

    def cut_power(self, *hosts: int) -> None:
        """Unplugs the hosts, so that peers get no resets, and kills their processes."""
        for host in hosts:
            ip("-n", self.namespace(host), "link", "set", "eth0", "down")
        for host in hosts:
            self.systems[host].cut_power()

    def power_on(self, host: int) -> None:
        ip("-n", self.namespace(host), "link", "set", "eth0", "up")
        self.systems[host].boot()

    def destroy(self, *hosts: int) -> None:
        """Cuts the hosts' power, and replaces their disks. They stay unplugged."""
        self.cut_power(*hosts)
        self.install(*hosts)


def run_on_hosts(name: str, test: Callable[[Hosts], None], binds: Sequence[str] = ()) -> None:
    """Runs `test` with hosts that are off, and leaves their logs in target/`name`.

    Each of `binds` is SOURCE:PATH, and gives the hosts a read-only view of a file or folder of this machine.
    """
    folder = isolate()
    logs = target() / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    hosts = Hosts(folder, logs, binds)
    try:
        test(hosts)
        step("passed")
    finally:
        for host, system in hosts.systems.items():
            (logs / f"{address(host)}.log").write_text(system.journal("--output=short-precise"))
        for log in hosts.home(OPERATOR).glob("*.log"):
            shutil.copy(log, logs)
