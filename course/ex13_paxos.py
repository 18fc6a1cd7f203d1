#!/usr/bin/env python3
"""Exercise 13: Basic Paxos.

Read section 2 of Lamport's "Paxos Made Simple". Every node is a proposer, an acceptor and a learner.
Nodes crash and restart, and messages are lost, late and duplicated. Each `instance` is a number, and
a separate run of the protocol. Several clients may propose for one instance, at the same node too.

    propose(instance, value)   -> propose_ok(value)   the chosen value; never an error

The lab reads these four messages between nodes, so keep their names and fields. A ballot (the paper's
proposal number) is a whole number. Refusals and any other messages need other names. A node may send
the four to itself, or call its own acceptor directly. Use no service.

    prepare(instance, ballot)
    promise(instance, ballot, acceptedBallot, acceptedValue)   both null if nothing was accepted
    accept(instance, ballot, value)
    accepted(instance, ballot)

The check demands, in each instance and across crashes:
- A ballot belongs to one node, which never uses it again after a restart, and has one value.
- An acceptor promises and accepts nothing below a ballot that it has promised or accepted. Its
  promise reports the highest proposal that it has accepted.
- `accept` follows promises for this ballot from a majority. It has the value of the highest proposal
  that they report, or a client's value if they report none.
- A client gets a value only after a majority has accepted it in one ballot.
- A node answers every proposal within 10 s of reaching any majority, unless it crashes. Try again
  by yourself, after a random wait, so that two proposers do not outbid each other for ever.

Check: synod lab check 13
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from synod_lab import Body, Message, Node, run

RETRY_MS = (200, 500)


@dataclass
class Round:
    """A proposer's attempt with one ballot."""

    ballot: int
    promises: dict[str, Message] = field(default_factory=dict)
    # The value that was sent in "accept", or None in the first phase.
    value: Any = None
    accepted_by: set[str] = field(default_factory=set)


class Paxos(Node):
    def start(self) -> None:
        self.majority = len(self.nodes) // 2 + 1
        # By instance: the requests without an answer, and the current attempt.
        self.waiting: dict[int, list[Message]] = {}
        self.rounds: dict[int, Round] = {}
        # The highest ballot that an acceptor has named in a refusal.
        self.highest_seen = 0

    def state(self) -> Body:
        return {"ballots": {str(instance): attempt.ballot for instance, attempt in self.rounds.items()}}

    def broadcast(self, type: str, /, **fields: Any) -> None:
        for node in self.nodes:
            self.send(node, type, **fields)

    # The proposer, which also learns the result.

    def on_propose(self, request: Message) -> None:
        instance = request["instance"]
        if not self.waiting:
            self.set_timer("retry", self.random.randint(*RETRY_MS))
        self.waiting.setdefault(instance, []).append(request)
        if instance not in self.rounds:
            self.begin_round(instance)

    def on_retry_timer(self) -> None:
        for instance in self.waiting:
            self.begin_round(instance)
        if self.waiting:
            self.set_timer("retry", self.random.randint(*RETRY_MS))

    def begin_round(self, instance: int) -> None:
        self.rounds[instance] = Round(self.next_ballot())
        self.broadcast("prepare", instance=instance, ballot=self.rounds[instance].ballot)

    def next_ballot(self) -> int:
        # solution: return a ballot above `highest_seen` that no node has ever used.
        # Each node owns the ballots with one remainder. The stored one rules out reuse after a crash.
        highest = max(self.highest_seen, int(self.load("ballot", 0)))
        ballot = (highest // len(self.nodes) + 1) * len(self.nodes) + self.nodes.index(self.id)
        self.store("ballot", ballot)
        return ballot
        # end

    def round_of(self, reply: Message) -> Round | None:
        """Returns the current attempt, if this reply of an acceptor belongs to it."""
        # solution: a reply may be late.
        attempt = self.rounds.get(reply["instance"])
        return attempt if attempt and attempt.ballot == reply["ballot"] else None
        # end

    def on_promise(self, promise: Message) -> None:
        # solution: with promises from a majority, send "accept" once. A promise may arrive twice.
        attempt = self.round_of(promise)
        if attempt is None or attempt.value is not None:
            return
        attempt.promises[promise.src] = promise
        if len(attempt.promises) >= self.majority:
            attempt.value = self.choose_value(promise["instance"], list(attempt.promises.values()))
            self.broadcast("accept", instance=promise["instance"], ballot=attempt.ballot, value=attempt.value)
        # end

    def choose_value(self, instance: int, promises: list[Message]) -> Any:
        # solution: return the value that these promises allow.
        # If a value was chosen, one of any majority has accepted it, and all higher ballots carry it.
        reports = [promise for promise in promises if promise["acceptedBallot"] is not None]
        if reports:
            return max(reports, key=lambda promise: promise["acceptedBallot"])["acceptedValue"]
        return self.waiting[instance][0]["value"]
        # end

    def on_accepted(self, reply: Message) -> None:
        # solution: call answer() when the value is chosen.
        attempt = self.round_of(reply)
        if attempt:
            attempt.accepted_by.add(reply.src)
            if len(attempt.accepted_by) >= self.majority:
                self.answer(reply["instance"], attempt.value)
        # end

    def on_refused(self, refusal: Message) -> None:
        self.highest_seen = max(self.highest_seen, refusal["promised"])

    def answer(self, instance: int, value: Any) -> None:
        del self.rounds[instance]
        for request in self.waiting.pop(instance):
            self.reply(request, "propose_ok", value=value)

    # The acceptor.

    def on_prepare(self, request: Message) -> None:
        # solution: send "promise", or "refused" with `promised`. What must survive a crash?
        if self.raise_promise(request):
            instance = request["instance"]
            ballot, value = self.load(f"accepted {instance}", [None, None])
            reported = {"acceptedBallot": ballot, "acceptedValue": value}
            self.send(request.src, "promise", instance=instance, ballot=request["ballot"], **reported)
        # end

    def on_accept(self, request: Message) -> None:
        # solution: send "accepted", or "refused". The "prepare" of this ballot may have been lost.
        if self.raise_promise(request):
            self.store(f"accepted {request['instance']}", [request["ballot"], request["value"]])
            self.send(request.src, "accepted", instance=request["instance"], ballot=request["ballot"])
        # end

    def raise_promise(self, request: Message) -> bool:
        """Promises the request's ballot, or sends "refused" and returns False."""
        # solution: compare the ballot with the promise for this instance.
        key = f"promised {request['instance']}"
        promised = self.load(key, 0)
        if request["ballot"] < promised:
            self.send(request.src, "refused", promised=promised)
            return False
        self.store(key, request["ballot"])
        return True
        # end


if __name__ == "__main__":
    run(Paxos)
