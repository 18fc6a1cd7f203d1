"""Mistakes in MapReduce (exercise 11), for mistakes.py."""

from __future__ import annotations

import sys

from ex11_mapreduce import MapReduce
from synod_lab import Message, Node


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


MISTAKES: dict[str, tuple[int, type[Node], str]] = {
    "reduces-early": (11, ReducesEarly, "an output is wrong"),
    "no-task-timeout": (11, NoTaskTimeout, "a job does not end"),
    "old-phase-reported": (11, OldPhaseReported, "a job ends without its output"),
    "reports-counted": (11, ReportsCounted, "an output is wrong"),
    "shared-file-names": (11, SharedFileNames, "an output is wrong"),
    "one-worker": (11, OneWorker, "the work is not spread"),
    "coordinator-works": (11, CoordinatorWorks, "the coordinator runs a task"),
}
