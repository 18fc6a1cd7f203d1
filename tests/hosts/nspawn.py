"""Debian systems with a real systemd, each in a container of systemd-nspawn.

The script that uses them runs in namespaces of its own, without the rights to set the clock, load modules or reboot.
It sees only its own cgroup and network, and all containers end with it.
"""

import contextlib
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path

from cluster import ROOT, skip, synod, target

# redis-py needs async-timeout on this version of Python.
PACKAGES = "systemd-sysv,dbus,iproute2,netbase,procps,nftables,openssh-server,curl,python3,python3-async-timeout,haproxy"
TOOLS = ("mmdebstrap", "systemd-nspawn", "ip", "nsenter", "setpriv", "unshare")
FOLDER_VARIABLE = "SYNOD_TEST_HOSTS_FOLDER"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
TIMEOUT_S = 240


def until(what: str, is_true: Callable[[], object], timeout_s: float = TIMEOUT_S) -> None:
    deadline = time.monotonic() + timeout_s
    while not is_true():
        if time.monotonic() > deadline:
            sys.exit(f"FAILED: timed out waiting until {what}")
        time.sleep(1)


def debian() -> Path:
    """A minimal system, which is downloaded once for each list of packages."""
    root: Path = target() / "hosts" / f"debian-{hashlib.sha256(PACKAGES.encode()).hexdigest()[:8]}"
    if not root.exists():
        unfinished = root.with_suffix(".new")
        shutil.rmtree(unfinished, ignore_errors=True)
        root.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["mmdebstrap", "--quiet", "--variant=minbase", f"--include={PACKAGES}", "bookworm", unfinished], check=True)
        unfinished.rename(root)
    return root


def package() -> str:
    """The Debian package that SYNOD_DEB names, or else a new one."""
    build = ["cargo", "xtask", "deb"]
    return os.environ.get("SYNOD_DEB") or subprocess.check_output([*build, os.path.abspath(synod())], cwd=ROOT, text=True).splitlines()[-1]


def isolate() -> Path:
    """Repeats this script in its own namespaces. Returns only there, with a temporary folder that has `shared/synod.deb`."""
    os.umask(0o022)
    if folder := os.environ.get(FOLDER_VARIABLE):
        # The containers use cgroups of version 2, even if this machine also has version 1.
        subprocess.run(["mount", "-t", "cgroup2", "none", "/sys/fs/cgroup"], check=True)
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)
        return Path(folder)

    mounts = [row.split() for row in Path("/proc/self/mounts").read_text().splitlines()]
    hierarchy = next((row[1] for row in mounts if row[2] == "cgroup2"), None)
    if os.geteuid() != 0 or not hierarchy or not all(map(shutil.which, TOOLS)):
        skip(f"needs root, cgroups of version 2, {', '.join(TOOLS)}")
    debian()

    own = Path("/proc/self/cgroup").read_text().split("0::")[-1].strip()
    cgroup = Path(f"{hierarchy}{own}/synod-hosts-{os.getpid()}")
    command = ["setpriv", "--bounding-set=-sys_time,-sys_module,-sys_boot,-sys_rawio", "unshare", "--kill-child"]
    command += ["--pid", "--mount-proc", "--net", "--uts", "--ipc", "--cgroup", sys.executable, *sys.argv]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="synod-hosts-") as folder:
        Path(folder, "shared").mkdir()
        shutil.copy(package(), Path(folder, "shared/synod.deb"))
        cgroup.mkdir()
        try:
            sys.exit(subprocess.call(in_cgroup(cgroup, command), env=os.environ | {FOLDER_VARIABLE: folder}))
        finally:
            remove_cgroup(cgroup)


def in_cgroup(cgroup: Path, command: list[str]) -> list[str]:
    return ["sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(cgroup), *command]


def remove_cgroup(cgroup: Path) -> None:
    """Kills all processes in a cgroup, and removes it with its descendants."""
    (cgroup / "cgroup.kill").write_text("1")
    until(f"{cgroup} is empty", lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
    for folder, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(folder)


class System:
    """One machine. `root` is its disk, in which the machine's own mounts are not visible."""

    def __init__(self, root: Path, namespace: str, binds: list[str]) -> None:
        """The machine uses the network `namespace`. `binds` are flags of systemd-nspawn that give it further files."""
        self.root, self.name = root, root.name
        self.flags = [f"--network-namespace-path=/run/netns/{namespace}", "--bind=/dev/fuse", *binds]
        self.layers = root.with_name(f"{self.name}.layers")
        self.cgroup = Path("/sys/fs/cgroup") / self.name
        self.container: subprocess.Popen[bytes] | None = None

    def format_disk(self) -> None:
        """Gives a machine that is off a new system."""
        if self.root.exists():
            subprocess.run(["umount", self.root], check=True)
            shutil.rmtree(self.layers)
        for folder in (self.root, self.layers / "upper", self.layers / "work"):
            folder.mkdir(parents=True, exist_ok=True)
        layers = f"lowerdir={debian()},upperdir={self.layers}/upper,workdir={self.layers}/work"
        subprocess.run(["mount", "-t", "overlay", "-o", layers, "none", self.root], check=True)
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        self.write("/etc/hostname", f"{self.name}\n")

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def boot(self) -> None:
        """Returns once users may log in."""
        command = ["systemd-nspawn", "--boot", f"--directory={self.root}", f"--machine={self.name}"]
        # The machine that runs this script needs no systemd, and its own must not learn of the container.
        command += ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--timezone=off"]
        # Timers would start apt's daily work.
        command += [*self.flags, "--", "systemd.mask=timers.target"]
        self.cgroup.mkdir()
        with open(self.layers / "console", "ab") as console:
            self.container = subprocess.Popen(in_cgroup(self.cgroup, command), stdin=subprocess.DEVNULL, stdout=console, stderr=console)

        def allows_logins() -> bool:
            if self.has_ended():
                sys.exit(f"FAILED: {self.name} does not boot:\n{(self.layers / 'console').read_text()}")
            # Before systemd runs, its cgroup does not exist.
            with contextlib.suppress(FileNotFoundError, IndexError):
                return subprocess.call(self.enter("systemctl -q is-active systemd-user-sessions 2>/dev/null")) == 0
            return False

        until(f"{self.name} allows logins", allows_logins)

    def has_ended(self) -> bool:
        return self.container is None or self.container.poll() is not None

    def enter(self, script: str) -> list[str]:
        """The command that runs a script as root on this machine."""
        systemd = (self.cgroup / "payload/init.scope/cgroup.procs").read_text().split()[0]
        shell = ["env", "-i", "-C", "/root", f"PATH={PATH}", "HOME=/root", "bash", "-euo", "pipefail", "-c", script]
        return ["nsenter", "--target", systemd, "--all", *shell]

    def cut_power(self) -> None:
        """Kills all processes. Unsynced writes survive."""
        if self.container:
            remove_cgroup(self.cgroup)
            self.container.wait()
            self.container = None

    def shut_down(self, verb: str = "poweroff") -> None:
        """Runs `systemctl VERB`, and waits until the machine is off. After `reboot` too, it stays off until `boot`."""
        subprocess.call(self.enter(f"systemctl {verb}"))
        until(f"{self.name} has shut down", self.has_ended)
        self.cut_power()

    def journal(self, *flags: str) -> str:
        """The log of all boots. The machine may be off."""
        command = ["journalctl", "--quiet", f"--directory={self.root}/var/log/journal", *flags]
        return subprocess.run(command, capture_output=True, text=True, errors="replace", check=False).stdout
