"""Three nodes of etcd on this machine, and the tools that work on the etcd API of either system."""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import cluster as local

OLDEST_ETCD = (3, 5, 16)
# The key that h2load repeats.
REPEATED_KEY = "key-00000007"


def find_etcd(folder: Path | None) -> tuple[Path, str]:
    """The folder that has etcd and etcdctl, and their version."""
    etcd, etcdctl = (shutil.which(name, path=folder) for name in ("etcd", "etcdctl"))
    if not etcd or not etcdctl:
        local.skip("etcd or etcdctl is missing; name their folder with --etcd")
    version = subprocess.check_output([str(etcd), "--version"], text=True).split()[2]
    if tuple(map(int, re.findall(r"\d+", version)[:3])) < OLDEST_ETCD:
        local.skip(f"{etcd} is {version}; name the folder of 3.5.16 or newer with --etcd")
    return Path(str(etcd)).parent, version


def find_leader(programs: Path, endpoints: list[str]) -> str:
    """The endpoint of the leader of either system, once all nodes answer."""
    control = [str(programs / "etcdctl"), "--endpoints", ",".join(endpoints)]
    for _ in range(100):
        command = [*control, "endpoint", "status", "-w", "json"]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
        for node in json.loads(ran.stdout) if ran.returncode == 0 else []:
            if node["Status"].get("leader") == node["Status"]["header"]["member_id"]:
                return str(node["Endpoint"])
        time.sleep(0.3)
    raise SystemExit(f"no leader among {endpoints} within 30 s")


class Etcd:
    """Three nodes of etcd."""

    def __init__(self, programs: Path, folder: Path, snapshot_writes: int = 100_000, disks: Sequence[Path] = ()) -> None:
        self.programs = programs
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        ports = local.free_ports(6)
        self.clients = [f"http://127.0.0.1:{port}" for port in ports[:3]]
        peers = [f"http://127.0.0.1:{port}" for port in ports[3:]]
        members = ",".join(f"n{n}={peer}" for n, peer in enumerate(peers))
        self.processes = []
        for n in range(3):
            flags = {
                "name": f"n{n}",
                "data-dir": local.data_folder(folder / f"n{n}", disks, n),
                "listen-client-urls": self.clients[n],
                "advertise-client-urls": self.clients[n],
                "listen-peer-urls": peers[n],
                "initial-advertise-peer-urls": peers[n],
                "initial-cluster": members,
                "initial-cluster-state": "new",
                "snapshot-count": snapshot_writes,
                "log-level": "error",
            }
            command = [str(programs / "etcd"), *(f"--{key}={value}" for key, value in flags.items())]
            with open(folder / f"n{n}.log", "wb") as log:
                self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


def h2load(leader: str, operation: str, in_flight: int, connections: int, value: bytes, flags: list[str]) -> int:
    """Repeats a put of `value`, or a get that returns as many bytes. Returns the number of requests."""
    # Field 1 is the key, and field 2 of a put its value, with a length of two bytes.
    message = bytes([0x0A, len(REPEATED_KEY)]) + REPEATED_KEY.encode()
    if operation == "put":
        message += bytes([0x12, len(value) % 128 + 128, len(value) // 128]) + value
    connections = min(connections, in_flight)
    with tempfile.NamedTemporaryFile() as body:
        body.write(b"\0" + len(message).to_bytes(4, "big") + message)
        body.flush()
        command = [
            "h2load", *flags, f"--data={body.name}",
            f"--clients={connections}", f"--max-concurrent-streams={in_flight // connections}",
            "--header=content-type: application/grpc", "--header=te: trailers",
            f"{leader}/etcdserverpb.KV/{'Put' if operation == 'put' else 'Range'}",
        ]  # fmt: skip
        report = subprocess.check_output(command, text=True, timeout=3600)
    [(done, failed)] = re.findall(r"(\d+) succeeded, (\d+) failed", report)
    [data_bytes] = re.findall(r"\((\d+)\) data", report)
    # A failed gRPC call has status 200 too, but no message.
    least_bytes = len(value) if operation == "get" else 10
    if int(failed) or int(data_bytes) < least_bytes * int(done):
        raise SystemExit(f"requests to {leader} failed:\n{report}")
    return int(done)
