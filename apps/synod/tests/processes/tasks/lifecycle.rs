//! Tasks while nodes restart, drain, leave and stop.

use std::sync::Arc;

use synod_tasks_client::http::Masters;
use synod_tasks_client::link::{self, Up, connect};
use synod_tasks_core::{AgentInfo, Registration, ToAgent, ToMaster};

use super::*;
use crate::cluster::{STEADY, synod};

const SERVER: &str = "echo $$; exec sleep 600";

/// The node that runs the only running task of an app, once there is exactly one.
async fn node_of(cluster: &Cluster, app: &str) -> usize {
    until("one task runs", async || {
        let [task] = &json(cluster, &format!("ps {app}"))[..] else { return None };
        let agent = json(cluster, "agents").into_iter().find(|it| it["id"] == task["agent"])?;
        let node = agent["attributes"]["synod.node"].as_str()?.parse().ok();
        node.filter(|_| task["state"] == "running" && agent["state"] == "connected")
    })
    .await
}

async fn members(cluster: &Cluster, words: &str) {
    let words: Vec<_> = ["members"].into_iter().chain(words.split(' ')).collect();
    let ran = cluster.synod_with_long_timeout(&words);
    assert_eq!(ran.code, Some(0), "{words:?}: {ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_task_outlives_sigterm_of_its_node_and_is_taken_over() {
    let mut cluster = start(1, "").await;
    done(&cluster, "run --name web", SERVER);
    let first = pid(&cluster, "web").await;
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
    cluster.run(1);
    assert_eq!(node_of(&cluster, "web").await, 1);
    assert_eq!((pid(&cluster, "web").await, test_kill_process(first)), (first, Ok(())));
    done(&cluster, "stop web", "");
    has_ended(first).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn commands_name_a_dead_agent_and_do_not_trust_its_last_report() {
    let mut cluster = start_with(3, "", STEADY).await;
    // The master must survive, because a new one has no report of the task.
    let master = until("node 1 knows the master", async || {
        let status = crate::verbs::objects(&cluster, "status", 0).remove(0);
        let mut services = status["services"].as_array()?.iter();
        services.find(|service| service["service"] == "tasks")?["leader"].as_u64()
    })
    .await;
    let node = if master == 3 { 2 } else { 3 };
    done(&cluster, &format!("run --name web --on synod.node={node}"), SERVER);
    cluster.kill(node);
    let away = async || json(&cluster, "ps web").pop().filter(|task| task["is_connected"] == false);
    let task = until("the agent is disconnected", away).await;
    let reason = format!("agent {} is not connected", task["agent_name"].as_str().unwrap());

    for (words, code, part) in [
        ("logs web", 3, "no log of web could be read"),
        ("scale web 1", 4, reason.as_str()),
        ("stop web", 4, reason.as_str()),
    ] {
        // On a busy machine, the short time limit may also end a request.
        let ran = until(words, async || {
            let ran = tasks(&cluster, &format!("{words} --timeout-ms 700"), "");
            assert_ne!(ran.code, Some(0), "{ran:?}");
            (ran.code == Some(code) && ran.err.contains(part)).then_some(ran)
        })
        .await;
        assert!(!ran.err.contains(&format!("tasks {words}")), "{ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_task_may_print_more_than_its_disk_limit() {
    let cluster = start(1, "").await;
    let script = "yes | head -c 3000000; until [ $(du -k stdout | cut -f1) -lt 1024 ]; do sleep 0.1; done; echo end";
    done(&cluster, "run --name talker --disk 1M --sandbox --restart never", script);
    let has_ended = async || {
        json(&cluster, "ps talker --all").into_iter().find(|task| task["has_ended"] == true)
    };
    assert_eq!(until("it has ended", has_ended).await["state"], "finished");
    let logs = tasks(&cluster, "logs talker", "");
    assert!(logs.out.ends_with("end\n") && logs.err.contains("were dropped"), "{}", logs.err);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_kernel_kills_a_task_for_memory_before_its_node() {
    let Ok(own) = fs::read_to_string("/proc/self/oom_score_adj") else {
        return synod_skip::skipped("this system has no oom_score_adj");
    };
    let of_task = done(&start(1, "").await, "run --wait", "cat /proc/self/oom_score_adj");
    let [own, of_task] = [own, of_task].map(|text| text.trim().parse::<i32>().unwrap());
    assert_eq!(of_task, (own + 500).min(1_000));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn apps_and_agents_follow_when_the_only_original_node_is_removed() {
    let mut cluster = start(1, "").await;
    fs::create_dir(cluster.path("outside")).unwrap();
    let settings = "[agent]\ncgroups = []\nreserve_bytes = 0\nresources = { cpus = 0 }";
    fs::write(cluster.path("outside/tasks.toml"), settings).unwrap();
    let first = cluster.https[0].clone();
    let mut command = cluster.command(&["tasks", "--cluster", &first, "agent", "--dir", "outside"]);
    command.stderr(Stdio::null());
    let _outside = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    done(&cluster, "run --name web", SERVER);
    let old = pid(&cluster, "web").await;

    fs::create_dir(cluster.path("node2")).unwrap();
    fs::copy(cluster.path("node1/tasks.toml"), cluster.path("node2/tasks.toml")).unwrap();
    cluster.join();
    members(&cluster, &format!("add {}", cluster.clients[1])).await;
    until("the agent outside has heard of node 2", async || {
        let masters = fs::read_to_string(cluster.path("outside/agent/masters")).ok()?;
        masters.contains(&cluster.https[1]).then_some(())
    })
    .await;
    members(&cluster, "remove 1").await;
    has_ended(old).await;
    cluster.kill(1);
    assert_eq!(node_of(&cluster, "web").await, 2);
    until("the agents of node 2 and outside are the only ones", async || {
        let agents = json(&cluster, "agents");
        (agents.len() == 2 && agents.iter().all(|it| it["state"] == "connected")).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn after_recover_the_survivor_runs_the_apps_of_the_lost_nodes() {
    let mut cluster = start(2, "").await;
    done(&cluster, "run --name web", SERVER);
    let survivor = 3 - node_of(&cluster, "web").await;
    cluster.kill_all();
    let dir = format!("node{survivor}");
    let ran = cluster.synod(&["recover", &dir, "--accept-data-loss", "--json"]);
    let id = serde_json::from_str::<Value>(&ran.out).unwrap()["cluster"].take();
    for file in [cluster.config(survivor), cluster.path("cluster.toml")] {
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replace("00000000000000c1", id.as_str().unwrap())).unwrap();
    }
    cluster.run(survivor);
    assert_eq!(node_of(&cluster, "web").await, survivor);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn down_ends_all_tasks_also_those_of_a_node_that_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let command = |words: &str| {
        let ran = run(synod(dir.path()).args(words.split(' ')));
        assert_eq!(ran.code, Some(0), "{words}: {ran:?}");
        ran.out
    };
    let started = command("up tasks --nodes 2 --port 0 --detach --json");
    let _down = Down(dir.path());
    let started: Value = serde_json::from_str(started.lines().next().unwrap()).unwrap();
    fs::write(dir.path().join("server"), SERVER).unwrap();
    let mut pids = Vec::new();
    for node in [1, 2] {
        let on = format!("--name app{node} --on synod.node={node}");
        command(&format!("tasks --timeout-ms 60000 run {on} -- sh server"));
        let printed = async || command(&format!("tasks logs app{node}")).trim().parse().ok();
        pids.push(Pid::from_raw(until("it has printed", printed).await).unwrap());
    }
    let node = Pid::from_raw(started["nodes"][0]["pid"].as_i64().unwrap() as i32).unwrap();
    kill_process(node, Signal::KILL).unwrap();
    command("down");
    for pid in pids {
        has_ended(pid).await;
    }
}

/// Stops the `synod up` in a directory if the test fails.
struct Down<'a>(&'a std::path::Path);

impl Drop for Down<'_> {
    fn drop(&mut self) {
        run(synod(self.0).arg("down"));
        crate::panics::assert_none_logged_below(self.0);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_task_outlives_the_rejoin_of_its_node() {
    let mut cluster = start_with(3, "", "").await;
    done(&cluster, "run --name web --on synod.node=3", SERVER);
    let first = pid(&cluster, "web").await;
    cluster.kill(3);
    crate::rejoin::damage_log(&cluster.path("node3"));
    cluster.run(3);
    crate::rejoin::until_rejoined(&cluster.path("node3"), 1).await;
    assert_eq!(node_of(&cluster, "web").await, 3);
    assert_eq!((pid(&cluster, "web").await, test_kill_process(first)), (first, Ok(())));
    done(&cluster, "stop web", "");
    has_ended(first).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_agent_that_cannot_confirm_its_ports_is_refused() {
    let cluster = start(1, "").await;
    let ((mut reader, mut writer), _) =
        connect(&mut Masters::new(cluster.https.clone())).await.unwrap();
    // No attribute names the port of its confirmations.
    let info = AgentInfo {
        hostname: "old".into(),
        resources: Default::default(),
        attributes: Default::default(),
        isolation: "".into(),
    };
    writer.push(&Up::Message(ToMaster::Register(Arc::new(Registration {
        id: "old".into(),
        cluster: None,
        session: (1, 1),
        info: info.into(),
        trouble: None,
        tasks: Vec::new(),
        containers: Vec::new(),
    }))));
    writer.flush().await.unwrap();

    let answer = loop {
        if let link::Down::Message(message) = reader.receive().await.unwrap() {
            break message;
        }
    };
    assert!(matches!(answer, ToAgent::Refused(why) if why.contains("confirm_port")));
    assert_eq!(json(&cluster, "agents").len(), 1);
}
