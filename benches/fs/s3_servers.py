"""Starts MinIO, SeaweedFS and synod's S3 service, in a network of their own."""

import contextlib
import json
import os
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from local import running

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import cluster
import rounds

KEY, SECRET = "clients", "clients-secret"
CLIENT_ENVIRONMENT = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
MINIO_PORT, SEAWEEDFS_PORT, SYNOD_PORT = 9000, 8333, 7901
MINIO_CLUSTER_PORTS = [9001, 9002, 9003]
# In a container, the servers of a MinIO cluster need an address other than 127.0.0.1. `isolate` adds it to loopback.
MINIO_CLUSTER_HOST = "192.0.2.1"


def isolate(needs_synod: bool = True) -> None:
    """Restarts this script in a network namespace, where the usual ports are free and no client can reach Amazon."""
    if "S3_IS_UNSHARED" not in os.environ:
        os.environ["S3_IS_UNSHARED"] = "1"
        # A build may need the network.
        if needs_synod:
            os.environ["SYNOD"] = os.path.abspath(cluster.synod())
        user = ["--map-root-user"] if os.geteuid() else []
        os.execvp("unshare", ["unshare", "--net", *user, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["ip", "address", "replace", f"{MINIO_CLUSTER_HOST}/32", "dev", "lo"], check=True)


def wait_for(client: Path, ports: list[int], value_bytes: int) -> None:
    """Writes objects at each port with `rounds.go_client`, and reads them back. Servers that have just started may refuse them."""
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    flags = {"protocol": "s3", "endpoints": endpoints, "keys": len(ports), "value-bytes": value_bytes}
    for _ in range(60):
        with contextlib.suppress(subprocess.CalledProcessError):
            rounds.drive(client, flags | {"operation": "fill", "in-flight": len(ports)}, 0)
            rounds.drive(client, flags | {"operation": "get"}, 0.1)
            return
        time.sleep(1)
    raise SystemExit(f"the servers at the ports {ports} take no objects")


@contextlib.contextmanager
def minio_servers(folder: str, host: str, ports: list[int], drives: list[str], settings: dict[str, str]) -> Iterator[None]:
    settings = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off", **settings}
    with contextlib.ExitStack() as stack:
        for port in ports:
            flags = ["--quiet", "--address", f"{host}:{port}", "--certs-dir", f"{folder}/certs"]
            stack.enter_context(running("minio", "server", *flags, *drives, env=os.environ | settings, stderr=subprocess.DEVNULL))
        for _ in range(600):
            with contextlib.suppress(OSError):
                for port in ports:
                    urllib.request.urlopen(f"http://127.0.0.1:{port}/minio/health/cluster").close()
                break
            time.sleep(0.1)
        else:
            raise SystemExit("MinIO has not started within a minute")
        yield


def minio(folder: str) -> contextlib.AbstractContextManager[None]:
    return minio_servers(folder, "127.0.0.1", [MINIO_PORT], [f"{folder}/minio"], {})


def minio_cluster(folder: str, disks: Sequence[Path] = ()) -> contextlib.AbstractContextManager[None]:
    """Three servers with a drive each. An object has two parts of data and one of parity, the most that MinIO allows."""
    places = zip(MINIO_CLUSTER_PORTS, disks or [Path(folder)] * 3, strict=True)
    drives = [f"http://{MINIO_CLUSTER_HOST}:{port}{os.path.abspath(disk)}/minio{port}" for port, disk in places]
    # MinIO's setting for tests admits drives that share the system's disk. The servers listen on both addresses.
    return minio_servers(folder, "", MINIO_CLUSTER_PORTS, drives, {"MINIO_CI_CD": "on"})


@contextlib.contextmanager
def seaweedfs(folder: str, copies: int) -> Iterator[None]:
    """One process with the master, the filer, S3 and volumes, and a volume server for each further copy."""
    identity = {"name": "bench", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    Path(folder, "s3.json").write_text(json.dumps({"identities": [identity]}))
    master = f"-master.telemetry=false -master.defaultReplication=00{copies - 1} -master.volumeSizeLimitMB=1024"
    commands = [f"server -dir=. {master} -volume.max=100 -s3 -s3.port.iceberg=0 -s3.config=s3.json"]
    for number in range(1, copies):
        Path(folder, str(number)).mkdir()
        commands.append(f"volume -dir={number} -port={8080 + number} -max=100 -master=127.0.0.1:9333")
    quiet = subprocess.DEVNULL
    servers = [
        subprocess.Popen(["weed", *words.split(), "-ip=127.0.0.1"], cwd=folder, stdout=quiet, stderr=quiet)
        for words in commands
    ]
    try:
        time.sleep(5)
        yield
    finally:
        for server in servers:
            server.kill()
            server.wait()


@contextlib.contextmanager
def synod(folder: str, nodes: int, program: str | None = None, client_port: int | None = None) -> Iterator[None]:
    """By default the nodes' ports count up from SYNOD_PORT. A node that is killed restarts."""
    flags = f"s3 --nodes {nodes} --access-key {KEY} --secret-key {SECRET}".split()
    with cluster.Cluster(program or os.environ["SYNOD"], f"{folder}/data", restart=True, services=flags, port=client_port or 7101):
        yield
