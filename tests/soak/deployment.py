"""Three secure nodes with every service, and the faults that the soak injects into them."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import Failure, Nodes, cluster_file, member

NODES = (1, 2, 3)
# A restart hides a leak, so this node is paused and cut off, but never killed.
SURVIVOR = 1
HOST = "127.0.0.1"
# A node's port is one of these plus its id.
PORTS = {
    "client": 7100,
    "peer": 7200,
    "http": 7300,
    "cache-cluster": 7400,
    "cache": 7500,
    "jobs": 7600,
    "zookeeper": 7700,
    "redis": 7800,
    "sentinel": 7850,
    "s3": 7900,
}
ADDRESSES = ",".join(f"{HOST}:{PORTS['client'] + node}" for node in NODES)
SERVICES = ["kv", "auth", "etcd", "zookeeper", "redis", "cache", "queue", "store", "fs", "s3", "tasks", "jobs"]
# The nodes share an address, so the firewall tells their packets apart by the group of the process.
FIRST_GROUP_ID = 61_000
# The time in which the cluster must recover, on a machine that does other work too.
RECOVERY_SECONDS = 300
# A workload must succeed within this time before the first fault.
FIRST_SUCCESS_SECONDS = 30

# The tasks of a user with only a prefix run under the machine's account of the same name, so that account must exist.
USER = "nobody"
PASSWORD = "the-password-of-the-soak"

TLS = """
[tls]
ca = "{certs}/ca.pem"
cert = "{certs}/{name}.pem"
key = "{certs}/{name}.key"
"""

# The defaults let logs and the trash grow for days under this load. These limits are reached during the warm-up.
SETTINGS = """
[log]
heartbeat_ms = 200
{timeouts}
snapshot_every = 2000
snapshot_every_bytes = 1048576
keep_log_bytes = 1048576
max_cached_log_bytes = 1048576

[limits]
log_segment_bytes = 16777216
compare_interval_ms = 60000

[cache]
safe = true
failover_timeout_ms = 5000

[s3]
buckets = ["soak"]
"""
ELECTION_TIMEOUTS = "election_timeout_min_ms = 2000\nelection_timeout_max_ms = 4000"
ZAB_TIMEOUTS = "sync_limit_ms = 2000\ninit_limit_ms = 4000"
FS_SETTINGS = "trash_ms = 30000\n"


class Unavailable(Exception):
    """A request has failed, which a fault may cause. It may still take effect."""


def port(service: str, node: int) -> int:
    return PORTS[service] + node


def until(what: str, is_true: Callable[[], object], seconds: float = RECOVERY_SECONDS) -> None:
    """Waits for a condition. A request that fails counts as false."""
    deadline = time.monotonic() + seconds
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if is_true():
                return
        except Unavailable as error:
            last_error = f"; the last error was: {error}"
        time.sleep(1)
    raise Failure(f"waited {seconds} s in vain until {what}{last_error}")


class Deployment(Nodes):
    """The nodes whose files are in `folder`. Only one deployment runs at a time, because all have the same ports."""

    def __init__(self, program: str, folder: Path, certs: Path) -> None:
        super().__init__(program, folder, {"SYNOD_CLUSTER": ADDRESSES, "SYNOD_JOBS": str(folder / "jobs")})
        self.certs = certs

    def synod(self, *arguments: object, stdin: str = "", token: str | None = None) -> str:
        """Runs a command as root, or as the owner of a token. Returns its output."""
        login = {"SYNOD_TOKEN": token} if token else {"SYNOD_CERT": str(self.certs / "root.pem")}
        return self.run([self.program, *map(str, arguments)], stdin, {"SYNOD_CA": str(self.certs / "ca.pem"), **login})

    def run(self, command: list[str], stdin: str = "", variables: dict[str, str] | None = None) -> str:
        try:
            ran = subprocess.run(
                command,
                input=stdin,
                env=self.environment | (variables or {}),
                cwd=self.folder.parent,
                capture_output=True,
                text=True,
                timeout=RECOVERY_SECONDS / 2,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise Unavailable(str(error)) from error
        if ran.returncode:
            raise Unavailable(f"`{' '.join(command[1:])}` exited with {ran.returncode}: {ran.stderr or ran.stdout}".strip())
        return ran.stdout

    def create(self, engine: str, backups: Path, backup_seconds: int) -> None:
        """Writes the certificates and the files of a new cluster."""
        self.folder.mkdir()
        self.run([self.program, "certs", "init"])
        self.run([self.program, "certs", "client", "root"])
        self.run([self.program, "certs", "client", USER])

        shared = cluster_file([member(node, HOST, port("client", node)) for node in NODES], os.urandom(8).hex(), engine)
        settings = SETTINGS.format(timeouts=ZAB_TIMEOUTS if engine == "zab" else ELECTION_TIMEOUTS)
        settings += f'\n[backup]\ndir = "{backups}"\nevery = "{backup_seconds}s"\nkeep = 3\n'
        for node in NODES:
            self.run([self.program, "certs", "node", f"node{node}", HOST])
            self.write(node, SERVICES, shared, TLS.format(certs=self.certs, name=f"node{node}") + settings)
            self.data(node).mkdir()
            (self.data(node) / "fs.toml").write_text(FS_SETTINGS)

    def restore(self, backups: Path) -> None:
        """Creates and starts a cluster from the newest backup, by the steps of the manual."""
        self.run([self.program, "restore", str(backups), "--dir", str(self.folder)])
        for node in NODES:
            with self.file(node).open("a") as file:
                file.write(TLS.format(certs=self.certs, name=f"node{node}"))
            self.start(node, group=FIRST_GROUP_ID + node)

        # The nodes become ready only with their rows and files.
        until("the cluster has a leader", lambda: bool(self.synod("status")))
        self.synod("restore", backups, "--into", ADDRESSES, "--timeout", "2m")
        self.wait_until_healthy()

    def start_all(self) -> None:
        for node in NODES:
            self.start(node, group=FIRST_GROUP_ID + node)
        self.wait_until_healthy()

    def check_nodes(self) -> None:
        self.check_running()
        self.check_logs()

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            self.check_nodes()
            self.synod("status", "--ready")
            # The cache keeps its writes only if a node ends while all replicas are in sync.
            self.synod("cache", "status", "--wait", "--timeout", "10s")
            return True

        until("all nodes are ready", is_healthy)

    @contextlib.contextmanager
    def killed(self, node: int, signal_number: signal.Signals) -> Iterator[None]:
        assert node != SURVIVOR
        self.check_nodes()
        codes = self.stop(node, signal_number=signal_number, timeout_s=RECOVERY_SECONDS)
        if signal_number != signal.SIGKILL and codes == [-signal.SIGKILL]:
            raise Failure(f"node {node} did not stop after {signal_number.name}")
        yield
        self.start(node, group=FIRST_GROUP_ID + node)

    @contextlib.contextmanager
    def paused(self, node: int) -> Iterator[None]:
        self.processes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.processes[node].send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self, node: int) -> Iterator[None]:
        """Drops the packets on connections between this node and the others. Clients still reach all nodes."""
        rules = ""
        for other in set(NODES) - {node}:
            for source, target in ((node, other), (other, node)):
                ports = ", ".join(str(port(service, target)) for service in PORTS)
                rules += f"meta skgid {FIRST_GROUP_ID + source} tcp dport {{ {ports} }} drop\n"
        table = f"table inet soak {{\nchain output {{\ntype filter hook output priority 0\n{rules}}}\n}}\n"
        subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", "delete", "table", "inet", "soak"], check=True)
