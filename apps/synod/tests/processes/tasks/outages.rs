//! Tasks that crash while there is no majority, and runs with a time limit.

use std::fs;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::{done, has_recorded, json, pid, start, tasks};
use crate::cluster::{Cluster, Ran, TIMEOUT, until};
use crate::two_foundings::swap_volumes;

#[tokio::test]
#[ignore = "long: waits through an outage"]
async fn a_crashed_task_gets_its_secret_and_files_again_without_a_majority() {
    let mut cluster = start(3, "").await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "key", "password"]).code, Some(0));
    fs::write(cluster.path("shipped"), "contents").unwrap();
    let path = cluster.path("starts");
    let script = format!("echo $$ $P $(cat shipped) >>{}; exec sleep 600", path.display());
    done(&cluster, "run --name web --on synod.node=1 --secret P=key --file shipped", &script);
    let start = async |number: usize| {
        let line = async || Some(fs::read_to_string(&path).ok()?.lines().nth(number)?.to_owned());
        let line = until("the task starts", line).await;
        let pid = line.strip_suffix(" password contents").expect(&line);
        Pid::from_raw(pid.parse().unwrap()).unwrap()
    };
    let first = start(0).await;
    let running = async |cluster: &Cluster| {
        json(cluster, "ps web").into_iter().find(|task| task["state"] == "running")
    };
    until("the master knows the task", async || running(&cluster).await).await;
    let has_permit = async || has_recorded(&cluster, r#"{"restart":""#).then_some(());
    until("the agent may restart the task", has_permit).await;

    cluster.kill(2);
    cluster.kill(3);
    kill_process(first, Signal::KILL).unwrap();
    start(1).await;

    cluster.run(2);
    cluster.run(3);
    let task = until("the master knows the task again", async || running(&cluster).await).await;
    assert!(task["id"] == "web.0.1" && task["restarts"] == 1, "{task}");
    assert!(done(&cluster, "ps web", "").contains("restarts without a master: 1"));
    assert_eq!(done(&cluster, "exec web", "cat shipped"), "contents");
    done(&cluster, "stop web", "");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_run_is_stopped_at_its_time_limit_and_reported() {
    let cluster = start(1, "").await;
    let file = "name = 'report'\ncommand = 'exec sleep 600'\ntime_limit = '1s'";
    fs::write(cluster.path("app.toml"), file).unwrap();
    assert!(tasks(&cluster, "apply app.toml", "").err.contains("time_limit needs a schedule"));
    fs::write(cluster.path("app.toml"), format!("{file}\nschedule = '@yearly'")).unwrap();
    done(&cluster, "apply app.toml", "");
    done(&cluster, "restart report", "");

    // On a slow machine, the limit can pass before the run has a task.
    let is_stopped = || {
        done(&cluster, "show report", "").contains("reached its time limit")
            && json(&cluster, "status report").iter().all(|task| task["state"] == "killed")
    };
    until("the run is stopped", async || is_stopped().then_some(())).await;
    let shown = done(&cluster, "show report", "");
    assert!(shown.contains("time_limit = 1s"), "{shown}");
    let is_reported = || cluster.synod(&["doctor"]).out.contains("reached their time limit");
    until("doctor names the app", async || is_reported().then_some(())).await;

    done(&cluster, "run --name other --schedule @yearly --time-limit 2m", "true");
    assert!(done(&cluster, "show other", "").contains("time_limit = 120s"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_agent_outlasts_another_founding_and_joins_it_only_without_its_journal() {
    let mut cluster = start(1, "").await;
    let dir = cluster.path("apart");
    fs::create_dir(&dir).unwrap();
    let settings = "[agent]\ncgroups = []\nreserve_bytes = 0\nattributes = { rack = 'b' }";
    fs::write(dir.join("tasks.toml"), settings).unwrap();
    let run_agent = |cluster: &Cluster| {
        let mut command = cluster.command(&["tasks", "agent", "--dir", "apart"]);
        command.stderr(fs::File::create(dir.join("log")).unwrap());
        tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap()
    };
    let shows = async |file: &str, text: &str| {
        let read = || fs::read(dir.join(file)).unwrap_or_default();
        until(text, async || String::from_utf8_lossy(&read()).contains(text).then_some(())).await;
    };
    let mut agent = run_agent(&cluster);
    let script = "printf x >>apart/starts; echo $$; exec sleep 600";
    done(&cluster, "run --name web --on rack=b", script);
    let first = pid(&cluster, "web").await;
    shows("agent/journal", r#"{"restart":""#).await;

    // The agent knows its founding also after its own restart, and still restarts its task.
    agent.kill().await.unwrap();
    swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    agent = run_agent(&cluster);
    shows("log", "belongs to").await;
    kill_process(first, Signal::KILL).unwrap();
    shows("starts", "xx").await;

    swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    let is_back = || json(&cluster, "ps web").iter().any(|task| task["restarts"] == 1);
    until("the master knows the task again", async || is_back().then_some(())).await;
    done(&cluster, "stop web", "");

    agent.kill().await.unwrap();
    swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    fs::remove_file(dir.join("agent/journal")).unwrap();
    let _agent = run_agent(&cluster);
    done(&cluster, "run --name new --on rack=b --wait", "true");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_copy_of_an_agent_exits_and_the_original_keeps_its_task() {
    let cluster = start(1, "").await;
    done(&cluster, "run --name idle", "echo $$; exec sleep 600");
    let task = pid(&cluster, "idle").await;
    fs::create_dir(cluster.path("copy")).unwrap();
    let mut copying = std::process::Command::new("cp");
    copying.args(["-a", "node1/agent", "node1/tasks.toml", "copy"]).current_dir(cluster.path(""));
    assert!(copying.status().unwrap().success());

    let mut copy =
        tokio::process::Command::from(cluster.command(&["tasks", "agent", "--dir", "copy"]));
    let ended = tokio::time::timeout(TIMEOUT, copy.kill_on_drop(true).output());
    let ran = Ran::of(ended.await.expect("the copy exits").unwrap());
    assert!(ran.code == Some(6) && ran.err.contains("its directory was copied"), "{ran:?}");
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    assert!(doctor.out.contains("copies of running agents"), "{doctor:?}");
    assert_eq!(pid(&cluster, "idle").await, task);
    test_kill_process(task).unwrap();
}
