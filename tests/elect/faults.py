"""The faults. Each is a context manager that causes the fault on entry and repairs it on exit."""

import contextlib
import random
import signal
from collections.abc import Callable, Iterator

from bridge import Host, kill, sh, until
from systems import Elect, System

Fault = Callable[[System, Host, random.Random], contextlib.AbstractContextManager[None]]


@contextlib.contextmanager
def killed_node(system: System, host: Host, _: random.Random) -> Iterator[None]:
    kill(system.daemons(host)[:1])
    yield


@contextlib.contextmanager
def killed_node_and_watchdog(system: System, host: Host, _: random.Random) -> Iterator[None]:
    # Both are stopped first, so that neither reacts to the other's death.
    daemons = system.daemons(host)
    kill(daemons, signal.SIGSTOP)
    kill(daemons[::-1])
    yield


@contextlib.contextmanager
def killed_command(_: System, host: Host, __: random.Random) -> Iterator[None]:
    kill(host.pids("nginx"))
    yield


@contextlib.contextmanager
def hung_command(_: System, host: Host, __: random.Random) -> Iterator[None]:
    processes = host.pids("nginx")
    kill(processes, signal.SIGSTOP)
    yield
    kill(processes, signal.SIGCONT)


@contextlib.contextmanager
def crashed_machine(system: System, host: Host, _: random.Random) -> Iterator[None]:
    host.plug(False)
    system.halt(host)
    yield
    host.plug(True)


@contextlib.contextmanager
def cut_off_from_all(_: System, host: Host, __: random.Random) -> Iterator[None]:
    host.plug(False)
    yield
    host.plug(True)


@contextlib.contextmanager
def blocked(ways: list[tuple[Host, Host]]) -> Iterator[None]:
    for sender, receiver in ways:
        sender.block(receiver, True)
    yield
    for sender, receiver in ways:
        sender.block(receiver, False)


def cut_off_from_peers(system: System, host: Host, _: random.Random) -> contextlib.AbstractContextManager[None]:
    return blocked([way for other in system.others(host) for way in [(host, other), (other, host)]])


def cut_off_one_way(system: System, host: Host, rng: random.Random) -> contextlib.AbstractContextManager[None]:
    is_outgoing = rng.random() < 0.5
    return blocked([(host, other) if is_outgoing else (other, host) for other in system.others(host)])


def cut_off_from_one_peer(system: System, host: Host, rng: random.Random) -> contextlib.AbstractContextManager[None]:
    other = rng.choice(system.others(host))
    return blocked([(host, other), (other, host)])


@contextlib.contextmanager
def low_disk(_: System, host: Host, __: random.Random) -> Iterator[None]:
    sh(f"mount -o remount,size=128m {host.disk}")
    yield
    sh(f"mount -o remount,size=512m {host.disk}")


@contextlib.contextmanager
def read_only_disk(system: System, host: Host, _: random.Random) -> Iterator[None]:
    # A file system with open files cannot be remounted, so a read-only view covers it.
    sh(f"mount --bind -o ro {host.disk} {host.disk}")
    until("the node exits", lambda: not system.is_running(host))
    yield
    sh(f"umount {host.disk}")


@contextlib.contextmanager
def replaced_machine(system: System, host: Host, rng: random.Random) -> Iterator[None]:
    assert isinstance(system, Elect)
    with crashed_machine(system, host, rng):
        yield
    system.replace(host, has_new_address=rng.random() < 0.5)


@contextlib.contextmanager
def early_handover(system: System, host: Host, _: random.Random) -> Iterator[None]:
    """An injected bug: the followers forget their promises, and elect a leader while the lease lasts."""
    assert isinstance(system, Elect)
    host.plug(False)
    system.timeout_ms //= 10
    for follower in system.others(host):
        system.halt(follower)
        (system.directory(follower) / "timeout_ms").unlink()
        system.restore(follower)
    yield
    host.plug(True)


# The faults that mean the same for keepalived, which has no disk and no identity.
COMPARED: dict[str, Fault] = {
    "crashed machine": crashed_machine,
    "cut off from all": cut_off_from_all,
    "cut off from peers": cut_off_from_peers,
    "killed node": killed_node,
    "killed node and watchdog": killed_node_and_watchdog,
    "killed command": killed_command,
    "hung command": hung_command,
}

ALL: dict[str, Fault] = COMPARED | {
    "cut off one way": cut_off_one_way,
    "cut off from one peer": cut_off_from_one_peer,
    "low disk": low_disk,
    "read-only disk": read_only_disk,
    "replaced machine": replaced_machine,
}
