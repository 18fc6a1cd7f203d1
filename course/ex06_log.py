#!/usr/bin/env python3
"""Exercise 6: a log on a linearizable store.

Build logs like Kafka's. Each key has its own, in which every message gets one offset.

    send(key, msg)                 -> send_ok(offset)
    poll(offsets)                  -> poll_ok(msgs)      {key: offset} -> {key: [[offset, msg], ...]}
    commit_offsets(offsets)        -> commit_offsets_ok
    list_committed_offsets(keys)   -> list_committed_offsets_ok(offsets)

A poll returns the messages from each offset on, and skips none. Every node must list a commit once
it is acknowledged. Nodes crash, so keep everything in the lab's service "lin-kv", which never fails:

    self.call("lin-kv", "read", callback, key=k)
    self.call("lin-kv", "cas", callback, key=k, create_if_not_exists=True, **{"from": old, "to": new})

The callback gets "cas_ok", or an "error" if the value was not `old`. Try "write" in place of "cas"
first, and look at the failure. Exercises 7 to 10 build a store such as lin-kv.

Check: synod lab check 6
"""

from collections.abc import Callable
from typing import Any

from synod_lab import Body, Message, Node, run


class Log(Node):
    def read_all(self, prefix: str, keys: list[str], then: Callable[[Body], None]) -> None:
        """Reads `prefix + key` for each key. `then` gets the values of those that exist, by key."""
        found: Body = {}

        def read(rest: list[str]) -> None:
            if not rest:
                return then(found)

            def on_reply(reply: Message) -> None:
                if reply["type"] == "read_ok":
                    found[rest[0]] = reply["value"]
                read(rest[1:])

            self.call("lin-kv", "read", on_reply, key=prefix + rest[0])

        read(keys)

    def on_send(self, request: Message) -> None:
        # solution: append the message to the list "log/KEY", although other nodes append too.
        key = request["key"]

        def append(logs: Body) -> None:
            old = logs.get(key, [])

            def on_reply(reply: Message) -> None:
                if reply["type"] == "cas_ok":
                    self.reply(request, "send_ok", offset=len(old))
                else:
                    # Another node has appended since the read.
                    self.on_send(request)

            change: dict[str, Any] = {"from": old, "to": [*old, request["msg"]]}
            self.call("lin-kv", "cas", on_reply, key=f"log/{key}", create_if_not_exists=True, **change)

        self.read_all("log/", [key], append)
        # end

    def on_poll(self, request: Message) -> None:
        # solution: reply with the messages of each key, from its offset on.
        def answer(logs: Body) -> None:
            msgs = {key: list(enumerate(log))[request["offsets"][key] :] for key, log in logs.items()}
            self.reply(request, "poll_ok", msgs=msgs)

        self.read_all("log/", list(request["offsets"]), answer)
        # end

    def on_commit_offsets(self, request: Message) -> None:
        # An older offset may overwrite a newer one. A consumer then only sees messages again.
        def write(rest: list[tuple[str, int]]) -> None:
            if not rest:
                return self.reply(request, "commit_offsets_ok")
            key, offset = rest[0]
            self.call("lin-kv", "write", lambda _: write(rest[1:]), key=f"commit/{key}", value=offset)

        write(list(request["offsets"].items()))

    def on_list_committed_offsets(self, request: Message) -> None:
        def answer(offsets: Body) -> None:
            self.reply(request, "list_committed_offsets_ok", offsets=offsets)

        self.read_all("commit/", request["keys"], answer)


if __name__ == "__main__":
    run(Log)
