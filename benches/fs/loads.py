"""Loads on a mounted file system, and the preparation of the machine for them."""

import contextlib
import os
import pathlib
import random

MIB = 1 << 20
BLOCK = random.Random(1).randbytes(MIB)


def write(path: pathlib.Path, mebibytes: int) -> None:
    """Writes a file in blocks of 1 MiB, each of which starts with its number, and syncs it."""
    block = bytearray(BLOCK)
    with open(path, "wb") as file:
        for number in range(mebibytes):
            block[:8] = number.to_bytes(8, "little")
            file.write(block)
        file.flush()
        os.fsync(file.fileno())


def read(path: pathlib.Path, mebibytes: int) -> None:
    """Reads a file that `write` has made, and checks both ends of each block."""
    block = bytearray(MIB)
    with open(path, "rb") as file:
        for number in range(mebibytes):
            if file.readinto(block) != MIB or block[:8] != number.to_bytes(8, "little") or block[-8:] != BLOCK[-8:]:
                raise SystemExit(f"{path}: block {number} is wrong")


def evict(directory: pathlib.Path) -> None:
    """Takes the files below a directory out of the page cache."""
    for path in directory.rglob("*"):
        with contextlib.suppress(OSError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
