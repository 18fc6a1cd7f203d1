"""Slow disks and a slow network for the processes of one script. Needs root, a C compiler and Debian's libfuse3-dev."""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import cluster as local
from results import FLUSH_MS, ROUND_TRIP_MS

IS_ISOLATED = "BENCH_IS_ISOLATED"
# The images are sparse.
DISK_BYTES = 16 << 30


def sh(script: str, *arguments: object) -> None:
    subprocess.run(["sh", "-ec", script, "sh", *map(str, arguments)], check=True)


def isolate() -> None:
    """Restarts this script in namespaces of its own. Its routes, mounts and processes then end with it."""
    if IS_ISOLATED not in os.environ:
        if os.geteuid():
            local.skip("only root may emulate disks")
        # A build may need the network.
        os.environ |= {IS_ISOLATED: "1", "SYNOD": os.path.abspath(local.synod())}
        os.execvp("unshare", ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.argv])
    sh("ip link set lo up")


def build(name: str, *libraries: str) -> Path:
    program = Path(local.target(), f"bench-{name}").resolve()
    program.parent.mkdir(parents=True, exist_ok=True)
    source = Path(__file__).with_name(f"{name}.c")
    if not program.exists() or program.stat().st_mtime < source.stat().st_mtime:
        subprocess.run(["cc", "-O2", "-Wall", "-o", program, source, *libraries], check=True)
    return program


@contextlib.contextmanager
def mounted(path: Path, *command: object) -> Iterator[None]:
    subprocess.run([*map(str, command)], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@contextlib.contextmanager
def slow_disks(count: int) -> Iterator[list[Path]]:
    """Empty ext4 file systems, each on its own slow device. Their data is in memory, so the real disk adds no noise."""
    program = build("slow-disk", "-lfuse3")
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(mounted(root, "mount", "-t", "tmpfs", "-o", "size=75%", "images", root))
        disks = [root / f"disk{number}" for number in range(count)]
        for disk in disks:
            image = disk.with_suffix(".img")
            # Lazy initialisation would write to the disk during the measurement.
            sh('mkdir "$1"; truncate -s "$3" "$2"; mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$2"', disk, image, DISK_BYTES)
            stack.enter_context(mounted(image, program, image, FLUSH_MS * 1000))
            stack.enter_context(mounted(disk, "mount", "-o", "loop", image, disk))
        yield disks


@contextlib.contextmanager
def slow_network() -> Iterator[None]:
    """Delays every packet to 127.0.0.0/8 or 192.0.2.0/24, between clients and servers too. Call `isolate` first."""
    assert IS_ISOLATED in os.environ
    # Newer kernels refuse a longer queue.
    sh("ip tuntap add slow mode tun vnet_hdr; ip link set slow mtu 65535 txqueuelen 32767 up")
    with subprocess.Popen([build("slow-link"), "slow", str(ROUND_TRIP_MS * 1000 // 2)]) as link:
        # A packet first goes to the device. Only when it returns from there is its address looked up as a local one.
        sh("""
            for setting in route_localnet accept_local; do echo 1 >/proc/sys/net/ipv4/conf/slow/$setting; done
            for device in all slow; do echo 0 >/proc/sys/net/ipv4/conf/$device/rp_filter; done
            for network in 127.0.0.0/8 192.0.2.0/24; do ip route add $network dev slow src 127.0.0.1 table 100; done
            ip rule add priority 1 iif lo lookup 100
            ip rule add priority 2 lookup local
            ip rule delete priority 0
        """)
        try:
            yield
        finally:
            link.kill()
