"""The headline figures, on their way from a benchmark to `benches/all`."""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

# Names the file that collects the figures, one JSON object per line.
VARIABLE = "BENCH_RESULTS"
MIN_ROUNDS = 3


class Comparison(NamedTuple):
    """One load on synod and on a peer. Both lists have one figure per round, in the order of the rounds."""

    work: str
    peer: str
    unit: str
    ours: Sequence[float]
    theirs: Sequence[float]
    # False for costs, such as seconds or bytes.
    more_is_better: bool = True

    def ratios(self) -> list[float]:
        """How many times better synod was in each round."""
        pairs = zip(self.ours, self.theirs, strict=True)
        return [ours / theirs if self.more_is_better else theirs / ours for ours, theirs in pairs]


def record(comparison: Comparison) -> None:
    """Passes the figures to `benches/all`. Does nothing in a benchmark that was started by hand."""
    if VARIABLE not in os.environ:
        return
    if len(comparison.ratios()) < MIN_ROUNDS:
        raise SystemExit(f"{comparison.work}: a headline figure needs {MIN_ROUNDS} rounds")
    with open(os.environ[VARIABLE], "a") as file:
        print(json.dumps(comparison._asdict()), file=file)


def read(path: Path) -> list[Comparison]:
    return [Comparison(**json.loads(line)) for line in path.read_text().splitlines()]
