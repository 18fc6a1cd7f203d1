"""The loads of the tools that need no cluster."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from cluster import ROOT, free_ports
from costs import (
    Costs,
    Subject,
    anonymous_mib,
    complete,
    idle,
    output,
    running,
    spend,
    until,
)
from hosted import small_files
from wire import Connection

GOSSIP_MEMBERS = 8


def job(program: str, folder: Path, words: int, *flags: object) -> Costs:
    """Counts words that all differ."""
    with open(folder / "words", "w") as file:
        file.writelines(f"{number * 7919 % words:015}\n" for number in range(words))
    costs = complete(folder, [program, "job", "count", folder / "words", "-o", folder / "counts", *flags])

    counted = 0
    for part in (folder / "counts").glob("mr-out-*"):
        with open(part, "rb") as lines:
            counted += sum(1 for _ in lines)
    assert counted == words, counted
    return costs


def job_words(program: str, folder: Path, size: int) -> Costs:
    return job(program, folder, size)


def job_maps(program: str, folder: Path, size: int) -> Costs:
    return job(program, folder, size * 256, "--split", "4K")


def vm(program: str, folder: Path, size: int) -> Costs:
    """A guest without snapshots, so that a restart and a new backup replay all its requests."""

    def state() -> Any:
        return json.loads(output(program, "vm", "ps", "counter", "--json"))

    def pids() -> list[int]:
        now = state()
        return [now["pid"], now["primary"]["pid"], now["backup"]["pid"]]

    def wait_for_backup(after: int = 0) -> None:
        until("the guest had a backup", lambda: (now := state())["state"] == "protected" and now["backup"]["id"] > after)

    def ask(count: int) -> None:
        with closing(Connection(state()["listeners"][0])) as guest:
            for _ in range(count // 100):
                guest.socket.sendall(b"\n" * 100)
                for _ in range(100):
                    guest.line()

    def replace_backup() -> None:
        backup = state()["backup"]
        os.kill(backup["pid"], signal.SIGKILL)
        wait_for_backup(backup["id"])

    output(program, "vm", "run", "-d", "--name", "counter", "--tcplisten", "127.0.0.1:0", ROOT / "examples/counter.wasm")
    try:
        wait_for_backup()
        costs = Costs(spend(pids, lambda: ask(size)), max(map(anonymous_mib, pids())))
        costs.idle = idle(pids)
        costs.operations = spend(pids, lambda: ask(20_000))
        costs.new_member = spend(pids, replace_backup)

        output(program, "vm", "kill", "counter")
        started: list[int] = []
        restart = (program, "vm", "restart", "counter", "--detach")
        costs.restart = spend(lambda: started, lambda: output(*restart), wait_for_backup, lambda: started.extend(pids()))
        return costs
    finally:
        # The second command removes the stored state.
        for _ in range(2):
            subprocess.run([program, "vm", "kill", "counter"], capture_output=True, check=False)


def gossip(program: str, _folder: Path, size: int) -> Costs:
    with ExitStack() as stack:
        members: dict[int, subprocess.Popen[bytes]] = {}

        def pids() -> list[int]:
            return [member.pid for member in members.values()]

        def join(port: int, facts: int) -> None:
            seed = f"127.0.0.1:{next(iter(members), port)}"
            command = [program, "gossip", "join", "--name", port, "--port", port, seed]
            command += [f"--set=fact{number}={number:032}" for number in range(facts)]
            members[port] = stack.enter_context(running(command, Path(os.devnull)))

        def wait_for_facts(port: int, text: str, count: int) -> None:
            command = [program, "gossip", "members", "--port", str(port)]

            def has_all() -> bool:
                return subprocess.run(command, capture_output=True, text=True, check=False).stdout.count(text) >= count

            until("a member had all facts", has_all, 0.2)

        def load() -> None:
            for _ in range(GOSSIP_MEMBERS):
                join(free_ports(1)[0], size // GOSSIP_MEMBERS)
            for port in members:
                wait_for_facts(port, "fact", size)

        def publish() -> None:
            first, *others = members
            for number in range(50):
                output(program, "gossip", "set", "--port", first, "news", f"edition{number}")
            for port in others:
                wait_for_facts(port, "edition49", 1)

        costs = Costs(spend(pids, load), max(map(anonymous_mib, pids())))
        costs.idle = idle(pids)
        costs.operations = spend(pids, publish)
        port = free_ports(1)[0]
        costs.new_member = spend(pids, lambda: join(port, 0), lambda: wait_for_facts(port, "fact", size))
        return costs


def cast(program: str, folder: Path, size: int) -> Costs:
    files = small_files(folder / "files", size)
    group = ("--group", f"239.255.77.71:{free_ports(1)[0]}")
    receive: list[object] = [program, "cast", "receive", folder / "inbox", "--once", *group]
    send: list[object] = [program, "cast", "send", files, "--receivers", 1, *group]

    costs = complete(folder, receive, send)
    assert len(os.listdir(folder / "inbox/files")) == size
    # A receiver that restarts finds its files, and needs none of them again.
    costs.restart = complete(folder, receive, send).load
    return costs


SUBJECTS = [
    Subject("job", "words", 300_000, job_words),
    Subject("job", "map tasks", 300, job_maps),
    Subject("vm", "past requests", 30_000, vm),
    Subject("gossip", "facts", 200, gossip),
    Subject("cast", "files", 2000, cast),
]
