"""Runs a job of synod on Spark. `synod job --run-on spark://…` submits this file.

Synod's own program runs every attempt, so the output is that of a local run. Spark schedules and
retries the attempts, and moves their output in pieces.

The only argument is a folder with `settings.json`, the program `synod` and the job's `bundle`. The
driver appends events to the file `events` there, and stops when the file `alive` is unlocked.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import queue
import signal
import subprocess
import sys
import tempfile
import threading
import zlib
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pyspark import (
    RDD,
    Accumulator,
    AccumulatorParam,
    Broadcast,
    SparkContext,
    SparkFiles,
    StorageLevel,
    TaskContext,
)

PIECE_BYTES = 256 << 10
# The driver holds this much of the result in memory at a time.
FETCH_BYTES = 32 << 20
# The end of an attempt's log that is sent to the submitter.
LOG_BYTES = 64 << 10
# The offset of the piece that describes a task's whole output.
SUMMARY = -1

# Spark 3.5 supports Python 3.8, which cannot evaluate `dict[...]`.
if TYPE_CHECKING:
    Json = dict[str, Any]
    # A task's number, an offset in its output, and the bytes there.
    Piece = tuple[int, int, bytes]
    EventsParam = AccumulatorParam[list[Json]]
else:
    EventsParam = AccumulatorParam


class Concatenation(EventsParam):
    """Collects the events of attempts."""

    def zero(self, value: list[Json]) -> list[Json]:
        return []

    def addInPlace(self, value1: list[Json], value2: list[Json]) -> list[Json]:
        value1.extend(value2)
        return value1


def pieces(task: int, path: str, start: int, end: int) -> Iterator[Piece]:
    """A range of a file. An empty range gives one empty piece."""
    with open(path, "rb") as file:
        file.seek(start)
        for offset in range(0, max(end - start, 1), PIECE_BYTES):
            yield task, offset, file.read(min(PIECE_BYTES, end - start - offset))


def write_piece(path: Path, offset: int, data: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o666), "wb") as file:
        file.seek(offset)
        file.write(data)


def checksum(path: str | Path) -> int:
    crc = 0
    with open(path, "rb") as file:
        while data := file.read(PIECE_BYTES):
            crc = zlib.crc32(data, crc)
    return crc


def local_folder() -> str:
    """A folder of this executor, which Spark removes with the application."""
    return os.environ["SPARK_LOCAL_DIRS"].split(",")[0]


class Job:
    """The part of the job that runs on executors."""

    def __init__(self, settings: Json, secrets: Broadcast[Json], events: Accumulator[list[Json]]) -> None:
        self.settings, self.secrets, self.events = settings, secrets, events

    def map(self, number: int) -> Iterator[tuple[int, Piece]]:
        """The pieces of a map's output, by the number of their reduce task."""
        with tempfile.TemporaryDirectory(dir=local_folder()) as scratch:
            done = self.attempt("Map", number, Path(scratch), [])
            if done and not self.settings["reduces"]:
                yield from self.result(number, done)
            elif done:
                for reduce, segment in enumerate(done["segments"]):
                    for piece in pieces(number, done["path"], segment["start"], segment["end"]):
                        yield reduce, piece

    def reduce(self, number: int, shuffled: Iterable[tuple[int, Piece]]) -> Iterator[tuple[int, Piece]]:
        with tempfile.TemporaryDirectory(dir=local_folder()) as scratch:
            for _, (source, offset, data) in shuffled:
                write_piece(Path(scratch, f"segment-{source}"), offset, data)
            segments = [os.path.join(scratch, f"segment-{source}") for source in range(self.settings["maps"])]
            # A map that has failed for good sends nothing, and the job is about to be cancelled.
            if all(map(os.path.exists, segments)) and (done := self.attempt("Reduce", number, Path(scratch), segments)):
                yield from self.result(number, done)

    def result(self, number: int, done: Json) -> Iterator[tuple[int, Piece]]:
        """A part of the job's result. Only its summary is needed if the attempt has uploaded it."""
        summary = {"attempt": done["attempt"], "output": done["output"], "name": Path(done["path"]).name}
        if not self.settings["upload_to"]:
            summary["checksum"] = checksum(done["path"])
            yield from ((number, piece) for piece in pieces(number, done["path"], 0, os.path.getsize(done["path"])))
        yield number, (number, SUMMARY, json.dumps(summary).encode())

    def attempt(self, phase: str, number: int, scratch: Path, segments: list[str]) -> Json | None:
        """Runs an attempt. Raises if Spark should retry it, and returns None if the job has failed."""
        context = TaskContext.get()
        assert context is not None
        attempt = {"task": {"phase": phase, "number": number}, "epoch": 1, "nth": context.taskAttemptId()}
        request = {
            "attempt": attempt,
            "failures": context.attemptNumber(),
            "is_last": context.attemptNumber() + 1 >= self.settings["max_attempts"],
            "bundle": os.path.abspath(SparkFiles.get("bundle")),
            "folder": os.path.join(local_folder(), "synod-job"),
            "scratch": str(scratch),
            "segments": segments,
            "upload_to": self.settings["upload_to"],
        }
        with open(scratch / "log", "a+b") as log:
            reply = self.run_synod(request, scratch, log.fileno())
            log.seek(max(0, log.seek(0, os.SEEK_END) - LOG_BYTES))
            event = {"attempt": attempt, "log": log.read().decode(errors="replace")}
        if "Ok" in reply:
            self.events.add([{"Done": {**event, "output": reply["Ok"]["output"]}}])
            return {**reply["Ok"], "attempt": attempt}
        if "Fatal" not in reply["Err"] and not request["is_last"]:
            raise RuntimeError(reply["Err"])
        self.events.add([{"Failed": {**event, "failure": reply["Err"]}}])
        return None

    def run_synod(self, request: Json, scratch: Path, log: int) -> Json:
        environment = {name: value for name, value in os.environ.items() if not name.startswith("SYNOD_")}
        environment.update(self.secrets.value["variables"])
        for name, content in self.secrets.value["files"].items():
            (scratch / name).write_bytes(content)
            environment[name] = str(scratch / name)
        command = [os.path.abspath(SparkFiles.get("synod")), "job", "spark-attempt"]
        pipe = subprocess.PIPE
        try:
            child = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, env=environment, start_new_session=True)
        except OSError as error:
            return {"Err": {"Task": f"an executor cannot run the submitter's program synod: {error}"}}
        # The attempt ends with its programs if this process dies, because its input is closed.
        with child:
            assert child.stdin and child.stdout
            with contextlib.suppress(BrokenPipeError):
                child.stdin.write(json.dumps(request).encode() + b"\n")
                child.stdin.flush()
            reply = child.stdout.read()
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
        if reply.endswith(b"\n"):
            return dict(json.loads(reply))
        why = self.settings["exit_codes"].get(str(child.returncode), f"the attempt ended with status {child.returncode}")
        return {"Err": {"Task": why}}


def fetch(result: RDD[tuple[int, Piece]], summaries: dict[int, Json], folder: Path) -> None:
    """Copies the result into the submitter's folder."""
    first_piece, count = {}, 0
    for number, summary in sorted(summaries.items()):
        first_piece[number] = count
        count += sum(summary["output"]["sizes"]) // PIECE_BYTES + 1
    data = result.values().filter(lambda piece: piece[1] != SUMMARY)
    total_bytes = sum(sum(summary["output"]["sizes"]) for summary in summaries.values())
    fetched: Iterable[Piece]
    if total_bytes <= FETCH_BYTES:
        fetched = data.collect()
    else:
        numbered = data.keyBy(lambda piece: first_piece[piece[0]] + piece[1] // PIECE_BYTES)
        fetched = numbered.partitionBy(total_bytes // FETCH_BYTES + 1, int).values().toLocalIterator()
    for number, offset, content in fetched:
        write_piece(folder / summaries[number]["name"], offset, content)
    for summary in summaries.values():
        if checksum(folder / summary["name"]) != summary["checksum"]:
            raise RuntimeError(f"{summary['name']} was lost with its executor, and its repetition gave other output")


def run(spark: SparkContext, folder: Path, settings: Json, events: Accumulator[list[Json]]) -> list[Json]:
    """Runs the job, and returns the summary of each part of the result."""
    spark.addFile(str(folder / "synod"))
    spark.addFile(str(folder / "bundle"))
    # Unlike a setting or a file, a broadcast is not shown by Spark's pages.
    variables = {name: os.environ[name] for name in settings["variables"] if name in os.environ}
    files = {name: Path(path).read_bytes() for name, path in settings["files"].items()}
    job = Job(settings, spark.broadcast({"variables": variables, "files": files}), events)
    maps, reduces = settings["maps"], settings["reduces"]
    result = spark.parallelize(range(maps), max(maps, 1)).flatMap(job.map)
    if reduces:
        result = result.partitionBy(reduces, int).mapPartitionsWithIndex(job.reduce)
    result.persist(StorageLevel.DISK_ONLY)
    described = result.values().filter(lambda piece: piece[1] == SUMMARY).collect()
    summaries = {number: json.loads(summary) for number, _, summary in described}
    if not settings["upload_to"] and len(summaries) == (reduces or maps):
        fetch(result, summaries, Path(settings["scratch"]))
    return list(summaries.values())


def main(folder: Path) -> None:
    settings = json.loads((folder / "settings.json").read_text())
    endings: queue.Queue[Json] = queue.Queue()

    def await_submitter() -> None:
        with open(folder / "alive") as alive:
            fcntl.flock(alive, fcntl.LOCK_EX)
        endings.put({"Error": "the submitter is gone"})

    def guarded(work: partial[list[Json]]) -> None:
        try:
            endings.put({"Result": work()})
        except Exception as error:  # noqa: BLE001 (the submitter reports every error)
            endings.put({"Error": str(error)})

    with open(folder / "events", "a", buffering=1) as out, SparkContext() as spark:
        events: Accumulator[list[Json]] = spark.accumulator([], Concatenation())
        print(json.dumps({"Started": {"page": spark.uiWebUrl}}), file=out)
        threading.Thread(target=await_submitter, daemon=True).start()
        threading.Thread(target=guarded, args=[partial(run, spark, folder, settings, events)], daemon=True).start()
        ending = None
        while ending is None:
            with contextlib.suppress(queue.Empty):
                ending = endings.get(timeout=0.2)
            new = events.value[:]
            del events.value[: len(new)]
            out.writelines(json.dumps(event) + "\n" for event in new)
        print(json.dumps(ending), file=out)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
