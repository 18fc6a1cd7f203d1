"""nginx behind a floating address, under `synod elect` and under keepalived."""

import abc
import json
import pathlib
import shutil
import subprocess
from typing import Any

from bridge import FLOATING, SUBNET, Host, kill, sh, until

CHECK = "/usr/bin/curl --silent --fail --noproxy * --output /dev/null http://127.0.0.1/"
CHECK_S = 1
CHECK_COUNT = 2

NGINX_CONF = """
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http { access_log off; server { listen 80; location / { return 200 "served\\n"; } } }
"""

# The master and the workers inherit the lock, so it is free only when all of them have exited.
LOCKED = 'exec 9> ../lock; flock --nonblock 9 || echo "epoch $SYNOD_EPOCH" >> ../overlaps; exec "$@"'

KEEPALIVED_CONF = """
global_defs {{
    vrrp_version 3
    script_user root
}}
vrrp_script nginx {{
    script "{check}"
    interval {check_s}
    timeout {check_s}
    fall {count}
    rise {count}
}}
vrrp_instance web {{
    interface eth0
    virtual_router_id 1
    priority {priority}
    nopreempt
    garp_master_refresh 1
    advert_int {advert_s}
    down_timer_adverts {adverts}
    unicast_src_ip {ip}
    unicast_peer {{
        {peers}
    }}
    virtual_ipaddress {{
        {floating}/32
    }}
    track_script {{
        nginx
    }}
}}
"""


def nginx(host: Host) -> list[str]:
    (host.folder / "nginx.conf").write_text(NGINX_CONF)
    return ["nginx", "-e", "stderr", "-p", str(host.folder), "-c", "nginx.conf"]


class System(abc.ABC):
    """Software that keeps the address on one of the hosts."""

    name: str

    def __init__(self, hosts: list[Host], timeout_ms: int) -> None:
        self.hosts = hosts
        self.timeout_ms = timeout_ms
        self.nodes: dict[Host, subprocess.Popen[bytes]] = {}

    @abc.abstractmethod
    def restore(self, host: Host) -> None:
        """Starts what is not running on the host, as a service manager would."""

    @abc.abstractmethod
    def is_whole(self) -> bool:
        """Whether the group could bear the next fault."""

    @abc.abstractmethod
    def daemons(self, host: Host) -> list[int]:
        """The node's process, and then the helper process that holds the address."""

    def is_running(self, host: Host) -> bool:
        return host in self.nodes and self.nodes[host].poll() is None

    def halt(self, host: Host) -> None:
        """Ends all processes of the host and removes its floating address, as a reboot does."""

        def is_halted() -> bool:
            kill(host.pids())
            return not host.pids()

        until("the host has halted", is_halted)
        self.nodes[host].wait()
        sh(f"ip -n {host.name} addr flush to {FLOATING}/32")

    def others(self, host: Host) -> list[Host]:
        return [other for other in self.hosts if other is not host]


class Elect(System):
    name = "elect"

    def __init__(self, hosts: list[Host], timeout_ms: int, synod: str, algorithm: str) -> None:
        super().__init__(hosts, timeout_ms)
        self.synod = synod
        self.algorithm = algorithm
        self.replacements = 0

    def directory(self, host: Host) -> pathlib.Path:
        return host.disk / "elect"

    def restore(self, host: Host, flags: tuple[str, ...] = ()) -> None:
        if self.is_running(host):
            return
        peers = ",".join(f"{peer.number}={peer.ip}:7051" for peer in self.hosts)
        words = [self.synod, "elect", "--id", str(host.number), "--peers", peers, "--algorithm", self.algorithm]
        words += ["--dir", str(self.directory(host)), "--timeout-ms", str(self.timeout_ms), *flags]
        words += ["--address", FLOATING, "--insecure", "--stay", "--stop-ms", "100"]
        words += ["--check-command", CHECK.replace("*", "'*'")]
        words += ["--check-ms", str(CHECK_S * 1000), "--check-count", str(CHECK_COUNT), "--start-ms", "3000"]
        self.nodes[host] = host.start([*words, "--exec", "sh", "-c", LOCKED, "sh", *nginx(host)])

    def ask(self, host: Host, *request: str) -> dict[str, Any]:
        """The node's answer, or an empty one if the request failed."""
        words = [self.synod, "elect", *request, "--json", "--dir", str(self.directory(host))]
        answer = subprocess.run(words, capture_output=True, text=True, check=False)
        if answer.returncode != 0 and request[0] != "status":
            print(f"  {request[0]}: {answer.stdout}{answer.stderr}".rstrip())
        return dict(json.loads(answer.stdout)) if answer.returncode == 0 else {}

    def is_whole(self) -> bool:
        statuses = [self.ask(host, "status") for host in self.hosts]
        if not all(statuses) or len({(status["leader"], status["epoch"]) for status in statuses}) > 1:
            return False
        members = [member for status in statuses for member in status["members"]]
        return all(member["connected"] and member["votes"] for member in members)

    def daemons(self, host: Host) -> list[int]:
        return [self.nodes[host].pid, *host.pids("watchdog")]

    def replace(self, host: Host, has_new_address: bool) -> None:
        """Brings a halted host back with an empty disk."""
        shutil.rmtree(self.directory(host))
        self.replacements += 1
        if has_new_address:
            host.renumber(f"{SUBNET}.{10 + self.replacements % 70 * 3 + host.number}")
        self.restore(host, ("--join",))
        incarnation = until("the new node waits", lambda: self.ask(host, "status").get("awaits_admission"))
        request = ["replace", f"{host.number}={host.ip}:7051", "--incarnation", incarnation]
        until("the new node is admitted", lambda: self.ask(self.others(host)[0], *request))


class Keepalived(System):
    """nginx runs on all hosts all the time, as is usual with keepalived."""

    name = "keepalived"

    def __init__(self, hosts: list[Host], timeout_ms: int, adverts: int) -> None:
        super().__init__(hosts, timeout_ms)
        self.adverts = adverts

    def restore(self, host: Host) -> None:
        if not host.pids("nginx"):
            host.start(nginx(host))
        if self.is_running(host):
            return
        kill(host.pids("keepalived"))
        conf = host.folder / "keepalived.conf"
        conf.write_text(
            KEEPALIVED_CONF.format(
                check=CHECK,
                check_s=CHECK_S,
                count=CHECK_COUNT,
                # High priorities keep VRRP's skew time, which adds to the timeout, short.
                priority=280 - 30 * host.number,
                advert_s=round(self.timeout_ms / self.adverts / 1000, 2),
                adverts=self.adverts,
                ip=host.ip,
                peers="\n".join(other.ip for other in self.others(host)),
                floating=FLOATING,
            )
        )
        for stale in host.folder.glob("keepalived*.pid"):
            stale.unlink()
        words = ["keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file", str(conf)]
        pid_files = ["--pid", f"{host.folder}/keepalived.pid", "--vrrp_pid", f"{host.folder}/keepalived-vrrp.pid"]
        self.nodes[host] = host.start(words + pid_files)

    def is_whole(self) -> bool:
        def is_ready(host: Host) -> bool:
            states = [line for line in (host.folder / "log").read_text().splitlines() if "STATE" in line]
            return bool(states) and "FAULT" not in states[-1] and len(self.daemons(host)) > 1

        return all(is_ready(host) for host in self.hosts)

    def daemons(self, host: Host) -> list[int]:
        return host.pids("keepalived")
