"""Nodes in virtual time, most of them wrong. The argument names the class."""

import copy
import itertools
import os
import sys
import time
from typing import Any

from ex06_log import Log
from synod_lab import (
    KEY_DOES_NOT_EXIST,
    PRECONDITION_FAILED,
    TEMPORARILY_UNAVAILABLE,
    Body,
    Message,
    Node,
    run,
)

COUNTER = itertools.count()


class WrongEcho(Node):
    def on_echo(self, request: Message) -> None:
        self.reply(request, "echo_ok", echo=request["echo"].upper())


class Hangs(Node):
    def on_echo(self, request: Message) -> None:
        time.sleep(3600)


class PlainCounter(Node):
    def start(self) -> None:
        self.counter = itertools.count()

    def next_id(self) -> Any:
        return next(self.counter)

    def on_generate(self, request: Message) -> None:
        self.reply(request, "generate_ok", id=self.next_id())


class GlobalCounter(PlainCounter):
    def next_id(self) -> Any:
        return next(COUNTER)


class OwnRandom(PlainCounter):
    def next_id(self) -> Any:
        return os.urandom(8).hex()


class LabRandom(PlainCounter):
    def next_id(self) -> Any:
        return self.random.getrandbits(50)


class SendsOnce(Node):
    def start(self) -> None:
        self.additions: list[Body] = []

    def value(self) -> Any:
        return [addition["element"] for addition in self.additions]

    def on_add(self, request: Message) -> None:
        for peer in self.peers:
            self.send(peer, "copy", addition=request.body)
        self.additions.append(request.body)
        self.reply(request, "add_ok")

    def on_copy(self, message: Message) -> None:
        self.additions.append(message["addition"])

    def on_read(self, request: Message) -> None:
        self.reply(request, "read_ok", value=self.value())


class InventsValues(SendsOnce):
    def value(self) -> Any:
        return [*super().value(), 999]


class SendsDeltas(SendsOnce):
    def value(self) -> Any:
        return sum(addition["delta"] for addition in self.additions)


class Refuses(Node):
    def on_read(self, request: Message) -> None:
        self.reply(request, "error", code=TEMPORARILY_UNAVAILABLE)

    on_write = on_cas = on_read


class SlowRegisters(Node):
    """Passes each request to lin-kv. A read is answered after the client's timeout of 1 s."""

    def start(self) -> None:
        self.results: list[tuple[int, Message, Message]] = []
        self.on_answer_timer()

    def on_read(self, request: Message) -> None:
        due = self.now + (1_500 if request["type"] == "read" else 0)
        fields = {name: value for name, value in request.body.items() if name not in ("type", "msg_id")}
        self.call("lin-kv", request["type"], lambda result: self.results.append((due, request, result)), **fields)

    on_write = on_cas = on_read

    def on_answer_timer(self) -> None:
        for due, request, result in self.results:
            if due <= self.now:
                fields = {name: value for name, value in result.body.items() if name != "type"}
                self.reply(request, result["type"], **fields)
        self.results = [entry for entry in self.results if entry[0] > self.now]
        self.set_timer("answer", 100)


class CasNeverMatches(Node):
    """Passes each request to lin-kv, and refuses every compare-and-set."""

    code = PRECONDITION_FAILED

    def on_read(self, request: Message) -> None:
        def answer(result: Message) -> None:
            self.reply(request, result["type"], value=result.body.get("value"), code=result.body.get("code"))

        self.call("lin-kv", request["type"], answer, key=request["key"], value=request.body.get("value"))

    on_write = on_read

    def on_cas(self, request: Message) -> None:
        self.reply(request, "error", code=self.code)


class CasFindsNoKey(CasNeverMatches):
    code = KEY_DOES_NOT_EXIST


class RefusedCasWrites(CasNeverMatches):
    code = TEMPORARILY_UNAVAILABLE

    def on_cas(self, request: Message) -> None:
        self.call("lin-kv", "write", lambda _: None, key=request["key"], value=request["to"])
        super().on_cas(request)


class EmptyText(Node):
    def on_append(self, request: Message) -> None:
        self.reply(request, "append_ok")

    def on_get(self, request: Message) -> None:
        self.reply(request, "get_ok", value="")


class LogWithoutCas(Log):
    def on_send(self, request: Message) -> None:
        def append(logs: Body) -> None:
            log = [*logs.get(request["key"], []), request["msg"]]
            self.call("lin-kv", "write", lambda _: None, key=f"log/{request['key']}", value=log)
            self.reply(request, "send_ok", offset=len(log) - 1)

        self.read_all("log/", [request["key"]], append)


class SkippingLog(Log):
    def keep(self, entries: list[Any]) -> list[Any]:
        return entries[-1:]

    def reply(self, request: Message, type: str, /, **fields: Any) -> None:
        if type == "poll_ok":
            fields["msgs"] = {key: self.keep(entries) for key, entries in fields["msgs"].items()}
        super().reply(request, type, **fields)


class ShortLog(SkippingLog):
    def keep(self, entries: list[Any]) -> list[Any]:
        return [(offset, message) for offset, message in entries if offset < 1]


def execute(database: Body, steps: list[Any]) -> list[Any]:
    results = []
    for function, key, value in steps:
        if function == "r":
            value = database.get(str(key))
        else:
            database[str(key)] = [*database.get(str(key), []), value] if function == "append" else value
        results.append([function, key, value])
    return results


class LocalDatabase(Node):
    def start(self) -> None:
        self.database: Body = {}

    def on_txn(self, request: Message) -> None:
        self.reply(request, "txn_ok", txn=execute(self.database, request["txn"]))


class ForgetfulDatabase(Node):
    def on_txn(self, request: Message) -> None:
        self.reply(request, "txn_ok", txn=execute({}, request["txn"]))


class SharedDatabase(Node):
    def on_txn(self, request: Message) -> None:
        def on_read(read: Message) -> None:
            old = read.body.get("value", {})
            new = copy.deepcopy(old)
            results = execute(new, request["txn"])

            def on_cas(cas: Message) -> None:
                if cas["type"] == "cas_ok":
                    self.reply(request, "txn_ok", txn=results)
                else:
                    self.reply(request, "error", code=30)

            self.call("lin-kv", "cas", on_cas, key="all", create_if_not_exists=True, **{"from": old, "to": new})

        self.call("lin-kv", "read", on_read, key="all")


class EveryoneLeads(Node):
    def on_leader(self, request: Message) -> None:
        self.reply(request, "leader_ok", term=1, leader=self.id)


class FixedLeader(Node):
    def on_leader(self, request: Message) -> None:
        self.reply(request, "leader_ok", term=1, leader="n0")


if __name__ == "__main__":
    run(globals()[sys.argv[1]])
