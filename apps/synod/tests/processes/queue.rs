//! Named queues and `synod queue work`. `verbs` has the commands of the default queue.

use std::fs;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use serde_json::{Value, json};
use synod_io::process::signal;

use crate::backup::move_in;
use crate::cluster::{AMPLE, Cluster, until};
use crate::kv_leases::finish;
use crate::serving::{posted, queue};
use crate::tasks::has_ended;
use crate::verbs::{expect, expect_all, objects};

const SERVICES: &str = r#"services = ["kv", "queue"]"#;

/// A command that writes its pid to the file that its task names, and runs until `TASK.go` exists.
const WAITS: &str =
    r#"task=$(cat); echo $$ >>"$task"; until [ -e "$task.go" ]; do sleep 0.05; done"#;

fn start_worker(cluster: &Cluster, flags: &str, script: &str) -> Child {
    let mut command = cluster.command(&AMPLE);
    command.args(["queue", "work"]).args(flags.split(' ')).args(["--", "sh", "-c", script]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits until [`WAITS`] runs for this task, and returns its pid.
async fn started(cluster: &Cluster, task: &str) -> u32 {
    until("the command runs", async || {
        fs::read_to_string(cluster.path(task)).ok()?.trim().parse().ok()
    })
    .await
}

async fn ended(pid: u32) {
    has_ended(Pid::from_raw(pid.cast_signed()).unwrap()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn tasks_are_given_back_listed_retried_and_purged_and_survive_a_restore() {
    let mut cluster = Cluster::start_with(1, SERVICES).await;
    expect_all(
        &cluster,
        &[
            ("queue limit 2 -q mail", 0, "attempts limited to 2"),
            ("queue push a\x1b[2J -q mail", 0, "task 1\n"),
            ("queue push b -q mail --delay 1h", 0, "task 2\n"),
            ("queue take", 1, "no task is waiting"),
            ("queue take -q mail --silence 10m", 0, "1000000000001\ta"),
            ("queue nack 1", 1, "not the task's"),
            ("queue ack 1000000000001 -q other", 1, "in the queue other"),
            ("queue fail 1000000000001 --delay 10ms", 0, "delayed\n"),
            ("queue take -q mail --silence 10m --wait 1m", 0, "1000000000002\ta"),
            ("queue fail 1000000000002 -q mail --reason full", 0, "dead\n"),
            ("queue push c", 0, "task 3\n"),
        ],
    );

    expect(&cluster, "backup all.backup", 0);
    cluster.kill_all();
    let restored = &objects(&cluster, "restore all.backup --dir new --port 0", 0)[0];
    move_in(&mut cluster, restored).await;

    let dead =
        json!({ "task": 1, "state": "dead", "failures": 2, "reason": "full", "work": "a\x1b[2J" });
    assert_eq!(objects(&cluster, "queue list --dead -q mail", 0), [dead]);
    let mail = json!({ "name": "mail", "waiting": 0, "delayed": 1, "taken": 0, "dead": 1, "max_attempts": 2 });
    assert_eq!(objects(&cluster, "queue ls", 0)[1..], [mail]);
    expect_all(
        &cluster,
        &[
            ("queue status -q mail", 0, "0 waiting, 0 taken, 1 delayed, 1 dead\n"),
            ("queue ls -q mail", 0, r"a\u{1b}[2J"),
            ("queue ls -q mail --limit 1", 0, "--after 1"),
            ("queue retry 2 -q mail", 1, "there is no dead task 2"),
            ("queue retry -q mail", 0, "1 retried"),
            ("queue purge --dead -q mail", 0, "0 purged"),
            ("queue purge 3 -q mail", 1, "there is no task 3"),
            ("queue purge -q mail", 0, "2 purged"),
            ("queue status", 0, "1 waiting, 0 taken, 0 delayed, 0 dead\n"),
        ],
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn restarts_continue_a_delay_and_a_long_attempt_goes_on() {
    let mut cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue push long", 0);
    let long = objects(&cluster, "queue take --silence 10m", 0).remove(0);
    let pushed = Instant::now();
    expect(&cluster, "queue push delayed --delay 10s", 0);

    // No run of the node lasts as long as the delay.
    let mut restarts = 0;
    while cluster.synod(&["queue", "take", "--wait", "4200ms"]).code != Some(0) {
        assert!(restarts < 10, "each restart begins the delay again");
        restarts += 1;
        cluster.kill_all();
        cluster.run_all();
        cluster.ready().await;
    }
    assert!(pushed.elapsed() >= Duration::from_secs(10));

    // The clock is now so far that the report must first be logged.
    let report = json!({ "attempt": long["attempt"] });
    let page = posted(&cluster.https[0], "/queue/working", &report);
    assert!(page.contains("\"GoOn\""), "{page}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn bad_input_changes_nothing_and_names_the_right_form() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect_all(
        &cluster,
        &[
            ("queue push kept", 0, "task 1\n"),
            ("queue push mail work", 2, "--queue names a queue"),
            ("queue take mail", 2, "--queue names a queue"),
            ("queue purge mail", 2, "--queue names a queue"),
            ("queue push work -q ../kv", 2, "a queue's name"),
            ("queue limit 0", 2, "`none`"),
            ("queue work cat", 2, "after `--`"),
            ("queue work -- ./missing", 2, "cannot start"),
        ],
    );
    for (route, body, why) in [
        ("named/default/push", json!({ "work": "w", "delay": 5 }), "unknown field `delay`"),
        ("named/default/purge", json!({ "tasks": 7 }), "unknown field `tasks`"),
        ("named/default/take", json!({ "silence_ms": 0 }), "above 0"),
        ("named/default/fail", json!({ "attempt": 1, "reason": "r".repeat(1_001) }), "longer"),
        ("named/default/ack", json!({}), "push, take, done"),
        ("named/a%2Fb/purge", json!({}), "a queue's name"),
        ("push", json!({ "work": "w", "queue": "mail" }), "unknown field `queue`"),
        ("take", json!({ "silence_ms": 9, "queue": "mail" }), "unknown field `queue`"),
        ("working", json!({ "attempt": 1, "silence_ms": 9 }), "unknown field `silence_ms`"),
        ("done", json!({ "attempt": 1, "reason": "r" }), "unknown field `reason`"),
        ("size", json!({ "queue": "mail" }), "unknown field `queue`"),
    ] {
        let page = posted(&cluster.https[0], &format!("/queue/{route}"), &body);
        assert!(page.starts_with("HTTP/1.1 400") && page.contains(why), "{route}: {page}");
    }
    assert_eq!(expect(&cluster, "queue status", 0).out, "1 waiting, 0 taken, 0 delayed, 0 dead\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_full_node_refuses_pushes_and_still_takes_tasks_back() {
    let settings = format!("{SERVICES}\n[limits]\nmemory_quota_bytes = 4_194_304");
    let cluster = Cluster::start_with(1, &settings).await;
    expect(&cluster, "queue limit 1 -q mail", 0);
    let body = json!({ "work": "w".repeat(300_000) });
    let push = || posted(&cluster.https[0], "/queue/named/mail/push", &body);
    until("the quota is used up", async || push().starts_with("HTTP/1.1 507").then_some(())).await;

    let take = json!({ "silence_ms": 600_000 });
    let attempt =
        queue(&cluster.https[0], "named/mail/take", take).await["Offered"]["attempt"].take();
    expect(&cluster, &format!("queue fail {attempt} --reason broken"), 0);
    expect(&cluster, "queue purge -q mail", 0);
    until("there is room", async || push().starts_with("HTTP/1.1 200").then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_passes_each_task_as_input_and_reports_the_exit_code() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue limit 2 -q mail", 0);
    expect(&cluster, "queue push $(true);'\n -q mail", 0);
    expect(&cluster, "queue push second -q mail", 0);
    let script = r#"printf '%s:' "$SYNOD_QUEUE_NAME"; cat; [ "$SYNOD_QUEUE_TASK" = 1 ] || exit 7"#;
    let ran = finish(start_worker(&cluster, "-q mail --wait 0s --delay 0s", script)).await;
    assert_eq!(
        (ran.code, &*ran.out),
        (Some(0), "mail:$(true);'\nmail:secondmail:second"),
        "{ran:?}"
    );
    assert_eq!(
        ran.err,
        "task 1: done\ntask 2: waiting (exit code 7)\ntask 2: dead (exit code 7)\n"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_ends_the_processes_that_its_command_leaves_behind() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue push orphan", 0);
    let script = "sleep 600 >/dev/null 2>&1 & echo $! >orphan";
    let ran = finish(start_worker(&cluster, "--wait 0s", script)).await;
    assert_eq!(ran.err, "task 1: done\n");
    ended(started(&cluster, "orphan").await).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_script_without_its_interpreter_uses_up_no_attempt() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue limit 1", 0);
    expect(&cluster, "queue push first", 0);
    let script = cluster.path("handle");
    fs::write(&script, "#!/bin/sh\r\ntrue\r\n").unwrap();
    fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();

    expect(&cluster, "queue work --wait 0s -- ./handle", 2);
    expect(&cluster, "queue take", 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_finishes_its_task_after_one_signal_and_gives_it_back_after_two() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    for task in ["first", "second"] {
        expect(&cluster, &format!("queue push {task}"), 0);
    }
    let mut worker = start_worker(&cluster, "--silence 10m", WAITS);
    started(&cluster, "first").await;
    signal(worker.id(), Signal::TERM).unwrap();
    // The worker announces that it is stopping.
    std::io::Read::read_exact(worker.stderr.as_mut().unwrap(), &mut [0]).unwrap();
    fs::write(cluster.path("first.go"), "").unwrap();
    let ran = finish(worker).await;
    assert!(ran.code == Some(0) && ran.err.ends_with("task 1: done\n"), "{ran:?}");

    let script = format!("trap 'exit 0' TERM; {WAITS}");
    let mut worker = start_worker(&cluster, "--silence 10m", &script);
    started(&cluster, "second").await;
    until("a later signal has stopped the worker", async || {
        signal(worker.id(), Signal::INT).unwrap();
        worker.try_wait().unwrap()
    })
    .await;
    assert_eq!(finish(worker).await.code, Some(0));
    let back =
        json!({ "task": 2, "state": "waiting", "failures": 0, "reason": null, "work": "second" });
    assert_eq!(objects(&cluster, "queue ls -q default", 0), [back]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sigterm_to_a_worker_and_its_command_does_not_count_against_the_task() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect_all(&cluster, &[("queue limit 1", 0, ""), ("queue push task", 0, "")]);

    // Without the worker's own signal, the same end of the command is a failure.
    for (is_worker_stopped, state) in [(true, "waiting"), (false, "dead")] {
        let worker = start_worker(&cluster, "--silence 10m --wait 1s", WAITS);
        let command = started(&cluster, "task").await;
        fs::remove_file(cluster.path("task")).unwrap();
        if is_worker_stopped {
            signal(worker.id(), Signal::TERM).unwrap();
        }
        signal(command, Signal::TERM).unwrap();
        assert_eq!(finish(worker).await.code, Some(0));
        assert_eq!(objects(&cluster, "queue ls -q default", 0)[0]["state"], state);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_task_comes_back_if_all_processes_get_sigterm_and_its_command_exits_with_0() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect_all(&cluster, &[("queue limit 1", 0, ""), ("queue push task", 0, "")]);
    let worker = start_worker(&cluster, "--silence 10m", &format!("trap 'exit 0' TERM; {WAITS}"));
    let command = started(&cluster, "task").await;

    // The command is last, so that a stall of this test changes nothing.
    let parent = format!("\nPPid:\t{}\n", worker.id());
    let is_other_child = |pid: &u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        *pid != command && status.contains(&parent)
    };
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for pid in pids.filter(is_other_child).chain([worker.id(), command]) {
        signal(pid, Signal::TERM).unwrap();
    }

    assert_eq!(finish(worker).await.code, Some(0));
    assert_eq!(objects(&cluster, "queue ls -q default", 0)[0]["state"], "waiting");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_command_ends_with_its_task_its_cluster_and_its_worker() {
    let mut cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue push purged", 0);
    let worker = start_worker(&cluster, "--silence 4s", &format!("trap '' TERM; {WAITS}"));
    let pid = started(&cluster, "purged").await;
    expect(&cluster, "queue purge", 0);
    ended(pid).await;

    expect(&cluster, "queue push outage", 0);
    let pid = started(&cluster, "outage").await;
    cluster.kill_all();
    ended(pid).await;

    cluster.run_all();
    cluster.ready().await;
    expect(&cluster, "queue purge", 0);
    expect(&cluster, "queue push orphan", 0);
    let pid = started(&cluster, "orphan").await;
    signal(worker.id(), Signal::KILL).unwrap();
    ended(pid).await;
    let ran = finish(worker).await;
    assert!(ran.err.contains("task 1: lost") && ran.err.contains("task 2: lost"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_keeps_its_task_for_longer_than_the_silence() {
    let cluster = Cluster::start_with(1, SERVICES).await;
    expect(&cluster, "queue push long", 0);
    let worker = start_worker(&cluster, "--silence 6s --wait 0s", WAITS);
    started(&cluster, "long").await;
    tokio::time::sleep(Duration::from_secs(7)).await;
    fs::write(cluster.path("long.go"), "").unwrap();
    assert_eq!(finish(worker).await.err, "task 1: done\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_worker_keeps_its_task_through_a_failover() {
    let mut cluster = Cluster::start_with(3, SERVICES).await;
    expect(&cluster, "queue push long -q mail", 0);
    let worker = start_worker(&cluster, "-q mail --silence 10m --wait 0s", WAITS);
    let pid = started(&cluster, "long").await;

    // The loss of each node in turn includes that of the leader, and of the worker's node.
    for node in 1..=3 {
        cluster.kill(node);
        let status: Vec<Value> = objects(&cluster, "queue status -q mail", 0);
        assert_eq!(status, [json!({ "waiting": 0, "taken": 1, "delayed": 0, "dead": 0 })]);
        cluster.run(node);
        cluster.ready().await;
    }
    cluster.kill(1);
    fs::write(cluster.path("long.go"), "").unwrap();
    let ran = finish(worker).await;
    assert!(ran.code == Some(0) && ran.err.ends_with("task 1: done\n"), "{ran:?}");
    assert_eq!(started(&cluster, "long").await, pid, "the command ran once");
}
