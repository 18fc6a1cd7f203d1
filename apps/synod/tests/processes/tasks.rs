//! The cluster manager on real nodes, through its commands; `mesos` through the API of schedulers.
//!
//! Executors end their tasks when their sandbox is gone, so a test that fails leaves nothing behind.

mod apply;
mod clocks;
mod commands;
mod files;
mod lifecycle;
mod mesos;
mod outages;
pub(crate) mod programs;
mod services;

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;

use crate::cluster::{Cluster, Ran, run, until};
use crate::manual::root;
use crate::serving::get;

/// A cluster whose agents have these settings besides, once all of them are connected.
async fn start(nodes: usize, settings: &str) -> Cluster {
    start_with(nodes, settings, "").await
}

async fn start_with(nodes: usize, settings: &str, node_settings: &str) -> Cluster {
    start_each(nodes, || settings.to_owned(), node_settings).await
}

/// Like [`start_with`], with new settings for each agent.
async fn start_each(nodes: usize, settings: impl Fn() -> String, node_settings: &str) -> Cluster {
    let mut cluster =
        Cluster::make(nodes, &format!("services = [\"kv\", \"tasks\"]\n{node_settings}"));
    for node in 1..=nodes {
        let settings = settings();
        let usual = "[master]\nunreachable_ms = 120000\noffer_ms = 120000\n[agent]\ncgroups = []\nresources = { cpus = 4, mem = 4096 }";
        let reserve = if settings.contains("reserve_bytes") { "" } else { "reserve_bytes = 0" };
        fs::create_dir_all(cluster.path(&format!("node{node}"))).unwrap();
        fs::write(
            cluster.path(&format!("node{node}/tasks.toml")),
            format!("{usual}\n{reserve}\n{settings}"),
        )
        .unwrap();
    }
    cluster.run_all();
    cluster.ready().await;
    until("all agents are there", async || (json(&cluster, "agents").len() == nodes).then_some(()))
        .await;
    cluster
}

/// `synod tasks WORDS`, with a shell script as the program if there is one.
fn tasks(cluster: &Cluster, words: &str, script: &str) -> Ran {
    let timeout = ["--timeout-ms", "60000"].into_iter().filter(|_| !words.contains("--timeout-ms"));
    let program = ["--", "sh", "-c", script].into_iter().filter(|_| !script.is_empty());
    cluster.synod(
        &["tasks"]
            .into_iter()
            .chain(timeout)
            .chain(words.split(' '))
            .chain(program)
            .collect::<Vec<_>>(),
    )
}

fn done(cluster: &Cluster, words: &str, script: &str) -> String {
    let ran = tasks(cluster, words, script);
    assert_eq!(ran.code, Some(0), "{words}: {ran:?}");
    ran.out
}

fn json(cluster: &Cluster, words: &str) -> Vec<Value> {
    let printed = done(cluster, &format!("{words} --json"), "");
    printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Whether the journal of the first node's agent contains this text.
fn has_recorded(cluster: &Cluster, text: &str) -> bool {
    let journal = fs::read(cluster.path("node1/agent/journal")).unwrap();
    journal.windows(text.len()).any(|bytes| bytes == text.as_bytes())
}

/// The first line that an app prints, a pid.
async fn pid(cluster: &Cluster, name: &str) -> Pid {
    let line =
        async || tasks(cluster, &format!("logs {name}"), "").out.lines().next()?.parse().ok();
    Pid::from_raw(until("it has printed", line).await).unwrap()
}

/// Waits until a process is gone, or is a zombie that nothing has reaped yet.
pub(crate) async fn has_ended(pid: Pid) {
    let status = || fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()));
    // The process holds its locks and ports until its last thread has exited.
    let runs = |status: String| !status.contains("State:\tZ") || !status.contains("Threads:\t1\n");
    until("the process has ended", async || (!status().is_ok_and(runs)).then_some(())).await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "agents need Linux")]
async fn a_task_keeps_its_process_while_all_nodes_and_agents_are_killed() {
    let mut cluster = start(3, "").await;
    done(
        &cluster,
        "run --name web --ports 1",
        "echo $$; until [ -e end ]; do sleep 0.1; done; exit 3",
    );
    let (first, address) = (pid(&cluster, "web").await, done(&cluster, "address web", ""));
    assert!(address.starts_with("127.0.0.1:31"), "{address}");
    cluster.kill_all();
    cluster.run_all();
    until("it is known again", async || {
        (tasks(&cluster, "address web", "").out == address).then_some(())
    })
    .await;
    assert_eq!((pid(&cluster, "web").await, test_kill_process(first)), (first, Ok(())));

    cluster.kill_all();
    fs::write(cluster.path("end"), "").unwrap();
    has_ended(first).await;
    fs::remove_file(cluster.path("end")).unwrap();
    cluster.run_all();
    let again = async || {
        // If the election takes long, the agent restarts the task by itself.
        let is_new = |task: &Value| task["id"] == "web.0.2" || task["restarts"] == 1;
        json(&cluster, "ps web").into_iter().find(|task| is_new(task) && task["state"] == "running")
    };
    until("its end was heard, and it is started again", again).await;

    assert_eq!(json(&cluster, "scale web 3").len(), 3);
    assert!(json(&cluster, "stop web").iter().all(|it| it["state"] == "killed"));
    assert_eq!(json(&cluster, "ps").len(), 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_end_has_its_reason() {
    let mut cluster = start(1, "").await;
    assert_eq!(
        done(&cluster, "run --name a --wait --env X=y", "echo $X $MESOS_TASK_ID"),
        "y a.0.1\n"
    );
    for (words, script, reason) in [
        ("run --name b --wait -- ./nothing", "", "cannot run ./nothing: No such file"),
        (
            "run --name b --wait",
            "echo sorry >&2; exit 7",
            "sorry\nerror: b.0.3 failed: exit code 7",
        ),
        (
            "run --name b --wait --disk 1M --sandbox",
            "head -c 3000000 /dev/urandom >x; sleep 600",
            "its sandbox grew beyond 1 MiB",
        ),
        (
            "run --name b --wait --health-command false --health-interval 10ms",
            "sleep 600",
            "health check failed 3 times",
        ),
    ] {
        let ran = tasks(&cluster, words, script);
        assert!(ran.code == Some(1) && ran.err.contains(reason), "{words}: {ran:?}");
    }
    done(&cluster, "run --name deaf --grace 200ms", "trap '' TERM; sleep 600 & echo $!; wait");
    let child = pid(&cluster, "deaf").await;
    assert!(tasks(&cluster, "run --name deaf", "true").err.contains("deaf runs already"));
    assert!(done(&cluster, "stop deaf", "").contains("it ignored TERM"));
    has_ended(child).await;

    done(
        &cluster,
        "run --name orphan --restart never",
        "echo $$; echo $PPID >executor; exec sleep 600",
    );
    let orphan = pid(&cluster, "orphan").await;
    let executor = until("it is written", async || {
        fs::read_to_string(cluster.path("executor")).ok()?.trim().parse().ok()
    })
    .await;
    kill_process(Pid::from_raw(executor).unwrap(), Signal::KILL).unwrap();
    has_ended(orphan).await;
    until("it is told", async || {
        done(&cluster, "explain orphan", "")
            .contains("its executor was killed by signal 9")
            .then_some(())
    })
    .await;

    done(&cluster, "run --name last", "echo $$; exec sleep 600");
    let last = pid(&cluster, "last").await;
    cluster.signal(1, Signal::INT);
    assert_eq!(cluster.ended(1).await, Some(0));
    has_ended(last).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn what_cannot_run_is_explained_and_what_makes_no_sense_is_refused() {
    let cluster = start(1, "reserve_bytes = 9000000000000000000").await;
    for (name, words, why) in [
        ("a", "--cpus 5", "too small, by cpus:1"),
        ("b", "--on rack=7", "lacks rack=7"),
        ("c", "--mem 1G", "disk is full"),
    ] {
        let explained = async || {
            tasks(&cluster, &format!("run --timeout-ms 300 --name {name} {words}"), "true");
            tasks(&cluster, &format!("explain {name}"), "").out.contains(why).then_some(())
        };
        until(why, explained).await;
    }
    for words in [
        "run --name a/b",
        "run --name x --mem 12",
        "run --name x --cpus 0",
        "run --name x --ports 65",
    ] {
        assert_eq!(tasks(&cluster, words, "true").code, Some(2), "{words}");
    }
    for words in ["stop x", "logs x", "explain x", "address x"] {
        assert_eq!(tasks(&cluster, words, "").code, Some(1), "{words}");
    }
}

fn script(name: &str, arguments: &[&str]) {
    let mut command = Command::new("python3");
    command
        .arg(root().join("tests/tasks").join(name))
        .args(arguments)
        .env("SYNOD", env!("CARGO_BIN_EXE_synod"));
    let Ok(ran) = command.output().map(Ran::of) else {
        return synod_skip::skipped("there is no Python");
    };
    if let Some(why) = ran.out.lines().find_map(|line| line.strip_prefix("skipped: ")) {
        return synod_skip::skipped(why);
    }
    println!("{}", ran.out);
    assert_eq!(ran.code, Some(0), "{}", ran.err);
}

#[test]
#[ignore = "ci: needs Python"]
fn tasks_count_on_while_masters_agents_and_schedulers_are_killed() {
    script("kills", &["--seconds", "2", "--tasks", "6", "--pause", "0.5"]);
}

/// Reports that it is skipped unless `PYTHON2` names a Python 2.7 with pymesos.
#[test]
#[ignore = "ci: needs Python"]
fn pymesos_runs_subprocesses_across_kills() {
    script("clients", &[]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn waiting_for_an_app_reports_only_its_outcome() {
    let cluster = start(1, "").await;
    done(&cluster, "run --name other --wait", "echo other");
    // The framework of all apps has this name, too.
    assert_eq!(done(&cluster, "run --name synod --wait", "echo own"), "own\n");
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| tasks(&cluster, "run --name big --wait --cpus 5", "true"));
        while !waits.is_finished() && tasks(&cluster, "stop big", "").code != Some(0) {}
        let ran = waits.join().unwrap();
        assert!(ran.code == Some(1) && ran.err.contains("stopped before it ran"), "{ran:?}");
    });
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn many_who_read_logs_at_a_slow_agent_are_all_answered() {
    let cluster = start(1, "").await;
    let first = json(&cluster, "agents").remove(0);
    fs::create_dir(cluster.path("slow")).unwrap();
    fs::write(cluster.path("slow/tasks.toml"), "[agent]\ncgroups = []\nreserve_bytes = 0").unwrap();
    let mut command = cluster.command(&["tasks", "agent", "--dir", "slow"]);
    command.stderr(Stdio::null());
    let slow = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    let pid = Pid::from_raw(slow.id().unwrap() as i32).unwrap();
    let other = async || json(&cluster, "agents").into_iter().find(|it| it["id"] != first["id"]);
    let agent = until("it is there", other).await;
    let path = format!("/tasks/log?agent={}&container=1", agent["id"].as_str().unwrap());
    // Only the agent knows that there is no such log.
    let is_answered = || get(&cluster.https[0], &path).starts_with("HTTP/1.1 404");
    until("a hundred at once are answered", async || {
        crate::signals::send(pid, Signal::STOP).unwrap();
        std::thread::scope(|scope| {
            let asked: Vec<_> = (0..100).map(|_| scope.spawn(is_answered)).collect();
            std::thread::sleep(Duration::from_millis(300));
            kill_process(pid, Signal::CONT).unwrap();
            asked.into_iter().all(|it| it.join().unwrap()).then_some(())
        })
    })
    .await;
}
