"""Machines that run the unit of a guest, as network and process namespaces on one switch."""

import json
import os
import secrets
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
UNIT = ROOT / "deploy/systemd/synod-vm@.service"
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
NAME = "counter"
ADDRESS = "10.77.0.50"
PORT = 7400
TIMEOUT_S = 90


def require(condition: object, what: str) -> None:
    if not condition:
        raise SystemExit(f"failed: {what}")


def until(what: str, condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        require(time.monotonic() < deadline, what)
        time.sleep(0.2)
    return result


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


class Machine:
    """A machine whose /etc and /var are in a folder."""

    def __init__(self, number: int, program: list[str], arguments: str) -> None:
        self.number, self.program, self.address = number, program, f"10.77.0.{number}"
        self.root = Path(f"machine{number}").resolve()
        self.power: subprocess.Popen[bytes] | None = None
        text = UNIT.read_text().replace("%i", NAME)
        text = text.replace("=/etc/", f"={self.root}/etc/").replace("=/var/", f"={self.root}/var/")
        self.unit = dict(line.split("=", 1) for line in text.splitlines() if "=" in line and line[0] != "#")
        settings = Path(self.unit["EnvironmentFile"])
        settings.parent.mkdir(parents=True)
        settings.write_text(f"ARGUMENTS={shlex.quote(arguments)}\n")
        self.variables = dict(word.split("=") for word in self.unit["Environment"].split())

    def service(self) -> str:
        """A shell script that does what systemd does for the unit."""
        unit = self.unit
        require((unit["Restart"], unit["StartLimitIntervalSec"]) == ("on-failure", "0"), "the restart rule is known")
        start = unit["ExecStart"].replace("/usr/local/bin/synod vm", shlex.join(self.program))
        kept = "".join(f",+{name[4:].lower()}" for name in unit["CapabilityBoundingSet"].split())
        return f""". {unit["EnvironmentFile"]}
            while :; do
                until setpriv --no-new-privs --bounding-set=-all{kept} {start}; do
                    echo $? >>{self.root}/failures; sleep {unit["RestartSec"]}
                done
                touch {self.root}/inactive
                while [ -e {self.root}/inactive ]; do sleep 0.1; done
            done"""

    def is_inactive(self) -> bool:
        """Whether the unit has exited with 0."""
        return (self.root / "inactive").exists()

    def start_unit(self) -> None:
        (self.root / "inactive").unlink()

    def take_failures(self) -> list[int]:
        """The other exit codes of the unit since the last call."""
        path = self.root / "failures"
        codes = [int(code) for code in path.read_text().split()] if path.exists() else []
        path.unlink(missing_ok=True)
        return codes

    def boot(self, is_network_late: bool) -> None:
        """Starts the unit. A late network makes its first start fail."""
        with open(f"machine{self.number}.log", "ab") as log:
            script = f"ip link set lo up; echo; read -r _; {self.service()}"
            self.power = subprocess.Popen(
                [*UNSHARE, "sh", "-c", script],
                env={"PATH": os.environ["PATH"]} | self.variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        assert self.power.stdin and self.power.stdout
        self.power.stdout.readline()
        if is_network_late:
            self.power.stdin.close()
            time.sleep(0.3)
        shell(f"""ip link add port{self.number} master switch up type veth \\
                peer name eth0 address 02:00:00:00:00:0{self.number} netns {self.power.pid}
            nsenter -t {self.power.pid} -n sh -ec 'ip address add 10.77.0.{self.number}/24 dev eth0; ip link set eth0 up'""")
        self.power.stdin.close()

    def cut_power(self) -> None:
        """Removes the link first, so that no process can say goodbye."""
        if self.power:
            shell(f"ip link delete port{self.number}")
            children = Path(f"/proc/{self.power.pid}/task/{self.power.pid}/children")
            # The namespace's first process ends after all others, and `unshare` waits for it.
            for pid in children.read_text().split():
                os.kill(int(pid), 9)
            self.power.wait()
            self.power = None

    def vm(self, *words: str) -> subprocess.CompletedProcess[str]:
        assert self.power
        command = ["nsenter", "-t", str(self.power.pid), "-n", *self.program, *words]
        return subprocess.run(command, env=os.environ | self.variables, capture_output=True, text=True, check=False)

    def status(self) -> Any:
        return json.loads(self.vm("ps", "--json").stdout or "{}")

    def has_spare(self) -> bool:
        """Whether the guest is protected, and all three machines take part."""
        status = self.status()
        return bool(status.get("state") == "protected" and status["spares"])


def build_switch() -> str:
    """Makes the switch, at 10.77.0.200, and a key. Returns the flags of a guest on three machines."""
    shell("""ip link set lo up; ip link add switch address 02:00:00:00:00:fe up type bridge
        ip address add 10.77.0.200/24 dev switch""")
    key = Path("key").resolve()
    key.touch(0o600)
    key.write_text(secrets.token_hex(16))
    return f"--hosts 10.77.0.1:7500,10.77.0.2:7500,10.77.0.3:7500 --key-file {key}"


def vm_command(program: str) -> list[str]:
    """The stand-alone program has no subcommand `vm`."""
    return [program] if program.endswith("synod-vm") else [program, "vm"]


def in_namespace(run: Callable[[], None]) -> None:
    """Runs this script again in new namespaces and a temporary folder, where it calls `run`."""
    if folder := os.environ.get("VM_BOOT_FOLDER"):
        os.chdir(folder)
        try:
            run()
        except BaseException:
            for log in sorted([*Path().glob("*.log"), *Path().glob("machine*/var/lib/*/synod/vm/*/output")]):
                print(f"== {log}", *log.read_text().splitlines()[-20:], sep="\n")
            raise
        return

    has_tools = all(map(shutil.which, ["unshare", "nsenter", "setpriv", "ip"])) and Path("/dev/net/tun").exists()
    probe = [*UNSHARE, "setpriv", "--bounding-set=-all", "ip", "-V"]
    if not has_tools or subprocess.run(probe, capture_output=True, check=False).returncode:
        print("skipped: needs root, /dev/net/tun, ip, and unshare, nsenter and setpriv of util-linux")
        sys.exit(77)
    # All processes end with the namespace, before the folder is removed.
    with tempfile.TemporaryDirectory() as folder:
        environment = os.environ | {"VM_BOOT_FOLDER": folder, "PYTHONUNBUFFERED": "1"}
        sys.exit(subprocess.call([*UNSHARE, sys.executable, *sys.argv], env=environment))
