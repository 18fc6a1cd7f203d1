//! The floating addresses of `synod elect`, on three hosts in network namespaces.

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

/// No node has a command. Until the client asks, only announcements change its neighbour entries.
const SCENARIO: &str = r#"
    start() {
        nsenter --net=/run/netns/elect$1 "$0" elect --id $1 \
            --address 10.0.0.100,10.0.0.101 --address fd00::100 \
            --peers 1=10.0.0.1:7051,2=10.0.0.2:7051,3=10.0.0.3:7051 >&2 &
    }
    ALL="10.0.0.100 10.0.0.101 fd00::100"
    has() { ip -n elect$1 addr | grep -q " $2/"; }
    known() { ip neigh show $1 | sed -n 's/.*02:00:00:00:00:0\([123]\).*/\1/p'; }
    # Waits until the client knows another holder than $1 for the address $2, and checks that $1 has
    # let go.
    one_moves() {
        for _ in $(seq 1200); do
            holder=$(known $2)
            if [ "${holder:-$1}" != $1 ] && has $holder $2; then ! has $1 $2; return; fi
            sleep 0.05
        done
        return 1
    }
    moves_from() { for ip in $ALL; do one_moves $1 $ip; done; }
    ip netns add elect0
    for ip in $ALL; do ip neigh add $ip lladdr 02:00:00:00:00:00 nud stale dev lan; done
    for id in 1 2 3; do start $id; done
    moves_from 0

    # Only an answer to a solicitation makes an entry reachable.
    echo "the client asks for the IPv6 address" >&2
    for round in $(seq 300); do
        ip neigh flush to fd00::100; bash -c 'echo > /dev/udp/fd00::100/9'; sleep 0.2
        if ip neigh show fd00::100 | grep -q REACHABLE; then break; fi
        [ $round != 300 ]
    done
    holder=$(known fd00::100)

    echo "a partition" >&2
    old=$holder; ip link set port$old nomaster; moves_from $old; ip link set port$old master lan

    echo "the watchdog stalls" >&2
    old=$holder
    for pid in $(ip netns pids elect$old); do
        if grep -q watchdog /proc/$pid/comm; then kill -STOP $pid; fi
    done
    moves_from $old

    echo "the node and its watchdog stall" >&2
    old=$holder; pids=$(ip netns pids elect$old); kill -STOP $pids; moves_from $old; kill -CONT $pids

    echo "the node and its watchdog die" >&2
    old=$holder; pids=$(ip netns pids elect$old); kill -STOP $pids; kill -KILL $pids; moves_from $old
"#;

#[tokio::test]
async fn announced_addresses_leave_a_host_that_is_cut_off_stalls_or_dies() {
    let isolated = |dir: &Path, script: &str| {
        let mut command = synod_of(Path::new("unshare"), dir);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"]);
        command.arg(format!("{NETWORK}{script}"));
        command
    };
    if !isolated(Path::new("/"), "").output().is_ok_and(|output| output.status.success()) {
        return synod_skip::skipped(
            "floating addresses need namespaces, IPv6, /dev/net/tun and `ip`",
        );
    }

    let mut group = Group::new();
    let mut hosts = isolated(group.dir.path(), SCENARIO);
    hosts.arg(SYNOD);
    group.spawn(0, hosts);
    assert_eq!(group.exited(0).await, Some(0));
}
