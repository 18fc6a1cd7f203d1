"""Small messages that all members of a group put into one order: corosync's closed process groups, and synod's."""

import os
import shutil
import subprocess
import time

import cluster as local
from lan import Lan

BYTES = 64
# Seconds in which a group must have formed, or has a rate of 0.
PATIENCE = 5

CONFIG = """
totem {{
  version: 2
  cluster_name: bench
  transport: knet
  crypto_cipher: none
  crypto_hash: none
  # A lost token stops everybody until it is sent again: as soon as corosync allows, and as often as it takes.
  token_retransmit: 30
  hold: 30
  token_retransmits_before_loss_const: 100
}}
nodelist {{
{nodes}
}}
# They share the processors with their clients: whoever has priority in real time starves the others.
system {{
  sched_rr: no
}}
logging {{
  to_stderr: yes
  to_syslog: no
}}
"""


def rate_of(members):
    """The median of the rates that these processes print."""
    return local.median(float(member.stdout.readline().strip() or 0) for member in members)


def corosync(lan, count, folder, losses, args):
    """The rates of all rounds at each loss, by a daemon and a client in C on each host."""
    node = "  node {{\n    ring0_addr: {}\n    nodeid: {}\n    name: n{}\n  }}"
    nodes = (node.format(Lan.address(place), place + 1, place + 1) for place in range(count))
    config = folder / "corosync.conf"
    config.write_text(CONFIG.format(nodes="\n".join(nodes)))
    # Each daemon and its client have the places to themselves by which they find each other. A line starts a round.
    script = f"""
        for dir in /run /dev/shm /var/lib/corosync; do mount -t tmpfs none $dir || exit 1; done
        corosync -f -c {config} 2>/dev/null </dev/null & daemon=$!
        while read -r; do timeout {PATIENCE + args.seconds} {folder}/cpg {args.seconds} {BYTES} {count} || echo 0; done
        kill -9 $daemon
    """
    lan.lose(0, 0)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    members = [lan.start(place, ["bash", "-c", script], **pipes) for place in range(count)]
    time.sleep(8)

    def rate(loss, seed):
        lan.lose(loss / 100, seed)
        for member in members:
            print(file=member.stdin)
        return rate_of(members)

    rates = {loss: [rate(loss, seed) for seed in range(args.rounds)] for loss in losses}
    for member in members:
        member.communicate()
    return rates


def synod(start, hosts, program, args):
    """The rate of one round of `synod-cast-server`, whose members `start` starts by their place."""
    command = lambda place: ["env", "SYNOD_INSECURE=true", "timeout", PATIENCE + args.seconds, program, args.seconds, BYTES, place, *hosts]  # noqa: E731
    members = [start(place, list(map(str, command(place))), stdout=subprocess.PIPE, text=True) for place in range(len(hosts))]
    rate = rate_of(members)
    for member in members:
        member.wait()
    return rate


def member():
    """The program that is a member of `synod-cast-server`; built first, unless CAST_RATE names it."""
    if "CAST_RATE" in os.environ:
        return os.environ["CAST_RATE"]
    subprocess.run("cargo build --release --quiet -p synod-cast-server -F measure --example rate".split(), cwd=local.ROOT, check=True)
    return local.target() / "release/examples/rate"


def table(lan, folder, here, args):
    build = ["cc", "-O2", "-o", folder / "cpg", here / "cpg.c", "-lcpg"]
    has_corosync = shutil.which("corosync") and subprocess.run(build).returncode == 0
    program = member()
    spread = lambda rates: f"{local.median(rates):,.0f} ({min(rates):,.0f} to {max(rates):,.0f})"  # noqa: E731
    print(f"\n{BYTES}-byte messages a second in total order, median of {args.rounds} runs of {args.seconds:g} s\n")
    print("| members | loss | corosync | synod | ratio |\n|---|---|---|---|---|")
    for count in (1 + receivers for receivers in args.receivers):
        theirs = corosync(lan, count, folder, args.loss, args) if has_corosync else {}
        for loss in args.loss:
            ours = []
            for seed in range(args.rounds):
                lan.lose(loss / 100, seed)
                ours.append(synod(lan.start, [f"{Lan.address(place)}:17490" for place in range(count)], program, args))
            base = local.median(theirs.get(loss, []))
            ratio = f"{local.median(ours) / base:.1f}" if base > 0 else "-"
            print(f"| {count} | {loss:g} % | {spread(theirs[loss]) if theirs else '-'} | {spread(ours)} | {ratio} |", flush=True)
    here = lambda _, command, **options: subprocess.Popen(command, **options)  # noqa: E731
    hosts = [f"127.0.0.1:{port}" for port in range(17490, 17494)]
    print(f"\nfour members of synod on loopback: {spread([synod(here, hosts, program, args) for _ in range(args.rounds)])}")
