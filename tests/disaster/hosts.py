"""The machines of the drills: five hosts for nodes and one for the operator, at the manual's addresses."""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from cluster import ROOT
from lan import Lan

# A host is named by the last byte of its address. The operator is in the firewall's set of clients.
NODES = (1, 2, 3, 4, 5)
OPERATOR = 129
ALL = (*NODES, OPERATOR)
TIMEOUT_S = 240


def address(host: int) -> str:
    return f"10.77.0.{host}"


def manual(page: str, after: str) -> str:
    """The first block of code that follows the text `after`."""
    text = (ROOT / "docs/operate" / page).read_text()
    return text[text.index(after) :].split("```")[1].split("\n", 1)[1]


def until(what: str, is_true: Callable[[], object], timeout_s: float = TIMEOUT_S) -> None:
    deadline = time.monotonic() + timeout_s
    while not is_true():
        if time.monotonic() > deadline:
            sys.exit(f"FAILED: timed out waiting until {what}")
        time.sleep(2)


class Hosts(Lan):
    """Runs shell commands on the hosts, and records them in the file `commands`."""

    def __init__(self, folder: pathlib.Path, program: str, uses_tokens: bool = False) -> None:
        self.folder = folder
        # Whether `synod init` sets the cluster up, so that commands need no variables.
        self.uses_tokens = uses_tokens
        # The hosts that the operator names in SYNOD_CLUSTER.
        self.members: tuple[int, ...] = NODES

        # The nodes' user may be unable to read the repository.
        folder.chmod(0o755)
        shutil.copytree(pathlib.Path(__file__).parent / "bin", folder / "bin")
        shutil.copy(program, folder / "bin/synod")
        for host in ALL:
            self.install_system(host)
        super().__init__(len(ALL))

    @staticmethod
    def address(place: int) -> str:
        return address(ALL[place])

    @staticmethod
    def namespace(host: int) -> str:
        return f"synod-{os.getpid()}-{ALL.index(host)}"

    def home(self, host: int) -> pathlib.Path:
        return self.folder / address(host)

    def pin_neighbours(self, host: int) -> None:
        """Makes the host's connections to a dead node wait for their timeout, as behind a router. On one link, ARP would fail them in 3 s."""
        for node in NODES:
            self.run(f"ip neigh replace {address(node)} lladdr {self.hardware_address(ALL.index(node))} dev eth0", host)

    def install_system(self, host: int) -> None:
        home = self.home(host)
        (home / "etc/synod").mkdir(parents=True)
        (home / "var/lib").mkdir(parents=True)
        if self.uses_tokens:
            (home / "run/systemd/system").mkdir(parents=True, exist_ok=True)
        (home / "namespace").write_text(self.namespace(host))
        (home / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\nsynod:x:10001:10001::/:/bin/sh\n")
        (home / "etc/group").write_text("root:x:0:\nsynod:x:10001:\n")
        (home / "etc/protocols").write_text("icmp 1\ntcp 6\nipv6-icmp 58\n")

    def attempt(self, script: str, host: int = OPERATOR) -> subprocess.CompletedProcess[str]:
        cluster = ",".join(f"{address(member)}:7101" for member in self.members)
        login = f"export SYNOD_CLUSTER={cluster} SYNOD_CA=certs/ca.pem SYNOD_CERT=certs/root.pem\n"
        command = [str(self.folder / "bin/ssh"), address(host), login + script if host == OPERATOR and not self.uses_tokens else script]
        variables = {"DRILL": str(self.folder), "PATH": f"{self.folder}/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        ran = subprocess.run(command, env=variables, input="", capture_output=True, text=True, timeout=600, check=False)
        with open(self.folder / "commands", "a") as log:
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

    def wait_for(self, script: str) -> None:
        until(f"`{script}` succeeds", lambda: self.attempt(script).returncode == 0)

    def processes(self, host: int) -> list[int]:
        return [int(pid) for pid in subprocess.check_output(["ip", "netns", "pids", self.namespace(host)]).split()]

    def save_logs(self, logs: pathlib.Path) -> None:
        shutil.copy(self.folder / "commands", logs)
        for journal in self.folder.glob("*/journal"):
            shutil.copy(journal, logs / f"{journal.parent.name}.log")

    def cut_power(self, *hosts: int) -> None:
        """Unplugs the hosts, so that peers get no resets, and kills their processes. Unsynced writes survive."""
        for host in hosts:
            self.run("ip link set eth0 down", host)
        for host in hosts:
            while pids := self.processes(host):
                for pid in pids:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)

    def destroy(self, *hosts: int) -> None:
        """Cuts the hosts' power, and erases their data, settings and keys."""
        self.cut_power(*hosts)
        for host in hosts:
            for name in ("etc", "var"):
                shutil.rmtree(self.home(host) / name)
            self.install_system(host)
