//! The floating addresses of `synod elect`, on three hosts in network namespaces.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use super::group::{Group, SYNOD};
use crate::cluster::synod_of;

/// The script's own namespace has the bridge, and acts as the client.
const NETWORK: &str = r#"
    mount -t tmpfs tmpfs /run
    ip link add lan address 02:00:00:00:00:fe type bridge
    ip addr add 10.0.0.254/24 dev lan; ip addr add fd00::fe/64 dev lan nodad; ip link set lan up
    for id in 1 2 3; do
        ip netns add elect$id
        ip link add port$id type veth peer name eth0 address 02:00:00:00:00:0$id netns elect$id
        ip link set port$id master lan up
        ip -n elect$id addr add fd00::$id/64 dev eth0 nodad
        ip -n elect$id addr add 10.0.0.$id/24 dev eth0; ip -n elect$id link set eth0 up
    done
    ip tuntap add probe mode tun
"#;

/// Shell functions. Until the client asks, only announcements change its neighbour entries.
const FUNCTIONS: &str = r#"
    has() { ip -n elect$1 addr | grep -q " $2/"; }
    known() { ip neigh show $1 | sed -n 's/.*02:00:00:00:00:0\([123]\).*/\1/p'; }
    # Only an answer to a solicitation makes an entry reachable.
    is_answered() {
        for _ in $(seq 200); do
            ip neigh flush to $1; bash -c "echo > /dev/udp/$1/9"; sleep 0.2
            if ip neigh show $1 | grep -q REACHABLE; then return; fi
        done
        return 1
    }
"#;

/// No node has a command.
const FAULTS: &str = r#"
    start() {
        nsenter --net=/run/netns/elect$1 "$0" elect --id $1 --insecure \
            --address 10.0.0.100,10.0.0.101 --address fd00::100 \
            --peers 1=10.0.0.1:7051,2=10.0.0.2:7051,3=10.0.0.3:7051 >&2 &
        echo $! > node$1
    }
    # A watchdog can be gone at any time: its node or its own timer ends it.
    signal_watchdog() {
        for pid in $(ip netns pids elect$2); do
            if grep -qs watchdog /proc/$pid/comm; then kill -$1 $pid || [ ! -e /proc/$pid ]; fi
        done
    }
    ALL="10.0.0.100 10.0.0.101 fd00::100"
    # Waits until the client knows another holder than $1 for the address $2, and checks that $1 has
    # let go. The command $3 repeats the fault, in case $1 is elected again.
    one_moves() {
        for _ in $(seq 1200); do
            $3
            holder=$(known $2)
            if [ "${holder:-$1}" != $1 ] && has $holder $2; then
                # The address may move back between two reads, so the holder is read again.
                if has $1 $2 && has $holder $2; then echo "two hosts have $2" >&2; return 1; fi
                return 0
            fi
            sleep 0.05
        done
        return 1
    }
    moves_from() { for ip in $ALL; do one_moves $1 $ip "$2"; done; }
    ip netns add elect0
    for ip in $ALL; do ip neigh add $ip lladdr 02:00:00:00:00:00 nud stale dev lan; done
    for id in 1 2 3; do start $id; done
    moves_from 0

    echo "the client asks for the IPv6 address" >&2
    is_answered fd00::100
    holder=$(known fd00::100)

    echo "a partition" >&2
    old=$holder; ip link set port$old nomaster; moves_from $old; ip link set port$old master lan

    echo "the watchdog stalls" >&2
    old=$holder; moves_from $old "signal_watchdog STOP $old"

    echo "the node and its watchdog stall" >&2
    old=$holder; kill -STOP $(cat node$old); signal_watchdog STOP $old
    moves_from $old; kill -CONT $(cat node$old)

    echo "the node and its watchdog die" >&2
    old=$holder; kill -STOP $(cat node$old); signal_watchdog KILL $old; kill -KILL $(cat node$old)
    moves_from $old
"#;

/// A watchdog without a node, which would hand over if it happened to see the interface missing.
const NEW_INTERFACE: &str = r#"
    nsenter --net=/run/netns/elect1 "$0" watchdog --until 4000000000000000000 --stop-ms 250 \
        --address fd00::100 --interface eth0 <&3 >&2 &
    is_answered fd00::100

    ip link del port1
    ip link add port1 type veth peer name eth0 address 02:00:00:00:00:01 netns elect1
    ip link set port1 master lan up
    ip -n elect1 addr add fd00::1/64 dev eth0 nodad; ip -n elect1 link set eth0 up
    is_answered fd00::100
"#;

/// Compares the processor time of two watchdogs, which is mostly that of their lookups of the
/// interfaces. Both run at once, so the machine's speed and load affect them alike.
const MANY_INTERFACES: &str = r#"
    for pair in $(seq 150); do echo "link add name a$pair type veth peer name b$pair"; done |
        ip -n elect1 -batch -
    hold() {
        nsenter --net=/run/netns/elect1 "$0" watchdog --until 4000000000000000000 --stop-ms 250 \
            $(seq -f '--address=fd00::%g --interface=eth0' $1 $2) <&3 >&2 &
    }
    hold 101 132; many=$!
    hold 200 200; one=$!
    is_answered fd00::132; is_answered fd00::200

    ticks() { awk '{ print $14 + $15 }' /proc/$1/stat; }
    many_before=$(ticks $many); one_before=$(ticks $one); sleep 4
    many=$(($(ticks $many) - many_before)); one=$(($(ticks $one) - one_before))
    echo "$many ticks for 32 addresses, $one for one" >&2
    [ $many -le $((4 * one + 15)) ]
"#;

/// Runs a script beside the three hosts. Its `$0` is `synod`, and its descriptor 3 a silent socket.
async fn run_on_hosts(script: &str) {
    let isolated = |dir: &Path, script: &str| {
        let mut command = synod_of(Path::new("unshare"), dir);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"]);
        command.arg(format!("exec 3<&0{NETWORK}{FUNCTIONS}{script}"));
        command
    };
    if !isolated(Path::new("/"), "").output().is_ok_and(|output| output.status.success()) {
        return synod_skip::skipped(
            "floating addresses need namespaces, IPv6, /dev/net/tun and `ip`",
        );
    }

    let mut group = Group::new();
    let (_open, socket) = UnixStream::pair().unwrap();
    let mut hosts = isolated(group.dir.path(), script);
    hosts.arg(SYNOD).stdin(OwnedFd::from(socket));
    group.spawn(0, hosts);
    assert_eq!(group.exited(0).await, Some(0));
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn announced_addresses_leave_a_host_that_is_cut_off_stalls_or_dies() {
    run_on_hosts(FAULTS).await;
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn an_ipv6_address_follows_an_interface_that_is_created_again() {
    run_on_hosts(NEW_INTERFACE).await;
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn further_addresses_cost_little_on_a_host_with_many_interfaces() {
    run_on_hosts(MANY_INTERFACES).await;
}
