#!/usr/bin/env python3
"""Classic mistakes, each as a small change to a solution. The tests and teachers use them.

For example: synod lab check 9 --bin mistakes.py -- vote-not-saved

`mistakes.py --list` prints each mistake with its exercise and the problem that the check reports.
"""

from __future__ import annotations

import sys
from typing import Any

from ex06_log import Log
from ex07_election import Election
from ex09_persistence import Persistence
from ex10_retries import Retries
from ex11_mapreduce import MapReduce
from ex12_snapshots import Snapshots
from ex13_paxos import Paxos, Round
from synod_lab import (
    KEY_DOES_NOT_EXIST,
    PRECONDITION_FAILED,
    TEMPORARILY_UNAVAILABLE,
    Body,
    Message,
    Node,
    run,
)


class CommitsDiscarded(Log):
    """Committed offsets are acknowledged, and not kept."""

    def on_commit_offsets(self, request: Message) -> None:
        self.reply(request, "commit_offsets_ok")


class HeartbeatIgnored(Election):
    """A heartbeat does not reset the election timer."""

    def on_append_entries(self, request: Message) -> None:
        self.observe_term(request["term"])
        if request["term"] == self.current_term:
            self.role = "follower"
            self.leader = request.src


class OldVotesCounted(Election):
    """A candidate counts a vote that was granted in an earlier term."""

    def on_request_vote_reply(self, reply: Message) -> None:
        reply.body["term"] = max(reply["term"], self.current_term)
        super().on_request_vote_reply(reply)


class VoteKeepsTimer(Election):
    """Granting a vote does not reset the election timer."""

    def on_request_vote(self, request: Message) -> None:
        self.observe_term(request["term"])
        is_granted = request["term"] == self.current_term and self.voted_for in (None, request.src)
        if is_granted:
            self.voted_for = request.src
        self.send(request.src, "request_vote_reply", term=self.current_term, voteGranted=is_granted)


class StoresNothing(Node):
    """Every request is answered with "no such key"."""

    def on_read(self, request: Message) -> None:
        self.reply(request, "error", code=KEY_DOES_NOT_EXIST)

    on_write = on_cas = on_read


class CasAlwaysFails(Persistence):
    """A compare-and-set is refused even if the value matches."""

    def apply(self, request: Body) -> Body:
        return {"type": "error", "code": PRECONDITION_FAILED} if request["type"] == "cas" else super().apply(request)


class RefusedCasApplied(Persistence):
    """A compare-and-set writes its value although it is refused."""

    def apply(self, request: Body) -> Body:
        result = super().apply(request)
        if result.get("code") == PRECONDITION_FAILED:
            self.values[str(request["key"])] = request["to"]
        return result


class OneDictionary(Persistence):
    """n0 keeps all values, and the nodes send each other nothing."""

    def reset_election_timer(self) -> None:
        pass

    def submit(self, request: Message) -> None:
        refusal: Body = {"type": "error", "code": TEMPORARILY_UNAVAILABLE}
        result = self.apply(request.body) if self.id == "n0" else refusal
        self.reply(request, result.pop("type"), **result)


class UsesService(Persistence):
    """Every request is passed on to the lab's own store."""

    def submit(self, request: Message) -> None:
        def fields(message: Message) -> Body:
            return {name: value for name, value in message.body.items() if name not in ("type", "msg_id")}

        def answer(result: Message) -> None:
            self.reply(request, result["type"], **fields(result))

        self.call("lin-kv", request["type"], answer, **fields(request))


class WaitsForAll(Persistence):
    """The leader commits an entry only when all nodes have it."""

    def copies(self) -> int:
        return len(self.nodes)

    def advance_commit_index(self) -> None:
        index = sorted([len(self.log), *self.match_index.values()])[-self.copies()]
        if self.term_at(index) == self.current_term:
            self.commit(index)


class FirstAckCommits(WaitsForAll):
    """The leader commits with two copies, which are a majority of only three nodes."""

    def copies(self) -> int:
        return 2


class CommitBoundByLength(Persistence):
    """A follower commits up to its last entry, and not up to the last one that the leader sent."""

    def send(self, dest: str, type: str, /, **fields: Any) -> None:
        # The mistake is harmless if every request reaches the end of the leader's log.
        if "entries" in fields:
            fields["entries"] = fields["entries"][:4]
        super().send(dest, type, **fields)

    def receive_entries(self, request: Message) -> None:
        super().receive_entries(request)
        previous = request["prevLogIndex"]
        if previous <= len(self.log) and self.term_at(previous) == request["prevLogTerm"]:
            self.commit(min(request["leaderCommit"], len(self.log)))


class OldRepliesCounted(Persistence):
    """A leader counts an acknowledgement from an earlier term."""

    def on_append_entries_reply(self, reply: Message) -> None:
        if reply["success"] and reply["index"] <= len(self.log):
            reply.body["term"] = max(reply["term"], self.current_term)
        super().on_append_entries_reply(reply)


class OwnVoteNotSaved(Persistence):
    """A candidate saves neither its new term nor its vote for itself."""

    def save_term_and_vote(self) -> None:
        if self.voted_for != self.id:
            super().save_term_and_vote()


class VoteNotSaved(Persistence):
    """After a restart, a node votes a second time in one term."""

    def save_term_and_vote(self) -> None:
        self.store("currentTerm", self.current_term)


class OldTermCommitted(Persistence):
    """The leader commits an entry of an earlier term by counting its replicas (figure 8)."""

    def advance_commit_index(self) -> None:
        self.commit(sorted([len(self.log), *self.match_index.values()])[-self.majority])


class OldTermCommittedSlowly(OldTermCommitted):
    """The same mistake, with election timeouts that outlast most random faults."""

    def reset_election_timer(self) -> None:
        self.set_timer("election", self.random.randint(1_000, 2_000))


class LongerLogWins(Persistence):
    """A voter compares only the lengths of the logs, and not their last terms."""

    def is_up_to_date(self, request: Message) -> bool:
        return bool(request["lastLogIndex"] >= len(self.log))


class LogAlwaysTruncated(Persistence):
    """A late request deletes entries that the follower has acknowledged."""

    def merge_entries(self, previous: int, entries: list[Body]) -> None:
        # Deleting committed entries would only raise an exception.
        if previous + len(entries) >= self.commit_index:
            self.replace_entries(previous, entries)


class LogNotSaved(Persistence):
    """Only a leader saves its log, so a follower forgets what it has acknowledged."""

    def replace_entries(self, after: int, entries: list[Body]) -> None:
        self.log[after:] = entries
        if self.role == "leader":
            super().replace_entries(0, list(self.log))


class LocalReads(Persistence):
    """A leader answers reads from its memory, although it may have been deposed."""

    def on_read(self, request: Message) -> None:
        if self.role != "leader":
            return self.submit(request)
        result = self.apply(request.body)
        self.reply(request, result.pop("type"), **result)


class NoDuplicateTable(Retries):
    """A request that is in the log twice takes effect twice. This one is for exercise 10."""

    def apply(self, request: Body) -> Body:
        return self.execute(request)


class OnlyLastDuplicate(Retries):
    """The table compares with `!=`, so a request that arrives after its successor is applied again."""

    def apply(self, request: Body) -> Body:
        seq, reply = self.sessions.get(request["client"], (0, {}))
        if request["seq"] != seq:
            reply = self.execute(request)
            self.sessions[request["client"]] = (request["seq"], reply)
        return reply


class ReducesEarly(MapReduce):
    """The reduce phase begins when the last map task is handed out, and not when it is done."""

    def on_get_task(self, request: Message) -> None:
        if self.job and self.phase == "map" and min(self.due_ms.values()) > self.now:
            self.end_phase(self.job)
        super().on_get_task(request)


class NoTaskTimeout(MapReduce):
    """A task is handed out only once."""

    def on_get_task(self, request: Message) -> None:
        super().on_get_task(request)
        self.due_ms = {index: due_ms if due_ms <= self.now else sys.maxsize for index, due_ms in self.due_ms.items()}


class OldPhaseReported(MapReduce):
    """A late report of a map task counts for the reduce task with the same index."""

    def on_task_done(self, report: Message) -> None:
        report.body["phase"] = self.phase
        super().on_task_done(report)


class ReportsCounted(MapReduce):
    """The coordinator counts the reports of a phase, so that a duplicate stands for another task."""

    def on_task_done(self, report: Message) -> None:
        if report["index"] not in self.due_ms and self.due_ms:
            report.body["index"] = max(self.due_ms)
        super().on_task_done(report)


class SharedFileNames(MapReduce):
    """All jobs use the same intermediate files, which a late worker overwrites."""

    def intermediate(self, job: int, map_index: int, reduce_index: int) -> str:
        return super().intermediate(0, map_index, reduce_index)


class OneWorker(MapReduce):
    """Only n1 gets tasks."""

    def on_get_task(self, request: Message) -> None:
        if request.src == "n1":
            super().on_get_task(request)


class CoordinatorWorks(MapReduce):
    """The coordinator is also a worker."""

    def on_word_count(self, request: Message) -> None:
        super().on_word_count(request)
        self.on_poll_timer()


class NeverCompacts(Snapshots):
    """A node takes no snapshot."""

    def commit(self, index: int) -> None:
        Retries.commit(self, index)


class SnapshotNeverSent(Snapshots):
    """A follower that needs deleted entries gets nothing."""

    def send_entries(self, peer: str) -> None:
        if self.next_index[peer] > self.tail.snapshot_index:
            super().send_entries(peer)


class TableNotInSnapshot(Snapshots):
    """The snapshot lacks the table of duplicates."""

    def capture(self) -> Body:
        return {**super().capture(), "sessions": {}}


class SnapshotNotRestored(Snapshots):
    """A follower takes the position of the leader's snapshot, and keeps its own state machine."""

    def install(self, index: int, term: int, data: Body) -> None:
        super().install(index, term, self.capture())


class InstalledNotSaved(Snapshots):
    """A follower keeps the leader's snapshot only in memory."""

    def install(self, index: int, term: int, data: Body) -> None:
        saved = self.load("snapshot", {"index": 0, "term": 0, "data": self.snapshot})
        super().install(index, term, data)
        self.store("snapshot", saved)


class StaleSnapshotInstalled(Snapshots):
    """A follower installs a snapshot although it has applied later entries."""

    def on_install_snapshot(self, request: Message) -> None:
        super().on_install_snapshot(request)
        if request["term"] == self.current_term and request["lastIncludedIndex"] >= self.tail.snapshot_index:
            self.install(request["lastIncludedIndex"], request["lastIncludedTerm"], request["data"])


class InstallDropsLog(Snapshots):
    """A follower discards its whole log for the leader's snapshot, even if the log goes further."""

    def install(self, index: int, term: int, data: Body) -> None:
        self.tail.entries.clear()
        super().install(index, term, data)


class OldEntriesKept(Snapshots):
    """Entries leave the log in memory, and stay in the storage."""

    def replace_entries(self, after: int, entries: list[Body]) -> None:
        super().replace_entries(after, entries)
        for index, entry in enumerate(entries, after + 1):
            self.store(f"entry {index}", entry)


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


# The exercise, the program, and the problem that the check reports.
MISTAKES: dict[str, tuple[int, type[Node], str]] = {
    "commits-discarded": (6, CommitsDiscarded, "lost commit"),
    "heartbeat-ignored": (7, HeartbeatIgnored, "a healthy leader is deposed"),
    "old-votes-counted": (7, OldVotesCounted, "a leader without a majority"),
    "vote-keeps-timer": (7, VoteKeepsTimer, "an election right after a vote"),
    "stores-nothing": (8, StoresNothing, "no progress"),
    "cas-always-fails": (8, CasAlwaysFails, "not linearizable"),
    "refused-cas-applied": (8, RefusedCasApplied, "not linearizable"),
    "one-dictionary": (8, OneDictionary, "a majority makes no progress"),
    "waits-for-all": (8, WaitsForAll, "a majority makes no progress"),
    "first-ack-commits": (8, FirstAckCommits, "a committed entry is not on a majority"),
    "commit-bound-by-length": (8, CommitBoundByLength, "two entries are committed at one index"),
    "old-replies-counted": (8, OldRepliesCounted, "a committed entry is not on a majority"),
    "uses-service": (9, UsesService, "a service is used"),
    "own-vote-not-saved": (9, OwnVoteNotSaved, "a term goes backwards"),
    "vote-not-saved": (9, VoteNotSaved, "two votes in one term"),
    "old-term-committed": (9, OldTermCommitted, "a leader lacks a committed entry"),
    "old-term-committed-slowly": (9, OldTermCommittedSlowly, "a leader lacks a committed entry"),
    "longer-log-wins": (9, LongerLogWins, "a leader lacks a committed entry"),
    "log-always-truncated": (9, LogAlwaysTruncated, "an accepted entry is lost"),
    "log-not-saved": (9, LogNotSaved, "an accepted entry is lost"),
    "local-reads": (9, LocalReads, "not linearizable"),
    "no-duplicate-table": (10, NoDuplicateTable, "not linearizable"),
    "only-last-duplicate": (10, OnlyLastDuplicate, "not linearizable"),
    "reduces-early": (11, ReducesEarly, "an output is wrong"),
    "no-task-timeout": (11, NoTaskTimeout, "a job does not end"),
    "old-phase-reported": (11, OldPhaseReported, "a job ends without its output"),
    "reports-counted": (11, ReportsCounted, "an output is wrong"),
    "shared-file-names": (11, SharedFileNames, "an output is wrong"),
    "one-worker": (11, OneWorker, "the work is not spread"),
    "coordinator-works": (11, CoordinatorWorks, "the coordinator runs a task"),
    "never-compacts": (12, NeverCompacts, "the log is not compacted"),
    "snapshot-never-sent": (12, SnapshotNeverSent, "a majority makes no progress"),
    "table-not-in-snapshot": (12, TableNotInSnapshot, "not linearizable"),
    "snapshot-not-restored": (12, SnapshotNotRestored, "not linearizable"),
    "installed-not-saved": (12, InstalledNotSaved, "a snapshot is lost"),
    "stale-snapshot-installed": (12, StaleSnapshotInstalled, "a node returns to an older state"),
    "install-drops-log": (12, InstallDropsLog, "a snapshot deletes later entries"),
    "old-entries-kept": (12, OldEntriesKept, "the stored state grows"),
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

if __name__ == "__main__":
    if sys.argv[1:] == ["--list"]:
        for name, (exercise, _, problem) in MISTAKES.items():
            print(name, exercise, problem)
    elif len(sys.argv) == 2 and sys.argv[1] in MISTAKES:
        run(MISTAKES[sys.argv[1]][1])
    else:
        sys.exit(f"name one mistake: {', '.join(MISTAKES)}")
