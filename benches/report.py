"""Turns the headline figures into the manual's table and chart."""

import html
import math
import os
import re
import statistics
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import cluster as local
from results import Comparison

PAGE = local.ROOT / "docs" / "reference" / "benchmarks.md"
CHART = local.ROOT / "docs" / "images" / "speed.svg"
BEGIN = "<!-- benches/all writes from here -->"
END = "<!-- benches/all writes up to here -->"

# The chart's layout, in pixels.
WIDTH = 960
ROW = 20
TOP = 56
PLOT_LEFT = 560
PLOT_RIGHT = 820
BETTER, LEVEL, WORSE = "#1a7f37", "#6e7781", "#cf222e"


def rounded(value: float, digits: int) -> str:
    """The value with this many significant digits, and without an exponent."""
    decimals = digits - 1 - math.floor(math.log10(value))
    return f"{round(value, decimals):,.{max(decimals, 0)}f}"


def with_range(values: Sequence[float]) -> str:
    return f"{rounded(statistics.median(values), 2)} ({rounded(min(values), 2)} to {rounded(max(values), 2)})"


def table(comparisons: list[Comparison]) -> str:
    lines = ["| work | peer | unit | synod | the peer | times as good |", "|---|---|---|---|---|---|"]
    for each in comparisons:
        medians = [rounded(statistics.median(figures), 3) for figures in (each.ours, each.theirs)]
        lines.append(f"| {' | '.join([each.work, each.peer, each.unit, *medians, with_range(each.ratios())])} |")
    return "\n".join(lines)


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{html.escape(words)}</text>'


def chart_row(comparison: Comparison, y: int, position: Callable[[float], float]) -> list[str]:
    ratios = comparison.ratios()
    # A range that includes 1 shows no difference.
    colour = BETTER if min(ratios) > 1 else WORSE if max(ratios) < 1 else LEVEL
    low, middle, high = (position(ratio) for ratio in (min(ratios), statistics.median(ratios), max(ratios)))
    return [
        text(10, y + 4, comparison.work.replace("`", "")),
        # The peer's setup follows a comma, and only the table has room for it.
        text(PLOT_LEFT - 15, y + 4, comparison.peer.split(",")[0], "end"),
        f'<path d="M{low:.1f} {y}H{high:.1f}" stroke="{colour}" stroke-width="2"/>',
        f'<circle cx="{middle:.1f}" cy="{y}" r="4" fill="{colour}"/>',
        text(PLOT_RIGHT + 12, y + 4, with_range(ratios)),
    ]


def chart(comparisons: list[Comparison], processor: str) -> str:
    """The ratios on a logarithmic axis, on which twice as good is as far from 1 as half as good."""
    powers = [0, *(math.log2(ratio) for each in comparisons for ratio in each.ratios())]
    first, last = math.floor(min(powers)), math.floor(max(powers)) + 1
    height = TOP + ROW * len(comparisons)

    def position(ratio: float) -> float:
        return PLOT_LEFT + (math.log2(ratio) - first) / (last - first) * (PLOT_RIGHT - PLOT_LEFT)

    shapes = [
        f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        text(10, 18, f"How many times as good synod is as its peer: median and range, on {processor}"),
    ]
    for power in range(first, last + 1):
        x = position(2.0**power)
        shapes.append(f'<path d="M{x:.0f} {TOP - 12}V{height - 8}" stroke="{"#d0d7de" if power else "black"}"/>')
        shapes.append(text(x, TOP - 17, f"{2.0**power:g}", "middle"))
    for index, each in enumerate(comparisons):
        shapes += chart_row(each, TOP + ROW * index, position)
    head = f'viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" font-family="sans-serif" font-size="12"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {head}>', *shapes, "</svg>\n"])


def write(comparisons: list[Comparison], machine: dict[str, Any]) -> None:
    """Replaces the manual's table and chart. `machine` is the output of `synod bench machine`."""
    [model, *_] = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
    processor = f"{os.cpu_count()} cores of {model}"
    sync = machine["sync"][0]
    setting = f"Measured on {processor}, whose disk syncs {sync['bytes']:,} bytes in {sync['p50_us']:.0f} µs."

    before, rest = PAGE.read_text().split(BEGIN)
    _, after = rest.split(END)
    PAGE.write_text(f"{before}{BEGIN}\n{setting}\n\n{table(comparisons)}\n\n{END}{after}")
    CHART.write_text(chart(comparisons, processor))
    print(f"wrote {PAGE.relative_to(local.ROOT)} and {CHART.relative_to(local.ROOT)}")
