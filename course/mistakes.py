#!/usr/bin/env python3
"""Classic mistakes, each as a small change to a solution. The tests and teachers use them.

For example: synod lab check 9 --bin mistakes.py -- vote-not-saved

`mistakes.py --list` prints each mistake with its exercise and the problem that the check reports.
"""

from __future__ import annotations

import sys

import mistakes_mapreduce
import mistakes_paxos
import mistakes_raft
import mistakes_snapshots
from ex06_log import Log
from synod_lab import Message, Node, run


class CommitsDiscarded(Log):
    """Committed offsets are acknowledged, and not kept."""

    def on_commit_offsets(self, request: Message) -> None:
        self.reply(request, "commit_offsets_ok")


# The exercise, the program, and the problem that the check reports.
MISTAKES: dict[str, tuple[int, type[Node], str]] = {
    "commits-discarded": (6, CommitsDiscarded, "lost commit"),
    **mistakes_raft.MISTAKES,
    **mistakes_mapreduce.MISTAKES,
    **mistakes_snapshots.MISTAKES,
    **mistakes_paxos.MISTAKES,
}

if __name__ == "__main__":
    if sys.argv[1:] == ["--list"]:
        for name, (exercise, _, problem) in MISTAKES.items():
            print(name, exercise, problem)
    elif len(sys.argv) == 2 and sys.argv[1] in MISTAKES:
        run(MISTAKES[sys.argv[1]][1])
    else:
        sys.exit(f"name one mistake: {', '.join(MISTAKES)}")
