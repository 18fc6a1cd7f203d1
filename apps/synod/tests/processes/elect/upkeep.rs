//! `synod elect` while its machines are upgraded, reconfigured or misconfigured.

#[cfg(target_os = "linux")]
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

use super::group::{COMMAND, Group};
use crate::cluster::until;
#[cfg(target_os = "linux")]
use {super::group::SYNOD, crate::cluster::synod_of};

/// The watchdog kills the old command before the lease ends, so the lock is free for the next one.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_leader_that_loses_its_directory_keeps_the_lease_until_its_command_has_stopped() {
    let script =
        format!(r#"exec 9> lock; flock -n 9 || echo both > overlap; trap "" TERM; {COMMAND}"#);
    let mut group = Group::new();
    (1..=3).for_each(|node| group.start(node, "--timeout-ms 3000 --stop-ms 1000", &script));
    let (epoch, leader) = group.started(0).await;
    std::fs::rename(
        group.path(&format!(".local/state/synod/elect/node{leader}")),
        group.path("lost"),
    )
    .unwrap();
    group.started(epoch).await;
    assert_eq!(group.read("overlap"), "");
}

/// Node 1 can never start its command, because the other nodes promise less than its stop time.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_leader_with_too_short_a_lease_warns_and_hands_over() {
    let mut group = Group::new();
    group.start(1, "--timeout-ms 4000 --stop-ms 2000", COMMAND);
    group.start(2, "--timeout-ms 1900", COMMAND);
    group.start(3, "--timeout-ms 1900", COMMAND);

    // A leader whose command was stopped hands over to the next id, so node 1 gets its turn.
    let (mut epoch, mut leader) = group.started(0).await;
    while !group.read("log1").contains("the lease is too short") {
        let watchdog = until("the watchdog is reported", async || {
            let started = group.event(leader, "started").await;
            started["watchdog"].as_i64().filter(|_| started["epoch"].as_u64() >= Some(epoch))
        })
        .await;
        // The watchdog may have exited after a stall of the machine.
        kill_process(Pid::from_raw(watchdog as i32).unwrap(), Signal::TERM).ok();
        (epoch, leader) = group.started(epoch).await;
        assert!(epoch < 30, "node 1 never led");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_standby_whose_program_was_removed_takes_over() {
    let mut group = Group::new();
    // A link, because a file that was just copied may still be open in another test's child.
    let old = tempfile::tempdir_in(Path::new(SYNOD).parent().unwrap()).unwrap();
    group.program = old.path().join("synod");
    std::fs::hard_link(SYNOD, &group.program).unwrap();
    (1..=3).for_each(|node| group.start(node, "", COMMAND));
    let (epoch, leader) = group.started(0).await;
    old.close().unwrap();
    group.kill(leader);
    group.started(epoch).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_bully_whose_command_keeps_failing_waits_before_it_takes_over_again() {
    let mut group = Group::new();
    group.start(3, "--algorithm bully", "exit 7");
    assert_eq!(group.exited(3).await, Some(1));

    // With this timeout, the delay is longer than the test.
    group.start(3, "--algorithm bully --timeout-ms 600000", "exit 7");
    until("it waits", async || group.read("log3").contains("before joining").then_some(())).await;
    group.start(2, "--algorithm bully", COMMAND);
    assert_eq!(group.started(0).await.1, 2);
    kill_process(Pid::from_child(&group.running[&3]), Signal::TERM).unwrap();
    assert_eq!(group.exited(3).await, Some(0));
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_killed_watchdog_takes_along_children_in_other_process_groups() {
    let script = r#"timeout 100 sh -c 'echo "$SYNOD_EPOCH $$" >> written; exec sleep 100'; true"#;
    let mut group = Group::new();
    group.peers = group.peers.split(',').next().unwrap().to_owned();
    group.start(1, "--algorithm bully --timeout-ms 60000", script);
    let (_, child) = group.started(0).await;
    let watchdog = group.event(1, "started").await["watchdog"].as_i64().unwrap();
    kill_process(Pid::from_raw(watchdog as i32).unwrap(), Signal::KILL).unwrap();
    group.event(1, "stopped").await;
    assert!(!Path::new(&format!("/proc/{child}")).exists());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_forgotten_epochs_above_is_learned_from_peers_and_from_earlier_runs() {
    for algorithm in ["raft", "bully"] {
        let flags = format!("--algorithm {algorithm}");
        let mut group = Group::new();
        group.start(1, &format!("{flags} --epochs-above 100"), COMMAND);
        group.start(2, &flags, COMMAND);
        group.started(100).await;
        until("node 2 has learned the offset", async || {
            (group.read(".local/state/synod/elect/node2/epochs_above") == "100").then_some(())
        })
        .await;

        (1..=2).for_each(|node| group.kill(node));
        let before = group.written();
        (2..=3).for_each(|node| group.start(node, &flags, COMMAND));
        group.started(before.iter().max().unwrap().0).await;
    }
}

/// Runs three nodes in a network of their own. Each resolves its own name to 127.0.1.1, as Debian
/// does, and the other names to an address that is not loopback.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn nodes_whose_own_names_resolve_to_loopback_reach_each_other() {
    const NETWORK: &str = "ip link set lo up && ip addr add 10.0.0.1/32 dev lo";
    const NODES: &str = r#"for id in 1 2 3; do
        printf '10.0.0.1 node%s\n' 1 2 3 | sed "s/.* node$id/127.0.1.1 node$id/" > hosts$id
        unshare --mount sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' hosts$id "$0" elect --insecure \
            --id $id --peers 1=node1:7051,2=node2:7052,3=node3:7053 --algorithm $1 > events$id &
    done; wait"#;
    let isolated = |dir: &Path, script: &str| {
        let mut command = synod_of(Path::new("unshare"), dir);
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.args(["--net", "--mount", "--pid", "--kill-child", "sh", "-c"]);
        command.arg(format!("{NETWORK} && {script}"));
        command
    };
    let probe = isolated(Path::new("/"), "mount --bind /dev/null /etc/hosts").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return synod_skip::skipped("host names need namespaces and `ip`");
    }

    for algorithm in ["raft", "bully"] {
        let mut group = Group::new();
        let mut nodes = isolated(group.dir.path(), NODES);
        nodes.args([SYNOD, algorithm]);
        group.spawn(0, nodes);
        until("two nodes follow the third", async || {
            let follows = |node: &u64| {
                let events = group.read(&format!("events{node}"));
                events.lines().last().is_some_and(|last| last.contains("  node "))
            };
            ((1..=3).filter(follows).count() == 2).then_some(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_standby_without_its_commands_file_is_sick_and_a_leader_keeps_working() {
    let mut group = Group::new();
    let shell = group.path("shell");
    std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
    for node in 1..=2 {
        let mut command = crate::cluster::synod(group.dir.path());
        command.args(["elect", "--id", &node.to_string(), "--peers", &group.peers]);
        command.args(["--timeout-ms", "4000", "--", "./shell", "-c", COMMAND]);
        group.spawn(node, command);
    }
    let (_, leader) = group.started(0).await;
    let standby = 3 - leader;
    let health = |status: &serde_json::Value, node: u64| {
        status["members"][node as usize - 1]["health"].clone()
    };

    std::fs::remove_file(&shell).unwrap();
    let status = group.status(leader, |status| health(status, standby) == "sick").await;
    assert!(status["active"] == true && health(&status, leader) == "healthy", "{status}");
    assert!(group.ask(standby, "status").out.contains("./shell was not found"));
    assert_eq!(group.ask(leader, &format!("handover --to {standby}")).code, Some(3));

    std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
    group.status(leader, |status| health(status, standby) == "healthy").await;
}

#[test]
#[ignore = "ci: starts real processes"]
fn epochs_go_on_in_any_working_folder_also_from_the_directory_of_an_earlier_release() {
    for first_flags in [&[][..], &["--dir", "synod-elect/node1"]] {
        let group = Group::new();
        let peers = group.peers.split(',').next().unwrap();
        let elect = |folder: &str, flags: &[&str]| {
            std::fs::create_dir_all(group.path(folder)).unwrap();
            let mut command = crate::cluster::synod(group.dir.path());
            command.current_dir(group.path(folder)).args(["elect", "--id", "1", "--peers", peers]);
            command.args(["--timeout-ms", "4000"]).args(flags);
            crate::cluster::run(command.args(["--", "printenv", "SYNOD_EPOCH"]))
        };
        let epochs = [elect("a", first_flags), elect("a", &[]), elect("b", &[])];
        let epochs = epochs.map(|ran| ran.out.trim().parse::<u64>().expect(&ran.err));
        assert!(epochs[0] < epochs[1] && epochs[1] < epochs[2], "{epochs:?}");

        std::fs::create_dir_all(group.path("b/synod-elect/node1")).unwrap();
        let ran = elect("b", &[]);
        assert!(ran.code == Some(6) && ran.err.contains("--dir"), "{ran:?}");

        if !first_flags.is_empty() {
            std::fs::remove_dir_all(group.path("a")).unwrap();
            let ran = elect("c", &[]);
            assert!(ran.code == Some(6) && ran.err.contains("put it back"), "{ran:?}");
        }
    }
}
