"""Keeps the published figures in `figures.jsonl`, and writes the tables of the manual and the READMEs from that file.

    python3 benches/report.py    writes the tables again, without measuring
"""

import json
import math
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path

import cluster as local
from results import FLUSH_MS, ROUND_TRIP_MS, Comparison

FIGURES = local.ROOT / "benches" / "figures.jsonl"
PAGE = local.ROOT / "docs" / "reference" / "benchmarks.md"
OTHERS_PAGE = local.ROOT / "benches" / "README.md"
README = local.ROOT / "README.md"
# The names of the benchmarks of `benches/all disks` begin with one of these.
DISKS = ["fast", "slow"]

# The rounded figures of a comparison, and where they come from.
Row = dict[str, str]


def rounded(value: float, digits: int) -> str:
    """The value with this many significant digits, and without an exponent."""
    decimals = digits - 1 - math.floor(math.log10(value))
    return f"{round(value, decimals):,.{max(decimals, 0)}f}"


def with_range(values: Sequence[float]) -> str:
    return f"{rounded(statistics.median(values), 2)} ({rounded(min(values), 2)} to {rounded(max(values), 2)})"


def median(figures: Sequence[float]) -> str:
    return rounded(statistics.median(figures), 3) if figures else ""


def cells(comparison: Comparison) -> Row:
    """The figures of a comparison, without those that were not measured."""
    row = {
        "work": comparison.work,
        "shape": comparison.shape,
        "peer": comparison.peer,
        "unit": comparison.unit,
        "ours": median(comparison.ours),
        "theirs": median(comparison.theirs),
        "ratio": with_range(comparison.ratios()),
        "earlier": median(comparison.earlier),
        "ratio_to_earlier": with_range(comparison.ratios_to(comparison.earlier)) if comparison.earlier else "",
        "ours_p99_ms": median(comparison.ours_p99_ms),
        "theirs_p99_ms": median(comparison.theirs_p99_ms),
        "earlier_p99_ms": median(comparison.earlier_p99_ms),
    }
    return {column: cell for column, cell in row.items() if cell}


def sentence(comparison: Comparison) -> str:
    return "; ".join(f"{column}: {cell}" for column, cell in cells(comparison).items())


def table(rows: Sequence[Mapping[str, str]]) -> str:
    columns = list(dict.fromkeys(column for row in rows for column in row))
    lines = [f"| {' | '.join(columns)} |", "|---" * len(columns) + "|"]
    return "\n".join(lines + [f"| {' | '.join(row.get(column, '') for column in columns)} |" for row in rows])


def disk(row: Row) -> str | None:
    prefix = row["benchmark"].partition("-")[0]
    return prefix if prefix in DISKS else None


def title(row: Row) -> str:
    return row["work"] + (f" ({row['shape']})" if "shape" in row else "")


def marked(ratio: str) -> str:
    """A ratio whose median is a loss is bold."""
    middle, space, spread = ratio.partition(" ")
    return f"**{middle}**{space}{spread}" if float(middle.replace(",", "")) < 1 else ratio


def own_disk(rows: list[Row]) -> str:
    syncs_us = sorted({int(row["sync_us"]) for row in rows})
    sync = f"{syncs_us[0]:,}" + f" to {syncs_us[-1]:,}" * (len(syncs_us) > 1)
    return f"The machine's own disk syncs 4 KiB in {sync} µs."


def origin(rows: list[Row]) -> str:
    """Names the commit and the machine of most benchmarks, and then the benchmarks that differ."""
    benchmarks: dict[str, dict[str, None]] = {}
    for row in rows:
        benchmarks.setdefault(f"at commit {row['commit']} on {row['processor']}", {})[f"`{row['benchmark']}`"] = None
    usual, *others = sorted(benchmarks, key=lambda place: -len(benchmarks[place]))
    exceptions = [f"The rows of {' and '.join(benchmarks[place])} were measured {place}." for place in others]
    return " ".join([f"Measured {usual}.", *exceptions, own_disk(rows)])


def short_origin(rows: list[Row]) -> str:
    """Names the commits and the machines, and links to the page that says which rows belong to each."""
    commits = list(dict.fromkeys(row["commit"] for row in rows))
    processors = " and ".join(dict.fromkeys(row["processor"] for row in rows))
    noun = "commits" if len(commits) > 1 else "commit"
    link = f"{PAGE.relative_to(local.ROOT)}#writes-on-a-fast-and-a-slow-disk"
    return f"It was [measured]({link}) at {noun} {' and '.join(commits)}, on {processors}.\n{own_disk(rows)}"


def disks_table(rows: list[Row]) -> str:
    # The two disks of a load are neighbours.
    titles = [title(row) for row in rows]
    return table([
        {
            "write": title(row),
            "disk": str(disk(row)),
            "synod, per second": row["ours"],
            "peer": row["theirs"],
            "ratio": marked(row["ratio"]),
            "p99 of both, ms": f"{row['ours_p99_ms']}; {row['theirs_p99_ms']}",
        }
        for row in sorted(rows, key=lambda row: (titles.index(title(row)), disk(row)))
    ])  # fmt: skip


def others_table(rows: list[Row]) -> str:
    return table([
        {
            "work": title(row),
            "synod": f"{row['ours']} {row['unit']}",
            "peer": f"{row['peer']}: {row['theirs']}",
            "ratio": marked(row["ratio"]),
            "commit": row["commit"],
        }
        for row in rows
    ])  # fmt: skip


def readme_table(rows: list[Row]) -> str:
    """A line for each work that ran on both disks, with the median ratio for each number of clients."""
    lines = []
    for work in dict.fromkeys(row["work"] for row in rows):
        fast, slow = ([row for row in rows if row["work"] == work and disk(row) == kind] for kind in DISKS)
        if fast and slow:
            ratios = [" / ".join(marked(row["ratio"].split()[0]) for row in each) for each in (fast, slow)]
            clients = " / ".join(row["shape"].split()[0] for row in fast)
            lines.append({"write": work, "clients": clients, "peer": fast[0]["peer"], "fast disk": ratios[0], "slow disk": ratios[1]})
    if not lines:
        return ""
    return (
        f"The table has synod's rate divided by the peer's, and losses are bold. {short_origin(rows)} "
        f"The slow disk is emulated: a flush takes {FLUSH_MS} ms, and a round trip on the network {ROUND_TRIP_MS} ms.\n\n{table(lines)}"
    )


def replace_generated(page: Path, name: str, generated: str) -> None:
    begin, end = f"<!-- benches/all writes {name} from here -->", "<!-- benches/all writes up to here -->"
    before, rest = page.read_text().split(begin)
    _, after = rest.split(end, 1)
    page.write_text(f"{before}{begin}\n{generated}\n\n{end}{after}")


def read() -> list[Row]:
    return [json.loads(line) for line in FIGURES.read_text().splitlines()]


def keep(rows: list[Row], benchmarks: list[str]) -> None:
    """Replaces the published rows of the benchmark that has produced `rows`. `benchmarks` has all names in order."""
    others = [row for row in read() if row["benchmark"] in benchmarks and row["benchmark"] != rows[0]["benchmark"]]
    ordered = sorted(others + rows, key=lambda row: benchmarks.index(row["benchmark"]))
    FIGURES.write_text("".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ordered))


def write() -> None:
    on_disks, others = [row for row in read() if disk(row)], [row for row in read() if not disk(row)]
    replace_generated(OTHERS_PAGE, "the other figures", f"{origin(others)}\n\n{others_table(others)}")
    if on_disks:
        # A row that compares synod with itself has no version at the end of its peer.
        peers = ", ".join(dict.fromkeys(row["peer"] for row in on_disks if row["peer"][-1].isdigit()))
        replace_generated(PAGE, "the figures of both disks", f"{origin(on_disks)} The peers are {peers}.\n\n{disks_table(on_disks)}")
    if summary := readme_table(on_disks):
        replace_generated(README, "the figures of both disks", summary)


if __name__ == "__main__":
    write()
