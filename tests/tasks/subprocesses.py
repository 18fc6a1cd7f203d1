"""The part of `clients` that uses pymesos.subprocess, in Python 2.7."""

import select
import signal
import sys
import time

from pymesos import subprocess

SMALL = {"cpus": 0.1, "mem": 64}
SCRIPT = """
import os, signal, sys
signal.signal(signal.SIGUSR1, lambda *_: os.write(1, '.'))
os.write(1, '.')
while True:
    try:
        sys.exit(int(os.read(0, 1)))
    except OSError:
        pass
"""

assert subprocess.check_output(["echo", "hello"], **SMALL) == "hello\n"
assert subprocess.call(["sh", "-c", "exit 3"], **SMALL) == 3
process = subprocess.Popen([sys.executable, "-c", SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE, **SMALL)
assert process.stdout.read(1) == "."
time.sleep(1)
print("kill now")
sys.stdin.readline()
while not select.select([process.stdout], [], [], 0.5)[0]:
    try:
        process.send_signal(signal.SIGUSR1)
    except RuntimeError:
        pass
process.stdin.write("7")
process.stdin.close()
assert process.wait() == 7
assert subprocess.check_output(["echo", "again"], **SMALL) == "again\n"
