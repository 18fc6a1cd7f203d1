//! The floating address of `synod elect`, on three hosts in network namespaces.

use std::path::Path;

use super::group::{Group, SYNOD};
use crate::cluster::synod_of;

/// The script's own namespace has the bridge, and acts as the client.
const NETWORK: &str = r#"
    mount -t tmpfs tmpfs /run
    ip link add lan address 02:00:00:00:00:fe type bridge
    ip addr add 10.0.0.254/24 dev lan; ip link set lan up
    for id in 1 2 3; do
        ip netns add elect$id
        ip link add port$id type veth peer name eth0 address 02:00:00:00:00:0$id netns elect$id
        ip link set port$id master lan up
        ip -n elect$id addr add 10.0.0.$id/24 dev eth0; ip -n elect$id link set eth0 up
    done
    ip tuntap add probe mode tun
"#;

/// No node has a command. The client sends nothing, so only announcements change its ARP entry.
const SCENARIO: &str = r#"
    start() {
        nsenter --net=/run/netns/elect$1 "$0" elect --id $1 --address 10.0.0.100 \
            --peers 1=10.0.0.1:7051,2=10.0.0.2:7051,3=10.0.0.3:7051 >&2 &
    }
    has() { ip -n elect$1 addr | grep -q 10.0.0.100/; }
    # Waits until the client knows another holder than $1, and checks that $1 has let go.
    moves_from() {
        for _ in $(seq 1200); do
            holder=$(ip neigh show 10.0.0.100 | sed -n 's/.*02:00:00:00:00:0\([123]\).*/\1/p')
            if [ "${holder:-$1}" != $1 ] && has $holder; then ! has $1; return; fi
            sleep 0.05
        done
        return 1
    }
    ip netns add elect0
    ip neigh add 10.0.0.100 lladdr 02:00:00:00:00:00 nud stale dev lan
    for id in 1 2 3; do start $id; done
    moves_from 0

    echo "a partition" >&2
    old=$holder; ip link set port$old nomaster; moves_from $old; ip link set port$old master lan

    echo "the watchdog stalls" >&2
    old=$holder
    for pid in $(ip netns pids elect$old); do
        if grep -q watchdog /proc/$pid/comm; then kill -STOP $pid; fi
    done
    moves_from $old

    echo "the node and its watchdog die" >&2
    old=$holder; pids=$(ip netns pids elect$old); kill -STOP $pids; kill -KILL $pids; moves_from $old
"#;

#[tokio::test]
async fn an_announced_address_leaves_a_host_that_is_cut_off_stalls_or_dies() {
    let isolated = |dir: &Path, script: &str| {
        let mut command = synod_of(Path::new("unshare"), dir);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec"]);
        command.arg(format!("{NETWORK}{script}"));
        command
    };
    if !isolated(Path::new("/"), "").output().is_ok_and(|output| output.status.success()) {
        return synod_skip::skipped("a floating address needs namespaces, /dev/net/tun and `ip`");
    }

    let mut group = Group::new();
    let mut hosts = isolated(group.dir.path(), SCENARIO);
    hosts.arg(SYNOD);
    group.spawn(0, hosts);
    assert_eq!(group.exited(0).await, Some(0));
}
