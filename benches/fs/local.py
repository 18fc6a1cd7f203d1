"""A file system of three nodes for the scripts beside this file."""

import contextlib
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent))
import cluster


@contextlib.contextmanager
def running(*command, **how):
    """A process that ends with the block."""
    process = subprocess.Popen(command, **how)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(60)


@contextlib.contextmanager
def file_system(program, folder):
    """The HTTP address of one node, and the process ids of all."""
    with cluster.Cluster(program, folder, services=["fs"]) as up:
        yield up.nodes[0]["http"], [node["pid"] for node in up.nodes]
