//! Health checks, priorities, planned handovers and replaced machines under `synod elect`.

use std::os::unix::fs::PermissionsExt;

#[cfg(target_os = "linux")]
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::group::{COMMAND, Group};
use crate::cluster::until;

/// Fails while the file `sick<ID>` exists.
const CHECK: &str = "test ! -e sick$SYNOD_NODE";

/// Runs [`CHECK`] once, at the command's start. A busy machine cannot make it exceed its time limit.
const CHECK_ONCE: [&str; 6] = ["--check-command", CHECK, "--check-ms", "600000", "--start-ms", "0"];

/// The warning of a node that stays recovering.
const STAYS_BACK: &str = "will not take over from a healthy leader";

/// Waits for a text in a node's log, which a thread of its own writes.
async fn logged(group: &Group, node: u64, text: &str) {
    let has_text = async || group.read(&format!("log{node}")).contains(text).then_some(());
    until(&format!("node {node} logs {text:?}"), has_text).await;
}

/// Waits until the command of a node has failed for good. Returns its epoch.
async fn failed(group: &Group, node: u64) -> u64 {
    logged(group, node, STAYS_BACK).await;
    group.event(node, "started").await["epoch"].as_u64().unwrap()
}

fn touch(group: &Group, name: &str) {
    std::fs::write(group.path(name), "").unwrap();
}

fn remove(group: &Group, name: &str) {
    std::fs::remove_file(group.path(name)).unwrap();
}

/// Whether a status shows this value in a field of all members.
fn all(field: &str, value: impl Into<Value>) -> impl Fn(&Value) -> bool {
    let value = value.into();
    move |status| {
        status["members"].as_array().is_some_and(|all| all.iter().all(|one| one[field] == value))
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn only_a_node_whose_check_passes_runs_the_command() {
    for algorithm in ["raft", "paxos", "zab", "bully"] {
        let mut group = Group::new();
        let flags = ["--algorithm", algorithm, "--check-node", CHECK, "--check-count", "1"];
        touch(&group, "sick2");
        touch(&group, "sick3");
        (1..=3).for_each(|node| group.start_with(node, &flags, COMMAND));
        let epoch = group.started_on(1, 0).await;
        group.status(3, |status| status["problem"].is_string()).await;

        touch(&group, "sick1");
        group.event(1, "stopped").await;
        remove(&group, "sick2");
        group.started_on(2, if algorithm == "bully" { 0 } else { epoch }).await;
        assert!(group.written().iter().all(|(_, node)| *node != 3), "{algorithm}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_control_socket_is_closed_to_other_users() {
    let mut group = Group::new();
    group.start(1, "", COMMAND);
    group.status(1, |status| status["members"].is_array()).await;

    let socket =
        std::fs::metadata(group.path(".local/state/synod/elect/node1/control.sock")).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_leader_whose_command_hangs_steps_aside_and_stays_in_the_group() {
    let mut group = Group::new();
    let check = format!("{CHECK} || sleep 600");
    // The long timeout keeps the leader in office until its check has run out of time.
    let mut flags = vec!["--timeout-ms", "3000", "--check-command", &check];
    flags.extend(["--check-count", "1", "--start-ms", "0"]);
    (1..=3).for_each(|node| group.start_with(node, &flags, COMMAND));
    let (epoch, hung) = group.started(0).await;
    touch(&group, &format!("sick{hung}"));
    until("another node takes over", async || {
        group.written().pop().filter(|(later, node)| *later > epoch && *node != hung)
    })
    .await;
    let named = format!("the check `{check}` was killed: no result within 1000 ms");
    logged(&group, hung, &named).await;
    group.status(hung, all("connected", true)).await;
}

/// Without `--stay`, the second exit would end the majority.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn nodes_that_stay_outlive_any_number_of_exits() {
    let script = r#"echo "$SYNOD_EPOCH $SYNOD_NODE" >> written; exit 7"#;
    for nodes in [1, 3] {
        let mut group = Group::new();
        group.peers = group.peers.split(',').take(nodes).collect::<Vec<_>>().join(",");
        (1..=nodes as u64).for_each(|node| group.start(node, "--stay --timeout-ms 500", script));
        until("it has run four times", async || (group.written().len() >= 4).then_some(())).await;
        assert!(group.written().is_sorted_by(|earlier, later| earlier.0 < later.0));
        assert!(group.running.values_mut().all(|node| node.try_wait().unwrap().is_none()));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_highest_priority_leads_and_preempts_unless_it_should_not() {
    let mut group = Group::new();
    group.start(1, "--priority 0", COMMAND);
    group.start(2, "--priority 10", COMMAND);
    let epoch = group.started_on(2, 0).await;

    group.start(3, "--priority 20 --no-preempt", COMMAND);
    group.status(2, |status| status["members"][2]["priority"] == 20).await;
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert!(!group.read("log2").contains("higher priority"));

    group.kill(3);
    group.start(3, "--priority 20", COMMAND);
    group.started_on(3, epoch).await;
    assert!(group.written().iter().all(|(_, node)| *node != 1));
}

#[tokio::test]
#[ignore = "long: waits for a preemption that must not come"]
async fn a_bully_that_failed_its_check_returns_only_when_the_others_are_gone() {
    let mut group = Group::new();
    let flags = [&["--algorithm", "bully", "--timeout-ms", "600"][..], &CHECK_ONCE].concat();
    touch(&group, "sick3");

    // Node 2 starts first, or node 3 might find itself alone.
    group.start_with(2, &flags, COMMAND);
    group.started_on(2, 0).await;
    group.start_with(3, &flags, COMMAND);
    let epoch = group.started_on(2, failed(&group, 3).await).await;

    // Ten timeouts cover the first recovery, and the silence after which a node joins.
    remove(&group, "sick3");
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    assert!(group.written().iter().all(|(later, node)| *later <= epoch || *node == 2));

    group.kill(2);
    group.status(3, |status| status["active"] == true).await;
}

#[tokio::test]
#[ignore = "long: waits for a preemption that must not come"]
async fn a_preferred_node_that_failed_its_check_returns_only_once_the_check_has_passed() {
    let mut group = Group::new();
    touch(&group, "sick1");
    for (node, priority) in [(1, "200"), (2, "100"), (3, "50")] {
        let flags = ["--priority", priority, "--timeout-ms", "600"];
        group.start_with(node, &[&flags[..], &CHECK_ONCE].concat(), COMMAND);
    }
    let epoch = group.started_on(2, failed(&group, 1).await).await;

    // Node 1 may have got its first turn by preemption. Seven timeouts cover the first recovery
    // and another preemption.
    let preemptions = || group.read("log2").matches("higher priority").count();
    let before = preemptions();
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert_eq!(preemptions(), before);
    group.status(2, |status| status["members"][0]["health"] == "recovering").await;

    remove(&group, "sick1");
    until("the handover succeeds", async || {
        (group.ask(2, "handover --to 1").code == Some(0)).then_some(())
    })
    .await;
    group.started_on(1, epoch).await;
    group.status(2, all("health", "healthy")).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_preferred_node_whose_command_keeps_exiting_is_not_healed_by_its_supervisor() {
    let mut group = Group::new();
    let script = format!("{CHECK} || exit 7; {COMMAND}");
    touch(&group, "sick1");
    (2..=3).for_each(|node| group.start(node, "--timeout-ms 600", &script));
    let start = |group: &mut Group| group.start(1, "--timeout-ms 600 --priority 200", &script);

    // A single exit may be an accident, so the node gets a second attempt.
    for _ in 0..2 {
        start(&mut group);
        assert_eq!(group.exited(1).await, Some(1));
    }
    start(&mut group);
    logged(&group, 1, STAYS_BACK).await;
    group.status(2, |status| status["members"][0]["health"] == "recovering").await;

    // The command did not cause this restart.
    group.kill(1);
    remove(&group, "sick1");
    start(&mut group);
    group.started_on(1, 0).await;
    assert!(!group.read("log1").contains(STAYS_BACK));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn any_node_takes_a_request_to_hand_over() {
    for algorithm in ["raft", "paxos", "zab"] {
        let mut group = Group::new();
        let flags = |priority| format!("--algorithm {algorithm} --priority {priority}");
        (1..=3).for_each(|node| group.start(node, &flags(node - 1), COMMAND));
        let epoch = group.started_on(3, 0).await;
        group.status(1, all("connected", true)).await;
        assert_eq!(group.ask(1, "handover --to 1").code, Some(3), "it has priority 0");
        assert_eq!(group.ask(1, "handover --to 4").code, Some(2));

        // The operator's choice overrides the priorities.
        let ran = group.ask(1, "handover");
        assert!(ran.out.starts_with("node 2 leads"), "{algorithm}: {ran:?}");
        group.started_on(2, epoch).await;
        group.kill(1);
        assert_eq!(group.ask(1, "status").code, Some(5));
    }
}

/// The command holds a lock, and after SIGTERM it waits for the file `finish`.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_planned_stop_outlasts_the_lease_but_not_the_majority() {
    let script = r#"exec 9> lock; flock -n 9 || echo both > overlap
        trap 'echo $SYNOD_NODE > stopping; until rm finish 2> /dev/null; do sleep 0.05; done; exit 3' TERM
        echo "$SYNOD_EPOCH $SYNOD_NODE" >> written; while :; do sleep 0.05; done"#;
    let mut group = Group::new();
    let flags = "--timeout-ms 1500 --planned-stop-ms 600000";
    (1..=3).for_each(|node| group.start(node, flags, script));
    let begin_stop = async |group: &Group, node| {
        kill_process(Pid::from_child(&group.running[&node]), Signal::TERM).unwrap();
        let has_begun = async || (group.read("stopping") == format!("{node}\n")).then_some(());
        until("the command begins to stop", has_begun).await;
    };

    let (epoch, first) = group.started(0).await;
    begin_stop(&group, first).await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert_eq!(group.written().pop(), Some((epoch, first)));
    touch(&group, "finish");
    assert_eq!(group.exited(first).await, Some(0));
    assert_eq!(
        group.event(first, "stopped").await["how"],
        "the command has stopped: exit status: 3"
    );

    let (_, second) = group.started(epoch).await;
    begin_stop(&group, second).await;
    group.kill(6 - first - second);
    assert_eq!(group.exited(second).await, Some(0), "the command ends with the lease");
    assert_eq!(group.read("overlap"), "");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_children_of_a_command_die_if_the_node_and_the_watchdog_do() {
    let script = r#"exec 9> lock; flock 9; sleep 600 & echo "$SYNOD_EPOCH 1" >> written; wait"#;
    let mut group = Group::new();
    group.peers = group.peers.split(',').next().unwrap().to_owned();
    group.start(1, "--algorithm bully --timeout-ms 60000", script);
    group.started(0).await;
    let watchdog = group.event(1, "started").await["watchdog"].as_i64().unwrap();
    crate::signals::send(Pid::from_child(&group.running[&1]), Signal::STOP).unwrap();
    kill_process(Pid::from_raw(watchdog as i32).unwrap(), Signal::KILL).unwrap();
    let lock = std::fs::File::open(group.path("lock")).unwrap();
    until("no process holds the lock", async || lock.try_lock().ok()).await;
}

/// The daemon holds a lock. It has neither the command's process group nor its parent.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_daemon_of_the_command_dies_if_the_node_and_the_watchdog_stall() {
    let script = r#"exec 9> lock; flock 9; setsid sh -c 'sleep 600 &'
        echo "$SYNOD_EPOCH 1" >> written; exec sleep 600"#;
    let mut group = Group::new();
    group.peers = group.peers.split(',').next().unwrap().to_owned();
    group.start(1, "--algorithm bully --timeout-ms 3000", script);
    group.started(0).await;
    let watchdog = group.event(1, "started").await["watchdog"].as_i64().unwrap();

    // Each guarded group takes two descriptors, whose flags include `O_ASYNC`.
    let is_guard = |entry: &std::fs::DirEntry| {
        let info = std::fs::read_to_string(entry.path()).unwrap_or_default();
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
        flags.is_some_and(|flags| u32::from_str_radix(flags.trim(), 8).unwrap() & 0o20000 != 0)
    };
    until("the watchdog has found the daemon", async || {
        let open = std::fs::read_dir(format!("/proc/{watchdog}/fdinfo")).unwrap();
        (open.flatten().filter(is_guard).count() >= 4).then_some(())
    })
    .await;

    kill_process(Pid::from_raw(watchdog as i32).unwrap(), Signal::STOP).unwrap();
    crate::signals::send(Pid::from_child(&group.running[&1]), Signal::STOP).unwrap();
    let lock = std::fs::File::open(group.path("lock")).unwrap();
    until("no process holds the lock", async || lock.try_lock().ok()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_machine_is_replaced_at_a_new_address_while_the_command_runs() {
    for algorithm in ["raft", "paxos", "zab"] {
        let flags = format!("--algorithm {algorithm} --timeout-ms 2000");
        let mut group = Group::new();
        (1..=3).for_each(|node| group.start(node, &flags, COMMAND));
        let (epoch, leader) = group.started(0).await;
        let lost = leader % 3 + 1;
        let other = lost % 3 + 1;
        group.status(other, all("connected", true)).await;

        group.kill(lost);
        group.start(lost, &format!("{flags} --join"), COMMAND);
        assert_eq!(group.exited(lost).await, Some(2), "its directory is a founder's");
        std::fs::remove_dir_all(group.path(&format!(".local/state/synod/elect/node{lost}")))
            .unwrap();
        let moved = format!("{lost}=127.0.0.1:{}", crate::cluster::three_ports());
        let mut peers: Vec<_> = group.peers.split(',').collect();
        peers[lost as usize - 1] = &moved;
        group.peers = peers.join(",");
        group.start(lost, &format!("{flags} --join"), COMMAND);

        let waiting = group.status(lost, |status| status["awaits_admission"].is_string()).await;
        let incarnation = waiting["awaits_admission"].as_str().unwrap();
        assert_eq!(group.ask(other, &format!("replace {moved} --incarnation 1")).code, Some(2));
        let ran = group.ask(other, &format!("replace {moved} --incarnation {incarnation}"));
        assert_eq!(ran.code, Some(0), "{algorithm}: {ran:?}");
        assert_eq!(group.written().pop(), Some((epoch, leader)), "{algorithm}");
        assert!(!group.read(&format!("log{leader}")).contains(r#""stopped""#), "{algorithm}");

        // The next majority needs the new node, which restarts without the flag.
        group.status(lost, all("votes", true)).await;
        group.kill(lost);
        group.start(lost, &flags, COMMAND);
        group.kill(leader);
        group.started(epoch).await;
    }
}
