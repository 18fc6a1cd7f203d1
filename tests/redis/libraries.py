"""Installs the libraries into `target/peers/redis-apps`, and starts functions that use them as processes."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import uuid
from pathlib import Path

HERE = Path(__file__).resolve().parent
HOME = HERE.parents[1] / "target" / "peers" / "redis-apps"

# Node exits with status 0 if a promise is pending and no event is left, so the status starts as a failure.
CALL_IN_NODE = """
process.exitCode = 1;
require(process.argv[1])[process.argv[2]]().then((status) => process.exit(status ?? 0));
"""


def install() -> None:
    """Installs the packages of each list that has changed since its last installation."""
    pip = [str(HOME / "bin" / "pip"), "install", "--quiet", "--disable-pip-version-check"]
    npm = ["npm", "install", "--loglevel=error", "--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts"]
    if not (HOME / "bin" / "pip").exists():
        subprocess.run([sys.executable, "-m", "venv", HOME], check=True)

    for name, command in (("requirements.txt", [*pip, "-r", "requirements.txt"]), ("package.json", npm)):
        installed = HOME / f"{name}.installed"
        if not installed.exists() or installed.read_bytes() != (HERE / name).read_bytes():
            shutil.copy(HERE / name, HOME)
            subprocess.run(command, cwd=HOME, check=True)
            shutil.copy(HERE / name, installed)


def start(file: str, function: str, urls: list[str], log: Path) -> subprocess.Popen[bytes]:
    """Calls a function of a Python, Ruby or JavaScript file in a new process group, in the folder of the log."""
    if file.endswith(".py"):
        command = [str(HOME / "bin" / "python"), "-c", f"from {Path(file).stem} import {function}; {function}()"]
    elif file.endswith(".rb"):
        command = ["ruby", "-r", str(HERE / file), "-e", function]
    else:
        command = ["node", "-e", CALL_IN_NODE, str(HERE / file), function]

    environment = {
        **os.environ,
        "PYTHONPATH": str(HERE),
        # The programs check their results with `assert`, which optimization removes.
        "PYTHONOPTIMIZE": "",
        "NODE_PATH": str(HOME / "node_modules"),
        "APP_URL": urls[0],
        "APP_SECOND_URL": urls[1] if len(urls) > 1 else urls[0],
        "APP_KEY": f"app-{uuid.uuid4().hex}",
    }
    with log.open("a") as out:
        return subprocess.Popen(
            command,
            cwd=log.parent,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=out,
            stderr=out,
            start_new_session=True,
        )


def stop(process: subprocess.Popen[bytes]) -> None:
    """Kills a process from `start`, and its children."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
