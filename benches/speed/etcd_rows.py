"""The etcd API, `kv`, `store` and Kubernetes, beside etcd."""

import contextlib
import json
import secrets
import subprocess
from functools import partial

import cluster as local
import etcd_servers
import loads
import rounds
from sides import MEMORY, Group, Prepare, Row, Side, run

LEADER, FOLLOWER = 0, 1
# The number of puts in the operations `batch` and `churn` of the Go client.
BATCH_PUTS = 100
FILL_CLIENTS = 8
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
KUBERNETES_TOKEN = secrets.token_hex(16)


def start_synod(side: Side, *more: str) -> None:
    side.start_synod("etcd", *more)
    side.servers = lambda: [node["client"] for node in side.leader_first("kv")]


def start_with_long_history(side: Side) -> None:
    """By default, synod would compact before it has three million changes."""
    start_synod(side)
    run(*side.command("kv", "history", "--limit", "1G"))


def start_etcd(side: Side, has_tls: bool = False) -> None:
    programs, version = etcd_servers.find_etcd()
    etcd = etcd_servers.Etcd(programs, side.folder / "data", side.disks, side.make_certificate() if has_tls else None)
    side.stack.callback(etcd.stop)
    side.title, side.servers = f"etcd {version}", etcd.leader_first


def etcd(operation: str, at: int = LEADER, **flags: object) -> Prepare:
    return lambda side, clients: loads.go(side, "etcd", [side.servers()[at]], operation, clients, **flags)


def fill(side: Side, operation: str, keys: int, **flags: object) -> None:
    etcd(operation, LEADER, keys=keys, **flags)(side, FILL_CLIENTS)(0)


def read(operation: str, keys: int, at: int = LEADER, value_bytes: int = 256) -> Prepare:
    """Writes the keys first."""

    def prepare(side: Side, clients: int) -> rounds.Load:
        prefix = f"{keys}-of-{value_bytes}/"
        fill(side, "put", keys, prefix=prefix, value_bytes=value_bytes)
        return etcd(operation, at, keys=keys, prefix=prefix)(side, clients)

    return prepare


def etcdctl(side: Side, *words: str) -> list[str]:
    return ["etcdctl", "--endpoints", side.servers()[LEADER], *words]


def old_range(changes: int) -> Prepare:
    """The first row writes the ten keys. Each later revision of the group is a batch of other keys."""

    def prepare(side: Side, clients: int) -> rounds.Load:
        pods = partial(run, *etcdctl(side, "get", "--prefix", "pods/", "-w", "json"))
        if "kvs" not in json.loads(pods()):
            fill(side, "put", 10, prefix="pods/")
        revision = max(pod["mod_revision"] for pod in json.loads(pods())["kvs"])
        last_revision = revision + rounds.scaled(changes // BATCH_PUTS)
        while (missing := last_revision - json.loads(pods())["header"]["revision"]) > 0:
            # etcd can time out under this load on a busy machine. The row's timeout ends the attempts.
            with contextlib.suppress(local.Failure):
                fill(side, "churn", missing, prefix="other", value_bytes=8)
        return etcd("range", LEADER, keys=10, prefix="pods/", revision=revision)(side, clients)

    return prepare


def million_keys(side: Side, _: int) -> rounds.Load:
    batches = rounds.scaled(1_000_000 // BATCH_PUTS)
    return loads.memory(side, batches * BATCH_PUTS, lambda: fill(side, "batch", batches, value_bytes=100))


def store_get(side: Side, clients: int) -> rounds.Load:
    # Random puts reach nearly all of so few keys.
    loads.native("store", "--keys", 100)(side, 32)(0.2)
    return loads.native("store", "--keys", 100, "--read-percent", 100)(side, clients)


def synod_get(side: Side, clients: int) -> rounds.Load:
    run(*side.command("kv", "put", "word", "hello"))
    return loads.command("kv", "get", "word")(side, clients)


def etcdctl_get(side: Side, _: int) -> rounds.Load:
    run(*etcdctl(side, "put", "word", "hello"))
    return loads.repeat(partial(run, *etcdctl(side, "get", "word")))


def start_kubernetes(side: Side) -> None:
    """An API server without its watch cache, so that reads reach the store. Its processor time counts with the store's."""
    (start_synod if side.program else start_etcd)(side)
    tls = side.make_certificate()
    [port], tokens = local.free_ports(1), side.folder / "tokens"
    tokens.write_text(f"{KUBERNETES_TOKEN},admin,admin,system:masters\n")
    flags = {
        "etcd-servers": f"http://{side.servers()[LEADER]}", "watch-cache": "false", "endpoint-reconciler-type": "none",
        "bind-address": "127.0.0.1", "advertise-address": "127.0.0.1", "secure-port": port, "token-auth-file": tokens,
        "tls-cert-file": tls.cert, "tls-private-key-file": tls.key, "service-cluster-ip-range": "10.96.0.0/24",
        "service-account-key-file": tls.cert, "service-account-signing-key-file": tls.key, "service-account-issuer": "bench",
    }  # fmt: skip
    log = side.folder / "kube-apiserver.log"
    with log.open("wb") as errors:
        server = subprocess.Popen(["kube-apiserver", *(f"--{flag}={value}" for flag, value in flags.items())], stderr=errors)
    side.stack.callback(server.kill)
    side.servers = lambda: [f"127.0.0.1:{port}"]

    def is_ready() -> bool:
        if server.poll() is not None:
            raise local.Failure(f"kube-apiserver has exited: {log.read_text()[-500:]}")
        with contextlib.suppress(local.Failure):
            return all(kubernetes(f"GET {path}", keys=1)(side, 1)(0) for path in ("/readyz", "/api/v1/namespaces/default"))
        return False

    local.until("kube-apiserver is ready", is_ready)
    kubernetes(f"POST {CONFIG_MAPS}", keys=100, body=config_map("name"))(side, FILL_CLIENTS)(0)


def config_map(field: str) -> str:
    return json.dumps({"metadata": {field: "{key}"}, "data": {"setting": "x" * 256}})


def kubernetes(request: str, **flags: object) -> Prepare:
    return lambda side, clients: loads.go(side, "http", side.servers(), request, clients, token=KUBERNETES_TOKEN, **flags)


PUT, GET = etcd("put", keys=50_000), read("get", 100)

ROWS = [
    *(Row("etcd put", clients, PUT, is_headline=True) for clients in (1, 32)),
    *(Row("`store` put", clients, loads.native("store", "--keys", 50_000), PUT, is_headline=True) for clients in (1, 32)),
    *(Row("etcd get", clients, GET, is_headline=True) for clients in (1, 32)),
    *(Row("`store` get", clients, store_get, GET, is_headline=True) for clients in (1, 32)),
    Row("etcd keep-alive", 1, etcd("keep-alive"), is_headline=True),
    Row("etcd keep-alive", 10, etcd("keep-alive"), is_headline=True),
    Row("etcd get at a follower", 1, read("get", 100, FOLLOWER)),
    Row("etcd get of 100 KB", 1, read("get", 10, value_bytes=100_000)),
    Row("etcd range of 500 keys", 1, read("range", 500)),
    Row("etcd transaction that creates or deletes, at a follower", 32, etcd("toggle", FOLLOWER, prefix="toggled/")),
    Row("etcd lease, granted and revoked", 1, etcd("lease")),
    Row("etcd lock and unlock of one name", 4, etcd("lock", keys=1, prefix="lock")),
    Row("etcd put, until 100 watchers have it", 1, etcd("watch", prefix="watched")),
    Row("SDK: `kv` put", 32, loads.native("kv", "--keys", 50_000, "--keep"), PUT),
    Row("SDK: `kv` get", 1, loads.native("kv", "--keys", 10, "--read-share", 1), GET),
    Row("command `kv get`, beside etcdctl", 1, synod_get, etcdctl_get),
    Row("etcd put of 100 KB", 1, etcd("put", keys=100, prefix="large/", value_bytes=100_000), settle_s=0.3),
]
# The million keys count among the three million changes, which saves the time to write as many more.
LARGE_ROWS = [
    Row("etcd range of 10 keys, 300,000 changes ago", 1, old_range(300_000)),
    Row("etcd memory for each of a million keys of 100 bytes", FILL_CLIENTS, million_keys, unit=MEMORY),
    Row("etcd range of 10 keys, 3 million changes ago", 1, old_range(3_000_000)),
]
TLS_ROWS = [Row("etcd put with TLS", 32, PUT), Row("etcd get with TLS", 1, GET)]
KUBERNETES_ROWS = [
    Row("kube-apiserver: list of 100 objects", 1, kubernetes(f"GET {CONFIG_MAPS}")),
    Row("kube-apiserver: create", 8, kubernetes(f"POST {CONFIG_MAPS}", body=config_map("generateName"))),
]

GROUPS = [
    Group(lambda side: start_synod(side, "store"), start_etcd, ROWS, takes_disks=True),
    Group(lambda side: start_synod(side, "--secure"), partial(start_etcd, has_tls=True), TLS_ROWS),
    Group(start_kubernetes, start_kubernetes, KUBERNETES_ROWS),
    Group(start_with_long_history, start_etcd, LARGE_ROWS),
]
