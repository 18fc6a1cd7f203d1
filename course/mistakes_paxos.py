"""Mistakes in Paxos (exercise 13), for mistakes.py."""

from __future__ import annotations

from typing import Any

from ex13_paxos import Paxos, Round
from synod_lab import Message, Node


class PromiseNotSaved(Paxos):
    """An acceptor forgets its promises in a crash."""

    def start(self) -> None:
        super().start()
        for instance in range(100):
            self.store(f"promised {instance}", self.load(f"accepted {instance}", [0])[0])


class AcceptedNotSaved(Paxos):
    """An acceptor forgets in a crash what it has accepted."""

    def start(self) -> None:
        super().start()
        for instance in range(100):
            self.store(f"accepted {instance}", [None, None])


class BallotNotSaved(Paxos):
    """A proposer uses its ballots again after a crash."""

    def start(self) -> None:
        super().start()
        self.store("ballot", 0)


class SharedBallots(Paxos):
    """All nodes count their ballots in the same way."""

    def next_ballot(self) -> int:
        return super().next_ballot() - self.nodes.index(self.id)


class OwnValueProposed(Paxos):
    """A proposer ignores the values that acceptors report."""

    def choose_value(self, instance: int, promises: list[Message]) -> Any:
        return super().choose_value(instance, [])


class FirstValueAdopted(Paxos):
    """A proposer adopts the first value that is reported, and not that of the highest ballot."""

    def choose_value(self, instance: int, promises: list[Message]) -> Any:
        return super().choose_value(instance, [each for each in promises if each["acceptedBallot"]][:1])


class OldPromisesCounted(Paxos):
    """A reply for an earlier ballot counts for the current one."""

    def round_of(self, reply: Message) -> Round | None:
        return self.rounds.get(reply["instance"])


class DuplicatesCounted(Paxos):
    """A proposer counts messages "accepted", and not acceptors."""

    def on_accepted(self, reply: Message) -> None:
        super().on_accepted(Message(str(self.random.random()), reply.body))


class NeverRetries(Paxos):
    """A proposer tries one ballot."""

    def on_retry_timer(self) -> None:
        pass


class FixedLeader(Paxos):
    """Only n0 proposes. The other nodes forward their requests to it."""

    def on_propose(self, request: Message) -> None:
        if self.id == "n0":
            super().on_propose(request)
            return
        fields = {"instance": request["instance"], "value": request["value"]}
        self.call("n0", "propose", lambda reply: self.reply(request, "propose_ok", value=reply["value"]), **fields)


MISTAKES: dict[str, tuple[int, type[Node], str]] = {
    "promise-not-saved": (13, PromiseNotSaved, "a promise is broken"),
    "accepted-not-saved": (13, AcceptedNotSaved, "a promise omits an accepted proposal"),
    "ballot-not-saved": (13, BallotNotSaved, "a ballot is used twice"),
    "shared-ballots": (13, SharedBallots, "a ballot is used twice"),
    "own-value-proposed": (13, OwnValueProposed, "the highest accepted value is not adopted"),
    "first-value-adopted": (13, FirstValueAdopted, "the highest accepted value is not adopted"),
    "old-promises-counted": (13, OldPromisesCounted, "a proposal without a majority of promises"),
    "duplicates-counted": (13, DuplicatesCounted, "an answer before the value is chosen"),
    "never-retries": (13, NeverRetries, "a majority makes no progress"),
    "fixed-leader": (13, FixedLeader, "a majority makes no progress"),
}
