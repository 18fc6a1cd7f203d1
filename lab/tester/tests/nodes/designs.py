"""Correct Rafts of other designs than the solution's. Every check of exercises 7 to 10 must pass them.

The arguments name the classes to combine. A mistake of mistakes.py may be among them.
"""

from __future__ import annotations

import sys
from typing import Any

from ex08_replication import Replication
from ex10_retries import Retries
from ex12_snapshots import Snapshots
from mistakes import MISTAKES
from synod_lab import Body, Message, run


class Base(Retries):
    """Serves the workloads of all four exercises."""

    timeout_ms = (150, 300)
    heartbeat_ms = 75

    def apply(self, request: Body) -> Body:
        if request["type"] == "noop":
            return {"type": "noop_ok"}
        return super().apply(request) if "seq" in request else Replication.apply(self, request)

    def reply(self, request: Message, type: str, /, **fields: Any) -> None:
        if type != "noop_ok":
            super().reply(request, type, **fields)

    def set_timer(self, name: str, after_ms: float) -> None:
        if name == "election":
            after_ms = self.random.randint(*self.timeout_ms)
        super().set_timer(name, self.heartbeat_ms if name == "heartbeat" else after_ms)


class Slow(Base):
    timeout_ms = (2_000, 4_000)
    heartbeat_ms = 600


class Narrow(Base):
    """The timeouts differ little, so votes are often split."""

    timeout_ms = (500, 550)
    heartbeat_ms = 150


class Compacts(Base, Snapshots):
    """Takes snapshots, so that a mistake of an earlier exercise can be tried in exercise 12."""


class Silent(Base):
    """Reports no state."""

    def state(self) -> Body:
        return {}


class Opaque(Base):
    """Reports Raft's fields, and no state machine."""

    def state(self) -> Body:
        return {name: value for name, value in super().state().items() if name != "stateMachine"}


class LastVote(Base):
    """Reports its last vote also in later terms, like a node that stores the vote with its term."""

    def start(self) -> None:
        self.last_vote: str | None = None
        super().start()

    def state(self) -> Body:
        self.last_vote = self.voted_for or self.last_vote
        return {**super().state(), "votedFor": self.last_vote}


class Ticks(Base):
    """Has one short timer, and compares deadlines with the clock."""

    def start(self) -> None:
        self.deadlines: dict[str, float] = {}
        super().start()
        self.on_tick_timer()

    def send(self, dest: str, type: str, /, **fields: Any) -> None:
        if type == "set_timer" and fields["name"] != "tick":
            self.deadlines[fields["name"]] = self.now + fields["after_ms"]
        elif type == "cancel_timer":
            self.deadlines.pop(fields["name"], None)
        else:
            super().send(dest, type, **fields)

    def on_tick_timer(self) -> None:
        self.set_timer("tick", self.heartbeat_ms / 3)
        for name in [name for name, deadline in self.deadlines.items() if deadline <= self.now]:
            if self.deadlines.pop(name, None) is not None:
                getattr(self, f"on_{name}_timer")()


class Noop(Base):
    """A leader begins its term with an empty entry."""

    def become_leader(self) -> None:
        super().become_leader()
        self.submit(Message(self.id, {"type": "noop"}))


class Lazy(Base):
    """Sends two entries at most, and only with heartbeats. A refusal moves back by one entry."""

    def start(self) -> None:
        self.is_beating = False
        super().start()

    def on_heartbeat_timer(self) -> None:
        self.is_beating = True
        super().on_heartbeat_timer()
        self.is_beating = False

    def send(self, dest: str, type: str, /, **fields: Any) -> None:
        if type == "append_entries":
            if not self.is_beating:
                return
            fields["entries"] = fields["entries"][:2]
        super().send(dest, type, **fields)

    def on_append_entries_reply(self, reply: Message) -> None:
        if not reply["success"] and "index" in reply.body and self.role == "leader":
            reply.body["index"] = max(reply["index"], self.next_index[reply.src] - 2)
        super().on_append_entries_reply(reply)


class Forwards(Base):
    """A follower passes requests on to its leader."""

    def start(self) -> None:
        super().start()
        self.started = self.now
        self.forwarded: set[tuple[str, int]] = set()

    def submit(self, request: Message) -> None:
        if self.role == "leader" or self.leader is None:
            return super().submit(request)
        self.send(self.leader, "forward", client=request.src, request=request.body, sent=self.now)

    def on_forward(self, message: Message) -> None:
        # The network may duplicate this message, and a restart forgets the first copy.
        key = (message["client"], message["request"]["msg_id"])
        if self.role == "leader" and key not in self.forwarded and message["sent"] > self.started:
            self.forwarded.add(key)
            self.submit(Message(message["client"], message["request"]))


class PreVote(Base):
    """Asks before it campaigns, stays loyal to a live leader, and steps down without a majority."""

    def start(self) -> None:
        super().start()
        self.heard: dict[str, int] = {}
        self.pre_votes: set[str] = set()

    def is_recent(self, node: str) -> bool:
        return node in self.heard and self.now - self.heard[node] < self.timeout_ms[0]

    def has_leader(self) -> bool:
        return self.role == "leader" or (self.leader is not None and self.is_recent(self.leader))

    def on_election_timer(self) -> None:
        self.pre_votes = {self.id}
        self.reset_election_timer()
        for peer in self.peers:
            self.send(peer, "pre_vote", term=self.current_term, **self.log_position())

    def on_pre_vote(self, request: Message) -> None:
        is_granted = request["term"] >= self.current_term and not self.has_leader() and self.is_up_to_date(request)
        self.send(request.src, "pre_vote_reply", term=self.current_term, asked=request["term"], granted=is_granted)

    def on_pre_vote_reply(self, reply: Message) -> None:
        self.observe_term(reply["term"])
        if reply["granted"] and reply["asked"] == self.current_term and self.pre_votes and not self.has_leader():
            self.pre_votes.add(reply.src)
            if len(self.pre_votes) >= self.majority:
                self.pre_votes = set()
                super().on_election_timer()

    def on_request_vote(self, request: Message) -> None:
        if not self.has_leader():
            super().on_request_vote(request)

    def on_append_entries(self, request: Message) -> None:
        self.heard[request.src] = self.now
        super().on_append_entries(request)

    def on_append_entries_reply(self, reply: Message) -> None:
        self.heard[reply.src] = self.now
        super().on_append_entries_reply(reply)

    def become_leader(self) -> None:
        self.heard = dict.fromkeys(self.peers, self.now)
        super().become_leader()

    def on_heartbeat_timer(self) -> None:
        if self.role == "leader" and 1 + sum(map(self.is_recent, self.peers)) < self.majority:
            self.role = "follower"
            self.leader = None
            self.reset_election_timer()
        super().on_heartbeat_timer()


if __name__ == "__main__":
    designs = [globals()[name] for name in sys.argv[1:] if name not in MISTAKES]
    mistakes = [MISTAKES[name][1] for name in sys.argv[1:] if name in MISTAKES]
    run(type("Design", (*designs, *mistakes), {}))
