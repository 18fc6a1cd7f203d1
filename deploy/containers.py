"""Runs the command of a container without a container engine, for `deploy/check`.

Each container gets its own network, host name and process namespace, the image's user, a read-only
root and a volume. A shared hosts file stands in for DNS. The caller must be root, in network, mount
and process namespaces of its own.
"""

import json
import os
import shlex
import shutil
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path

NETWORK = "10.88.0"

# Runs as process 1, and then becomes the container's command.
ENTER = """
name=$1 programs=$2 volume=$3 mount_path=$4; shift 4
hostname "$name"
mount --bind "$programs" /usr/local/bin
mount -t tmpfs none "$(dirname "$mount_path")"
mkdir "$mount_path"
mount --bind "$volume" "$mount_path"
mount -o remount,bind,ro /
cd /
exec "$@"
"""

# Stands in for `docker compose exec` and `kubectl exec`. Each container has a script that enters it.
ENGINE = """#!/bin/sh
case "${0##*/} $*" in
"docker compose --file "*" exec -T "*) name=$6; shift 6 ;;
"kubectl exec -i $3 -- "*) name=$3; shift 4 ;;
*) echo "unexpected command: $0 $*" >&2; exit 2 ;;
esac
exec sh "${0%/*}/$name" "$@"
"""


@dataclass
class Image:
    """The parts of the Containerfile that decide how its process runs."""

    command: list[str]
    environment: dict[str, str]
    user: str
    # The folder of the program, below the network's folder.
    programs: str = "bin"

    @staticmethod
    def read(path: Path) -> "Image":
        lines = [line.split(" ", 1) for line in path.read_text().splitlines() if " " in line]
        last = {word: rest for word, rest in lines}
        variables = dict(rest.split("=", 1) for word, rest in lines if word == "ENV")
        command = json.loads(last["ENTRYPOINT"]) + json.loads(last["CMD"])
        return Image(command, {"PATH": "/usr/local/bin:/usr/bin:/bin"} | variables, last["USER"])


@dataclass
class Probe:
    """A GET request of the kubelet, which has no login and verifies no certificate."""

    path: str
    port: int
    scheme: str
    headers: dict[str, str]


@dataclass
class Spec:
    """One container, as a manifest describes it."""

    host_name: str
    dns_name: str
    image: Image
    mount_path: str
    # A request, or a command to run inside.
    readiness: Probe | list[str]
    liveness: Probe


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


class Network:
    """A bridge without a route to anywhere else, and the names of its hosts."""

    def __init__(self, folder: Path, program: str) -> None:
        self.folder, self.last_address = folder, 1
        (folder / "bin").mkdir()
        shutil.copy(program, folder / "bin/synod")
        (folder / "engine").mkdir()
        for tool in ("docker", "kubectl"):
            (folder / "engine" / tool).write_text(ENGINE)
            (folder / "engine" / tool).chmod(0o755)
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        self.publish({})
        shell(f"""
            mount -t tmpfs none /run
            mount --bind {folder}/hosts /etc/hosts
            mount --bind {folder}/nsswitch.conf /etc/nsswitch.conf
            ip link add bridge0 type bridge
            ip address add {NETWORK}.1/24 dev bridge0
            ip link set bridge0 up""")

    def publish(self, addresses: dict[str, str]) -> None:
        lines = [f"{address} {name}\n" for name, address in addresses.items()]
        (self.folder / "hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))

    def add_host(self) -> tuple[str, str]:
        """Creates a network namespace with a new address. Returns its name and that address."""
        self.last_address += 1
        name, address = f"host{self.last_address}", f"{NETWORK}.{self.last_address}"
        shell(f"""
            ip netns add {name}
            ip link add {name} type veth peer name eth0 netns {name}
            ip link set {name} master bridge0 up
            ip -n {name} address add {address}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up""")
        return name, address


class Container:
    """A running container. Another with the same spec has the same volume, but a new address."""

    def __init__(self, network: Network, spec: Spec) -> None:
        self.spec = spec
        self.namespace, self.address = network.add_host()
        user, group = spec.image.user.split(":")
        self.volume = volume = network.folder / spec.dns_name
        if not volume.exists():
            # As Kubernetes prepares a new disk for `fsGroup`.
            (volume / "lost+found").mkdir(parents=True)
            os.chown(volume, 0, int(group))
            volume.chmod(0o2775)
        as_user = ["setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups"]
        as_user += ["--no-new-privs", "env", "-i"]
        as_user += [f"{name}={value}" for name, value in spec.image.environment.items()]
        command = ["ip", "netns", "exec", self.namespace]
        command += ["unshare", "--uts", "--pid", "--fork", "--mount-proc", "sh", "-ec", ENTER, "sh"]
        command += [spec.host_name, str(network.folder / spec.image.programs), str(volume), spec.mount_path]
        with open(network.folder / f"{spec.dns_name}.log", "ab") as log:
            self.process = subprocess.Popen(command + as_user + spec.image.command, stdout=log, stderr=log)

        # As in an engine, a command fails until the container is set up. It must never see the host's files.
        self.enter = network.folder / "engine" / spec.host_name
        self.enter.write_text(f"""
            read -r pid </proc/{self.process.pid}/task/{self.process.pid}/children
            test "$(stat -c %u "/proc/$pid")" = {user} &&
                exec nsenter --target="$pid" --mount --net --uts --pid {shlex.join(as_user)} "$@"
        """)

    def first_process(self) -> int:
        pid = self.process.pid
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def execute(self, command: list[str], text: str = "") -> str | None:
        """Runs a command inside. Returns its output, or None if it fails."""
        ran = subprocess.run(["sh", self.enter, *command], input=text, capture_output=True, text=True, check=False)
        return None if ran.returncode else ran.stdout

    def stop(self) -> int:
        """Stops the container as an engine does. Returns its exit code."""
        os.kill(self.first_process(), signal.SIGTERM)
        code = self.process.wait(30)
        shell(f"ip link delete {self.namespace}; ip netns delete {self.namespace}")
        return code
