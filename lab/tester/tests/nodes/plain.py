"""A node that uses only Maelstrom's protocol. Its argument selects a behavior, usually a wrong one."""

import json
import os
import sys
from typing import Any

MODE = sys.argv[1]
Body = dict[str, Any]


def send(src: str, dest: str, body: Body) -> None:
    print(json.dumps({"src": src, "dest": dest, "body": body}), flush=MODE != "unflushed")


def misbehave(node: str, client: str, request: Body) -> None:
    if MODE == "garbage":
        print("hello, world", flush=True)
    elif MODE == "unknown-dest":
        send(node, "n7", request)
    elif MODE == "wrong-type":
        send(node, client, {**request, "in_reply_to": request["msg_id"]})
    elif MODE == "no-reply-id":
        send(node, client, {**request, "type": "echo_ok"})
    elif MODE == "timer":
        send(node, "lab", {"type": "set_timer", "name": "tick", "after_ms": 1})
    elif MODE == "exit":
        print("last words", file=sys.stderr)
        sys.exit(3)
    while MODE == "long-line":
        sys.stdout.write("x" * 4096)
    while MODE == "flood":
        send(node, "c99", {"type": "noise"})


def main() -> None:
    print("process", os.getpid(), file=sys.stderr)
    # The client and its msg_id, for each request that was passed on to the service.
    waiting: list[tuple[str, int]] = []
    for line in sys.stdin:
        message = json.loads(line)
        node, src, body = message["dest"], message["src"], message["body"]
        print("handling", body["type"], file=sys.stderr)
        reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
        if body["type"] == "init":
            send(node, src, reply)
        elif src == "lin-kv":
            client, msg_id = waiting[body["in_reply_to"]]
            send(node, client, {**body, "in_reply_to": msg_id})
        elif MODE == "lin-kv":
            send(node, "lin-kv", {**body, "msg_id": len(waiting)})
            waiting.append((src, body["msg_id"]))
        elif MODE == "only-writes":
            send(node, src, reply if body["type"] == "write" else {**reply, "type": "error", "code": 11})
        elif MODE == "ids":
            send(node, src, {**reply, "id": os.urandom(16).hex()})
        elif MODE == "echo":
            send(node, src, {**reply, "echo": body["echo"]})
        elif MODE in ("invents", "empty"):
            send(node, src, {**reply, "value": 999 if MODE == "invents" else []})
        else:
            misbehave(node, src, body)


if __name__ == "__main__":
    # PYTHONUNBUFFERED must not hide a missing flush.
    encoding, newline = ("utf-8-sig", "\r\n") if "windows" in sys.argv else ("utf-8", "\n")
    with open(sys.stdout.fileno(), "w", encoding=encoding, newline=newline) as sys.stdout:
        main()
