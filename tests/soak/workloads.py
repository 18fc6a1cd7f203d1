"""Steady workloads whose live data is bounded, and the checks of their acknowledged writes."""

import abc
import contextlib
import hashlib
import os
import random
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path

import connections
from cluster import Failure
from connections import ERRORS, Client, Https, Login
from deployment import (
    FIRST_SUCCESS_SECONDS,
    HOST,
    NODES,
    RECOVERY_SECONDS,
    USER,
    Deployment,
    Unavailable,
    port,
    until,
)

KIB = 1024
ABSENT = "absent"
# A write of unknown outcome can wait in a paused node, and take effect after later ones. No fault lasts this long.
LATE_WRITE_SECONDS = 180
STEPS_PER_CONNECTION = 40
QUEUE_BACKLOG = 50


def digest(value: bytes | None) -> str:
    return ABSENT if value is None else hashlib.sha256(value).hexdigest()[:16]


def describe(error: Exception) -> str:
    # The `repr` of an error of redis-py omits the server's message.
    return f"{type(error).__name__}: {error}"


class Register:
    """The values that a read may return, for a key with one writer."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.acknowledged = ABSENT
        # The writes of unknown outcome, with the times at which they began.
        self.unknown: dict[str, float] = {}
        self.is_last_write_unknown = False

    def write(self, value: bytes | None, send: Callable[[], None]) -> None:
        now = time.monotonic()
        try:
            send()
        except ERRORS:
            self.unknown[digest(value)] = now
            self.is_last_write_unknown = True
            raise
        self.acknowledged = digest(value)
        self.unknown = {value: began for value, began in self.unknown.items() if now - began < LATE_WRITE_SECONDS}
        self.is_last_write_unknown = False

    def check(self, found: str) -> None:
        if found != self.acknowledged and found not in self.unknown:
            expected = f"the last acknowledged write is {self.acknowledged}, and those of unknown outcome are {[*self.unknown]}"
            raise Failure(f"{self.key} is {found}, but {expected}")


class Workload(abc.ABC):
    """Repeats a step in one thread."""

    def __init__(self, name: str, steps_per_second: float) -> None:
        self.name = name
        self.steps_per_second = steps_per_second
        self.rng = random.Random()
        self.done = 0
        self.failed = 0
        # The steps that show that the service works. A deletion of an absent key can succeed while every write fails.
        self.progress = 0
        self.last_error = ""
        self.violation: str | None = None

    @abc.abstractmethod
    def step(self) -> None:
        """Raises one of ERRORS if a request fails, and Failure if a response is wrong."""

    def try_requests(self) -> None:
        """Sends each kind of request once."""
        self.step()

    def start(self) -> None:
        """Fails soon if the workload cannot work. Under faults, a request that always fails would pass for bad luck."""
        self.retry("send each kind of request", self.try_requests, FIRST_SUCCESS_SECONDS)

    def disconnect(self) -> None:
        """Closes the connection, if there is one. The next step chooses a node again."""

    def settle(self) -> None:
        """Ends the uncertainty that failed writes have left, so that the contents stay as they are."""

    def contents(self) -> dict[str, str]:
        """Reads and checks all live data. Returns the part that a backup must have."""
        return {}

    def run(self, load: float, stop: threading.Event) -> None:
        interval = 1 / (self.steps_per_second * load)
        began = time.monotonic() - self.rng.random() * interval
        while not stop.wait(began + interval - time.monotonic()):
            began = time.monotonic()
            try:
                self.step()
                self.done += 1
            except ERRORS as error:
                self.failed += 1
                self.last_error = describe(error)
                self.disconnect()
            except Exception as error:  # noqa: BLE001 (a thread that ends in silence would hide the cause)
                traceback.print_exc()
                self.violation = f"{self.name}: {error}"
                break
        self.disconnect()

    def retry(self, what: str, action: Callable[[], object], seconds: float = RECOVERY_SECONDS) -> None:
        """Repeats an action on a cluster without faults until it succeeds."""

        def succeeds() -> bool:
            try:
                action()
            except ERRORS as error:
                raise Unavailable(describe(error)) from error
            except Failure as error:
                raise Failure(f"{self.name}: {error}") from error
            finally:
                self.disconnect()
            return True

        until(f"{self.name} can {what}", succeeds, seconds)


class Keys(Workload):
    """Reads a key, and then overwrites or deletes it. Every write is thus checked before the next one hides it."""

    def __init__(self, name: str, steps_per_second: float, connect: Callable[[int], Client], keys: int, sizes: Sequence[int]):
        super().__init__(name, steps_per_second)
        self.connect = connect
        self.sizes = sizes
        self.registers = [Register(f"key{number}") for number in range(keys)]
        self.next_number = keys
        self.connection: Client | None = None

    def client(self) -> Client:
        self.connection = self.connection or self.connect(self.rng.choice(NODES))
        return self.connection

    def disconnect(self) -> None:
        connection, self.connection = self.connection, None
        if connection:
            with contextlib.suppress(*ERRORS):
                connection.close()

    def overwrite(self, register: Register) -> None:
        value = self.rng.randbytes(self.rng.choice(self.sizes))
        register.write(value, lambda: self.client().put(register.key, value))
        self.progress += 1

    def try_requests(self) -> None:
        client = self.client()
        client.prepare()
        register = self.registers[0]
        # The first write creates the key, and the second replaces it.
        for _ in range(2):
            self.overwrite(register)
            register.check(digest(client.get(register.key)))
        register.write(None, lambda: client.delete(register.key))
        client.names()
        client.abandon_state("first")

    def step(self) -> None:
        client = self.client()
        index = self.rng.randrange(len(self.registers))
        register = self.registers[index]
        register.check(digest(client.get(register.key)))

        if register.acknowledged == ABSENT and not register.unknown:
            # A deleted name is never used again, which shows state that a node keeps for each name.
            register = self.registers[index] = Register(f"key{self.next_number}")
            self.next_number += 1
            self.overwrite(register)
        elif self.rng.random() < 0.2:
            register.write(None, lambda: client.delete(register.key))
        else:
            self.overwrite(register)

        if self.rng.randrange(STEPS_PER_CONNECTION) == 0:
            client.abandon_state(register.key)
            self.disconnect()

    def settle(self) -> None:
        for register in self.registers:
            if register.is_last_write_unknown:
                register.check(digest(self.client().get(register.key)))
                self.overwrite(register)
        # Under faults, a call that always fails would pass for bad luck.
        self.client().abandon_state("last")

    def contents(self) -> dict[str, str]:
        found = {register.key: digest(self.client().get(register.key)) for register in self.registers}
        for register in self.registers:
            register.check(found[register.key])
        live = {key: value for key, value in found.items() if value != ABSENT}
        if difference := set(self.client().names()) ^ set(live):
            raise Failure(f"the listing and the live keys differ in {sorted(difference)[:10]}")
        # The manual says that backups leave the cache out.
        return {} if self.name == "cache" else live


class Queue(Workload):
    """Keeps a backlog of tasks. No pushed task may be lost, and no finished one may be offered again."""

    def __init__(self, login: Login) -> None:
        super().__init__("queue", 4)
        self.login = login
        self.connection: Https | None = None
        self.next_number = 0
        self.waiting: set[str] = set()
        # The tasks whose push or completion has an unknown outcome.
        self.unknown: set[str] = set()

    def client(self) -> Https:
        self.connection = self.connection or Https(self.login, "http", self.rng.choice(NODES))
        return self.connection

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None

    def step(self) -> None:
        if len(self.waiting) < QUEUE_BACKLOG:
            self.push()
        else:
            self.finish_oldest()
        self.progress += 1

    def try_requests(self) -> None:
        self.push()
        self.finish_oldest()
        self.contents()

    def push(self) -> None:
        self.next_number += 1
        work = f"task{self.next_number}"
        self.unknown.add(work)
        if "Pushed" not in (answer := self.client().json("POST", "/queue/named/soak/push", {"work": work})):
            raise Failure(f"a push was answered with {answer}")
        self.unknown.remove(work)
        self.waiting.add(work)

    def finish_oldest(self) -> None:
        answer = self.client().json("POST", "/queue/named/soak/take", {"silence_ms": 20_000, "wait_ms": 0})
        if answer == "Empty":
            raise Failure(f"the queue is empty, but should have {len(self.waiting)} tasks")
        work = answer["Offered"]["work"]
        if work not in self.waiting | self.unknown:
            raise Failure(f"{work} was offered after it was done")

        self.waiting.discard(work)
        self.unknown.add(work)
        answer = self.client().json("POST", "/queue/named/soak/done", {"attempt": answer["Offered"]["attempt"]})
        # A fault can outlast the attempt, and the task is then offered again.
        if answer != "Done":
            raise Unavailable(f"the completion of {work} was answered with {answer}")
        self.unknown.remove(work)

    def contents(self) -> dict[str, str]:
        page = self.client().json("POST", "/queue/named/soak/list", {"limit": 1000})["Page"]
        found = {task["work"]: str(task["task"]) for task in page["tasks"]}
        if lost := self.waiting - set(found):
            raise Failure(f"tasks are lost: {sorted(lost)[:10]}")
        if returned := set(found) - self.waiting - self.unknown:
            raise Failure(f"finished tasks have returned: {sorted(returned)[:10]}")
        return found


class Files(Client):
    """The file system's own protocol, through `synod fs`, which chooses the nodes by itself."""

    def __init__(self, cluster: Deployment, login: Login) -> None:
        self.cluster = cluster
        self.login = login

    def fs(self, *arguments: str, stdin: str = "") -> str:
        return self.cluster.synod("fs", *arguments, stdin=stdin, token=self.login.token)

    def get(self, key: str) -> bytes | None:
        return bytes.fromhex(self.fs("cat", f"/soak/{key}")) if key in self.names() else None

    def put(self, key: str, value: bytes) -> None:
        self.fs("put", "--force", "-", f"/soak/{key}", stdin=value.hex())

    def delete(self, key: str) -> None:
        self.fs("rm", f"/soak/{key}")

    def names(self) -> list[str]:
        names = [line.rpartition("/")[2] for line in self.fs("ls", "-1", "/soak").splitlines()]
        return [name for name in names if name.startswith("key")]

    def close(self) -> None:
        pass


class Command(Workload):
    """Runs commands that leave no data behind, and compares their output."""

    def __init__(self, name: str, action: Callable[[], str], expected: str) -> None:
        super().__init__(name, 1 / 15)
        self.action = action
        self.expected = expected

    def step(self) -> None:
        if (output := self.action()).split() != self.expected.split():
            raise Failure(f"the output is {output!r} instead of {self.expected!r}")
        self.progress += 1

    def contents(self) -> dict[str, str]:
        self.step()
        return {}


def commands(cluster: Deployment, login: Login) -> list[Workload]:
    def task() -> str:
        # An app of an earlier step remains if a fault has interrupted that step.
        with contextlib.suppress(Unavailable):
            cluster.synod("tasks", "delete", "soak", token=login.token)
        return cluster.synod("tasks", "run", "--name", "soak", "--wait", "--", "true", token=login.token)

    def job() -> str:
        return cluster.synod("job", "count", "synod:///soak/words", "--run-on", "cluster", "--reduces", 1)

    def visitor() -> str:
        with contextlib.suppress(Unavailable):
            cluster.synod("users", "remove", "visitor")
        cluster.synod("users", "add", "visitor", "--role", USER)
        token = cluster.synod("users", "token", "visitor", "visit").strip()
        return cluster.synod("kv", "lock", "soak/lock", "--", "echo", "locked", token=token)

    def grpc() -> str:
        # A lock uses a lease, its stream of renewals and a transaction.
        etcdctl = Path(os.environ.get("SYNOD_TEST_ETCD", "")) / "etcdctl"
        endpoints = ",".join(f"https://{HOST}:{port('client', node)}" for node in NODES)
        tls = [f"--cacert={login.certs}/ca.pem", f"--cert={login.certs}/{USER}.pem", f"--key={login.certs}/{USER}.key"]
        return cluster.run([str(etcdctl), f"--endpoints={endpoints}", *tls, "lock", "soak/grpc", "echo", "locked"])

    return [
        Command("tasks", task, ""),
        Command("jobs", job, "be 2 not 1 or 1 to 2"),
        Command("users", visitor, "locked"),
        Command("grpc", grpc, "locked"),
    ]


def create(cluster: Deployment, login: Login) -> list[Workload]:
    """All workloads. At load 1, `store` fills its journal of 128 MiB several times during the warm-up of a soak of two hours."""
    small = (16, 200, 4 * KIB)
    return [
        Keys("kv", 5, lambda node: connections.Kv(login, node), 200, small),
        Keys("etcd", 5, lambda node: connections.Etcd(login, node), 200, small),
        Keys("zookeeper", 5, lambda node: connections.ZooKeeper(login, node), 200, small),
        Keys("redis", 5, lambda node: connections.Redis(login, node), 200, small),
        Keys("cache", 5, lambda node: connections.Cache(login, node), 200, small),
        Keys("store", 5, lambda node: connections.Store(login, node), 100, (200, 32 * KIB, 128 * KIB)),
        # Objects of up to 64 KiB share chunks, and larger ones have their own.
        Keys("s3", 2, lambda node: connections.S3(login, node), 60, (200, 32 * KIB, 200 * KIB)),
        Keys("fs", 0.2, lambda _node: Files(cluster, login), 10, (200, 200 * KIB)),
        Queue(login),
        *commands(cluster, login),
    ]
