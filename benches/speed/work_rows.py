"""The queue, tasks and jobs. No server of Mesos or Hadoop is packaged for Debian or conda-forge, so only the queue has a peer."""

import loads
import redis_rows
import rounds
from sides import Group, Prepare, Row, Side, run

LINE = "to be or not to be, that is the question\n"


def count_words(lines: int) -> Prepare:
    def prepare(side: Side, clients: int) -> rounds.Load:
        run(*side.command("fs", "put", "-", f"/{lines}.txt"), text=LINE * rounds.scaled(lines))
        return loads.command("job", "count", f"synod:///{lines}.txt", "--run-on", "cluster")(side, clients)

    return prepare


def queue_at_follower(side: Side, clients: int) -> rounds.Load:
    """`synod bench` prefers the leader, so it gets a cluster file that lists only a follower."""
    head, *nodes = (side.folder / "data/cluster.toml").read_text().split("[[node]]")
    file = side.folder / "follower.toml"
    file.write_text(f"{head}[[node]]{nodes[side.leader_first('queue')[-1]['node'] - 1]}")
    return loads.native("queue", "--cluster", file)(side, clients)


# Each request of the queue is a synced write, like a push to Valkey.
LPUSH = redis_rows.bench("-t lpush")
QUEUE_ROWS = [
    *(Row("queue push, take or done, beside LPUSH", clients, loads.native("queue"), LPUSH) for clients in (1, 32)),
    Row("queue push, take or done at a follower, beside LPUSH", 32, queue_at_follower, LPUSH),
]
ROWS = [
    Row("task, from its submission to its end", 8, loads.native("tasks"), stretch=2),
    Row("command `tasks run --wait`", 1, loads.command("tasks", "run", "--wait", "--", "true")),
    Row("job that counts the words of one line", 1, count_words(1)),
    Row("job that counts the words of 20 MB", 1, count_words(500_000)),
]

GROUPS = [
    Group(lambda side: side.start_synod("queue"), redis_rows.start_valkey, QUEUE_ROWS),
    Group(lambda side: side.start_synod("tasks", "fs", "jobs"), None, ROWS),
]
