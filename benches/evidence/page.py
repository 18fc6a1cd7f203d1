"""Turns the records of runs into the manual's page of results."""

import re
import statistics
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

# One line of JSON. Each has `check`, `commit` and `date`. A run that crashed has `failures`, but no figures.
Record = dict[str, Any]

# The fields that name a run. A later run of the same name replaces an earlier one.
NAME_FIELDS = {
    "swarm": ["subject"],
    "mit": ["engine"],
    "explore": [],
    "bugs": [],
    "torture": ["arguments"],
    "upgrade": ["from", "engine"],
    "soak": ["engine"],
    "fuzz": ["target"],
    "script": ["name"],
}
MIB = 1 << 20
MAX_FAILURE_CHARACTERS = 300
BUG_TESTS = Path(__file__).with_name("injected-bugs.md")

INTRODUCTION = """\
# Test results

<!-- benches/evidence/run writes this page. Do not edit it. -->

[How synod is tested](testing.md) describes the methods, and [`benches/evidence/run`](../../benches/evidence/run) repeats these runs. Each run names the commit that it tested."""


def name(record: Record) -> str:
    return " ".join([record["check"], *(str(record[field]) for field in NAME_FIELDS[record["check"]])])


def untested_bugs(record: Record) -> list[Record]:
    """The injected bugs that the run missed, and for which `BUG_TESTS` names no test."""
    rows = [line.split("|") for line in BUG_TESTS.read_text().splitlines() if line.startswith("| `")]

    def has_test(bug: Record) -> bool:
        # A row without names of rules is a test that loops over all of them.
        cells = (re.findall(r"`(\w+)`", row[2]) for row in rows if f"`{bug['protocol']}`" in row[1])
        return any(not rules or bug["rule"] in rules for rules in cells)

    return [bug for bug in record["bugs"] if bug["seed"] is None and not has_test(bug)]


def failures(record: Record) -> list[str]:
    if record.get("failures"):
        return list(record["failures"])
    if record["check"] == "bugs":
        return [f"{bug['protocol']}: {BUG_TESTS.name} names no test for {bug['rule']}" for bug in untested_bugs(record)]
    if record.get("findings"):
        return [count(record["findings"], "finding")]
    return [] if record.get("ok", True) else ["the check failed"]


def result(record: Record) -> str:
    return "[failed](#failures)" if failures(record) else "ok"


def count(number: int, noun: str) -> str:
    return f"{number:,} {noun}" if number == 1 else f"{number:,} {noun}{'es' if noun.endswith(('sh', 'ch')) else 's'}"


def duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"


def table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    def line(cells: Sequence[object]) -> str:
        return "| " + " | ".join(f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in cells) + " |"

    return "\n".join([line(columns), "|---" * len(columns) + "|", *map(line, rows)])


def runs_table(records: list[Record], columns: Sequence[str], figure: str, cells: Callable[[Record], list[object]]) -> str:
    """One row for each run, between its name and its result. A run without the field `figure` has crashed."""
    rows = []
    for record in records:
        names = [f"`{record[field]}`" for field in NAME_FIELDS[record["check"]]]
        figures = cells(record) if figure in record else [""] * (len(columns) - len(names))
        rows.append([*names, *figures, result(record), record["commit"]])
    return table([*columns, "result", "commit"], rows)


def swarms(records: list[Record]) -> str:
    runs = sum(record.get("runs", 0) for record in records)
    events = sum(record.get("events", 0) for record in records)
    text = f"`synod swarm SUBJECT --seeds RUNS` made {runs:,} runs with {events / 1e6:,.0f} million events."
    text += " A *coverage point* is a rare situation that the runs should reach. Missing one is a failure from 1,000 runs on."

    # Subjects with the same figures share a row. A run that crashed has no figures.
    subjects: dict[tuple[object, ...], list[str]] = {}
    for record in records:
        figures = (record["runs"], len(record["missed"])) if "runs" in record else ("", "")
        subjects.setdefault((*figures, result(record), record["commit"]), []).append(f"`{record['subject']}`")
    rows = [[", ".join(names), *cells] for cells, names in subjects.items()]
    return f"{text}\n\n" + table(["subjects", "runs of each", "coverage points missed", "result", "commit"], rows)


def mit(records: list[Record]) -> str:
    rows = runs_table(records, ["log", "scenarios", "runs"], "runs", lambda run: [run["scenarios"], run["runs"]])
    return f"`synod sim mit` runs [the scenarios of labs 2 and 3](testing.md#mits-lab-tests).\n\n{rows}"


def budget(search: Record) -> str:
    nouns = {"timeouts": "timeout", "crashes": "crash", "losses": "lost message", "duplicates": "duplicate", "stalls": "stall"}
    amounts = [(search["nodes"], "node"), (search["requests"], "request")]
    amounts += [(search["budget"][field], noun) for field, noun in nouns.items()]
    return ", ".join([count(*amount) for amount in amounts if amount[0]] + ["an elected leader"] * search["settled"])


def exploration(records: list[Record]) -> str:
    [record] = records
    searches = record["searches"]
    complete = [search for search in searches if search["complete"]]
    violations = sum(bool(search["broken"]) for search in searches)
    text = f"At {record['commit']}, `synod explore` completed {len(complete)} of {count(len(searches), 'search')}, and found"
    text += f" {count(violations, 'violation')}. This is the largest complete search of each protocol:"
    largest = {search["protocol"]: search for search in sorted(complete, key=lambda search: search["states"])}
    rows = [[f"`{protocol}`", budget(search), search["states"]] for protocol, search in reversed(largest.items())]
    return f"{text}\n\n" + table(["protocol", "budget", "states"], rows)


def injected_bugs(records: list[Record]) -> str:
    [record] = records
    bugs = record["bugs"]
    runs = [bug["seed"] + 1 for bug in bugs if bug["seed"] is not None]
    text = f"At {record['commit']}, `synod sim canaries --seeds {record['seeds']}` found {len(runs)} of {len(bugs)}"
    text += " [injected bugs](testing.md#injected-bugs)"
    text += f", half of them within {count(statistics.median_high(runs), 'run')}." if runs else "."
    if missed := len(bugs) - len(runs):
        untested = len(untested_bugs(record))
        share = f"{missed - untested} of the other {missed}" if untested else f"the other {missed}"
        text += f" [Named tests](../../benches/evidence/{BUG_TESTS.name}) find {share}."
    return text


def torture(records: list[Record]) -> str:
    def cells(run: Record) -> list[object]:
        faults = f"{sum(run['faults'].values()):,}"
        if greeds := run["greeds"]:
            faults += f", of which {sum(greed['met_limit'] for greed in greeds)} used up their resource"
        return [duration(run["elapsed_ms"] / 1000), faults, run["done"], f"{run['slowest_recovery_ms'] / 1000:.1f} s"]

    rows = runs_table(records, ["arguments", "duration", "faults", "successful calls", "slowest recovery"], "done", cells)
    text = "[`synod torture`](torture.md) ran real processes on one machine. `--faults power` cuts the power of all nodes."
    text += " In the other runs of `all`, each fault is one service that tries to use up a shared resource."
    return f"{text}\n\n{rows}"


def upgrades(records: list[Record]) -> str:
    rows = runs_table(records, ["from", "log", "operations"], "operations", lambda run: [run["operations"]])
    return f"`.ci/long upgrades` runs the previous release beside this one, under load. A row holds only for its commit.\n\n{rows}"


def resources(record: Record) -> str:
    rows = []
    # A restart hides a leak, so the other nodes show less. Their failures are listed all the same.
    for trend in (trend for trend in record["trends"] if trend["of"] in ("node 1", "backups")):
        is_size = trend["resource"] in ("memory", "disk")
        figures = [f"{round(trend[field] / (MIB if is_size else 1)):,}" for field in ("earlier", "later", "growth", "limit")]
        rows.append([trend["of"], trend["resource"] + ", MiB" * is_size, *figures])
    text = f"These are the resources on `{record['engine']}`. Node 1 was never restarted."
    if not record["judged"]:
        text += " **The run was too short to judge them.**"
    return f"{text}\n\n" + table(["of", "resource", "second third", "last third", "growth", "limit"], rows)


def soak(records: list[Record]) -> str:
    def cells(run: Record) -> list[object]:
        faults = ", ".join(f"{kind} {number}" for kind, number in sorted(run["faults"].items()))
        return [duration(run["seconds"]), run["steps"], faults, run["backups"], run["restored_items"]]

    columns = ["log", "duration", "successful steps", "faults", "backups", "items equal after the restore"]
    text = "[The soak](testing.md#the-soak) runs one secure cluster with every service. Most steps are a read and a write."
    tables = [runs_table(records, columns, "steps", cells), *(resources(record) for record in records if record["trends"])]
    return "\n\n".join([text, *tables])


def fuzzing(records: list[Record]) -> str:
    text = f"`.ci/fuzz` gave {sum(record['runs'] for record in records):,} inputs to [the targets](testing.md#fuzzing)."
    rows = runs_table(records, ["target", "duration", "inputs"], "runs", lambda run: [duration(run["seconds"]), run["runs"]])
    return f"{text}\n\n{rows}"


SECTIONS = {
    "swarm": ("Simulation", swarms),
    "mit": ("MIT's lab tests", mit),
    "explore": ("Exploration", exploration),
    "bugs": ("Injected bugs", injected_bugs),
    "torture": ("Torture", torture),
    "upgrade": ("Upgrades", upgrades),
    "soak": ("Soak", soak),
    "fuzz": ("Fuzzing", fuzzing),
}


def failure_list(records: list[Record], latest: dict[str, Record]) -> str:
    """Lists every failure, also those of replaced runs: repeating a run until it passes must not hide one."""
    lines = []
    for record in records:
        last = latest[name(record)]
        outcome = "" if failures(last) else f" A later run passed at {last['commit']}."
        for failure in failures(record):
            text = " ".join(failure.replace("`", "'").split())[:MAX_FAILURE_CHARACTERS]
            lines.append(f"- `{name(record)}` at {record['commit']}: `{text}`.{outcome}")
    return "\n".join(dict.fromkeys(lines)) or "None of these runs failed."


def render(records: list[Record]) -> str:
    """The page for these records, which are in the order of their runs."""
    latest = {name(record): record for record in records}
    introduction = INTRODUCTION
    if dates := sorted({record["date"] for record in records}):
        introduction += f" The runs are from {dates[0]}" + (f" to {dates[-1]}." if len(dates) > 1 else ".")

    blocks = [introduction, "## Failures", failure_list(records, latest)]
    for check, (title, section) in SECTIONS.items():
        own = [record for record in latest.values() if record["check"] == check]
        blocks += [f"## {title}", section(own) if own else "This check has not run for this release."]
    return "\n\n".join(blocks) + "\n"
