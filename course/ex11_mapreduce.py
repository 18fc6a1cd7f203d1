#!/usr/bin/env python3
"""Exercise 11: MapReduce.

Read section 3 of the paper (Dean and Ghemawat, 2004). n0 is the coordinator, and never crashes. The
other nodes are workers, which crash, restart and lag. Messages between nodes are lost, late and
duplicated. A client sends jobs to n0, one at a time and each only once:

    word_count(job, inputs, outputs)   -> word_count_ok   once all outputs exist; never an error

`job` is a new number, and `inputs` and `outputs` are lists of file names. An input is a text of words
with spaces between them. Output r is an object with the total count of each word for which
partition(word, len(outputs)) is r, or {} if there is no such word. The service "files" has the files,
also any that you create. Its messages are never lost.

    read(name)          -> read_ok(data), or error 20 if there is no such file
    write(name, data)   -> write_ok   replaces the file atomically; a crash before the reply may cancel it

The check demands:
- An output is right whenever it is written. Start to reduce only when all maps are done.
- Only workers read inputs and write outputs. Use no other service than "files".
- Without faults, each input is read once and each output written once. All workers take part, and
  both maps and reduces run in parallel. An idle worker must find a waiting task within 1 s.
- Without faults a task takes less than 2 s. Give it to another worker after a timeout of 2 to 10 s.
  The first worker may still finish and report, even during a later job.
- A job ends within 120 s while any one worker is reachable, even one that has failed before.

Check: synod lab check 11
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

from synod_lab import Body, Message, Node, run

COORDINATOR = "n0"
TASK_TIMEOUT_MS = 3000
POLL_INTERVAL_MS = 500


def partition(word: str, count: int) -> int:
    """Returns the number of the output that has this word."""
    return sum(word.encode()) % count


class MapReduce(Node):
    def start(self) -> None:
        # The coordinator's state: the client's request, and the phase, "map" or "reduce".
        self.job: Message | None = None
        self.phase = "map"
        # For each unfinished task of the phase, the time from which it may be given to a worker.
        self.due_ms: dict[int, int] = {}

        self.is_busy = False
        if self.id != COORDINATOR:
            self.on_poll_timer()

    def state(self) -> Body:
        if self.id != COORDINATOR:
            return {"busy": self.is_busy}
        return {"job": self.job["job"] if self.job else None, "phase": self.phase, "unfinished": list(self.due_ms)}

    # The coordinator.

    def on_word_count(self, request: Message) -> None:
        self.job = request
        self.begin_phase("map", len(request["inputs"]))

    def begin_phase(self, phase: str, tasks: int) -> None:
        self.phase = phase
        self.due_ms = dict.fromkeys(range(tasks), self.now)

    def on_get_task(self, request: Message) -> None:
        # solution: if a task is due, send "task" with job, phase, index, inputs and outputs.
        index = next((index for index, due_ms in self.due_ms.items() if due_ms <= self.now), None)
        if self.job is None or index is None:
            return
        # The coordinator sees no difference between a dead worker and a slow one.
        self.due_ms[index] = self.now + TASK_TIMEOUT_MS
        fields = {name: self.job[name] for name in ("job", "inputs", "outputs")}
        self.send(request.src, "task", phase=self.phase, index=index, **fields)
        # end

    def on_task_done(self, report: Message) -> None:
        # solution: note the task, and end the phase or the job. A report may be late, or arrive twice.
        if self.job is None or (report["job"], report["phase"]) != (self.job["job"], self.phase):
            return
        # Every attempt at a task writes the same data, so the first report of any worker counts.
        self.due_ms.pop(report["index"], None)
        if not self.due_ms:
            self.end_phase(self.job)
        # end

    def end_phase(self, job: Message) -> None:
        if self.phase == "map":
            self.begin_phase("reduce", len(job["outputs"]))
        else:
            self.reply(job, "word_count_ok")
            self.job = None

    # A worker.

    def on_poll_timer(self) -> None:
        if not self.is_busy:
            self.send(COORDINATOR, "get_task")
        self.set_timer("poll", POLL_INTERVAL_MS)

    def on_task(self, task: Message) -> None:
        if self.is_busy:
            return
        self.is_busy = True
        if task["phase"] == "map":
            self.run_map(task)
        else:
            self.run_reduce(task)

    def run_map(self, task: Message) -> None:
        # solution: count the words of one input, write files for the reduce tasks, and call finish().
        def count(texts: list[Any]) -> None:
            files: dict[str, Counter[str]] = {}
            for word in texts[0].split():
                name = self.intermediate(task["job"], task["index"], partition(word, len(task["outputs"])))
                files.setdefault(name, Counter())[word] += 1
            self.write_files(files, lambda: self.finish(task))

        self.read_files([task["inputs"][task["index"]]], count)
        # end

    def run_reduce(self, task: Message) -> None:
        # solution: add up what all map tasks wrote for this output, write it, and call finish().
        def add(parts: list[Any]) -> None:
            # A map task writes no file for an output to which it adds nothing.
            total = sum((Counter(part or {}) for part in parts), Counter[str]())
            self.write_files({task["outputs"][task["index"]]: total}, lambda: self.finish(task))

        maps = range(len(task["inputs"]))
        self.read_files([self.intermediate(task["job"], index, task["index"]) for index in maps], add)
        # end

    def intermediate(self, job: int, map_index: int, reduce_index: int) -> str:
        """Returns the name of the file that a map task writes for a reduce task."""
        # solution: choose a name that a late worker of another task cannot overwrite.
        return f"job {job}, map {map_index}, reduce {reduce_index}"
        # end

    def finish(self, task: Message) -> None:
        # solution: send "task_done" with what identifies the task, and ask for the next one.
        # If the report is lost, the task runs again after its timeout.
        self.send(COORDINATOR, "task_done", job=task["job"], phase=task["phase"], index=task["index"])
        self.is_busy = False
        self.on_poll_timer()
        # end

    def read_files(self, names: list[str], then: Callable[[list[Any]], None]) -> None:
        """Calls `then` with the data of these files, and None for each that does not exist."""
        self.call_files("read", [{"name": name} for name in names], then)

    def write_files(self, files: dict[str, Any], then: Callable[[], None]) -> None:
        """Calls `then` when all these files are written."""
        self.call_files("write", [{"name": name, "data": data} for name, data in files.items()], lambda _: then())

    def call_files(self, type: str, requests: list[Body], then: Callable[[list[Any]], None]) -> None:
        results: list[Any] = []

        def proceed(reply: Message | None) -> None:
            if reply:
                results.append(reply.body.get("data"))
            if len(results) == len(requests):
                then(results)
            else:
                self.call("files", type, proceed, **requests[len(results)])

        proceed(None)


if __name__ == "__main__":
    run(MapReduce)
