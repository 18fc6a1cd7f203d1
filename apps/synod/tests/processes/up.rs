//! `synod up`: starts, survives, restarts and stops a whole cluster.

mod removed;
mod terminal;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::{Value, json};

use crate::cluster::{AMPLE, Ran, run, synod, until};
use crate::serving::queue;

/// A running `synod up --json`.
struct Up {
    child: Child,
    events: Receiver<Value>,
    started: Value,
    pids: Vec<i32>,
    dir: std::path::PathBuf,
}

impl Up {
    fn start(dir: &Path, arguments: &[&str]) -> Self {
        Self::start_logging(dir, "info", arguments)
    }

    fn start_logging(dir: &Path, level: &str, arguments: &[&str]) -> Self {
        let mut command = synod(dir);
        command.env("SYNOD_LOG", level);
        command.args(["up", "--json", "--port", "0"]).args(arguments);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let (sender, events) = channel();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                sender.send(serde_json::from_str(&line).unwrap()).ok();
            }
        });
        let mut up =
            Self { child, events, started: Value::Null, pids: Vec::new(), dir: dir.into() };
        let started = up.event("started");
        let nodes = started["nodes"].as_array().unwrap();
        up.pids = nodes.iter().map(|node| node["pid"].as_i64().unwrap() as i32).collect();
        up.event("ready");
        up.started = started;
        up
    }

    fn event(&self, name: &str) -> Value {
        let event = self.events.recv_timeout(Duration::from_secs(60)).expect(name);
        assert_eq!(event["event"], name, "{event}");
        event
    }

    fn signal(&self, signal: Signal) {
        send(self.child.id() as i32, signal);
    }

    fn ended(&mut self) -> Option<i32> {
        let code = self.child.wait().unwrap().code();
        self.keep_ports();
        code
    }

    /// Reserves the cluster's ports, because it may be started again.
    fn keep_ports(&self) {
        let nodes = self.started["nodes"].as_array().into_iter().flatten();
        let addresses =
            nodes.flat_map(|node| ["client", "peer", "http"].map(|it| node[it].as_str()));
        let ports = addresses.filter_map(|address| address?.rsplit_once(':')?.1.parse().ok());
        synod_cluster::ports::keep(ports);
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
        self.keep_ports();
        crate::panics::assert_none_logged_below(&self.dir);
    }
}

fn send(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

async fn gone(pids: &[i32]) {
    until("the nodes are gone", async || {
        let is_alive = |pid: &i32| test_kill_process(Pid::from_raw(*pid).unwrap()).is_ok();
        (!pids.iter().any(is_alive)).then_some(())
    })
    .await;
}

fn kv(dir: &Path, arguments: &[&str]) -> Ran {
    run(synod(dir).arg("kv").args(AMPLE).args(arguments))
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_starts_serves_stops_and_starts_again_with_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = dir.path().join("cluster");
    let place = elsewhere.to_str().unwrap();
    let mut up = Up::start(dir.path(), &["--dir", place]);
    assert_eq!(up.pids.len(), 3);
    let put = kv(dir.path(), &["put", "k", "v"]);
    assert_eq!(put.code, Some(0), "the sign leads to the cluster: {put:?}");
    up.signal(Signal::INT);
    up.event("stopped");
    assert_eq!(up.ended(), Some(0));
    gone(&up.pids).await;
    assert_eq!(kv(dir.path(), &["get", "k"]).code, Some(5), "the sign is taken down");
    let again = Up::start(dir.path(), &["--dir", place]);
    assert_eq!(kv(dir.path(), &["get", "k"]).out, "v\n");
    let pids = again.pids.clone();
    drop(again);
    gone(&pids).await;
    let five = run(synod(dir.path()).args(["up", "--nodes", "5", "--dir", place]));
    assert!(five.code == Some(2) && five.err.contains("cluster of 3 nodes"), "{five:?}");
    let zab = run(synod(dir.path()).args(["up", "--engine", "zab", "--dir", place]));
    assert!(zab.code == Some(2) && zab.err.contains("a cluster on raft, not on zab"), "{zab:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_keeps_the_engine_that_it_was_made_with() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("cluster");
    let place = place.to_str().unwrap();
    let mut up = Up::start(dir.path(), &["--engine", "zab", "--dir", place]);
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0));
    up.signal(Signal::INT);
    up.event("stopped");
    assert_eq!(up.ended(), Some(0));
    gone(&up.pids).await;
    let file = std::fs::read_to_string(dir.path().join("cluster/cluster.toml")).unwrap();
    assert!(file.contains("engine = \"zab\""), "{file}");
    let again = Up::start(dir.path(), &["--dir", place]);
    assert_eq!(kv(dir.path(), &["get", "k"]).out, "v\n");
    drop(again);
    let recovery = ["recover", "cluster/node1", "--accept-data-loss"];
    gone(&up.pids).await;
    until("the nodes are gone", async || {
        (run(synod(dir.path()).args(recovery)).code == Some(0)).then_some(())
    })
    .await;
    let identity = std::fs::read_to_string(dir.path().join("cluster/node1/identity.toml")).unwrap();
    assert!(identity.contains("zab"), "{identity}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_logs_of_nodes_are_shown_side_by_side() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::start_logging(dir.path(), "debug", &[]);
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0));
    let log = |arguments: &[&str]| run(synod(dir.path()).arg("log").args(arguments));
    let printed = log(&["--json", "--topics", "votes,leader,commit"]);
    let printed: Vec<Value> =
        printed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let first = |node: Option<&Value>, words: &str| {
        let is_it = |entry: &Value| {
            node.is_none_or(|node| entry["node"] == *node)
                && entry["text"].as_str().unwrap().contains(words)
        };
        printed
            .iter()
            .position(is_it)
            .unwrap_or_else(|| panic!("{words:?} of {node:?} in {printed:#?}"))
    };
    let leads = first(None, "leader in epoch");
    let leader = &printed[leads]["node"];
    assert!(first(Some(leader), "says VoteReply") < leads, "it was elected first");
    assert!(first(Some(leader), "committed") > leads);
    let page = log(&["--width", "100"]).out;
    let names: Vec<_> = page.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(names, ["time", "n1", "n2", "n3"]);
    assert!(page.lines().count() > printed.len() && !page.contains('\x1b'));
    drop(up);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn nodes_die_with_a_parent_that_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(dir.path(), &["--nodes", "2"]);
    up.signal(Signal::KILL);
    up.ended();
    gone(&up.pids).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_killed_node_is_restarted_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::start(dir.path(), &[]);
    send(up.pids[1], Signal::KILL);
    let ended = up.event("ended");
    assert_eq!((&ended["node"], &ended["restarted"]), (&2.into(), &Value::Null));
    assert!(ended["how"].as_str().unwrap().contains("signal 9"));
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0), "two of three are a majority");
    let pids = up.pids.clone();
    drop(up);
    gone(&pids).await;
    let up = Up::start(dir.path(), &["--restart"]);
    send(up.pids[1], Signal::KILL);
    let pid = up.event("ended")["restarted"].as_i64().unwrap() as i32;
    assert_ne!(pid, up.pids[1]);
    assert_eq!(kv(dir.path(), &["get", "k"]).out, "v\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn another_up_starts_a_killed_node_and_down_stops_one_that_was_started_by_hand() {
    let dir = tempfile::tempdir().unwrap();
    let command = |words: &str| run(synod(dir.path()).args(words.split(' ')));
    let up = Up::start(dir.path(), &[]);
    send(up.pids[2], Signal::KILL);
    up.event("ended");
    assert!(command("status").err.contains("/synod-data` starts the nodes"));
    let again = command("up");
    assert!(again.code == Some(0) && again.out.contains("node 3 runs again"), "{again:?}");
    send(up.event("restarted")["pid"].as_i64().unwrap() as i32, Signal::KILL);
    up.event("ended");

    let taken = std::net::TcpListener::bind(up.started["nodes"][2]["peer"].as_str().unwrap());
    let failed = command("up -d");
    assert!(failed.code == Some(6) && failed.err.contains("node 3 does not start"), "{failed:?}");
    drop(taken);

    let mut node = synod(dir.path());
    node.args(["node", "--config", "synod-data/node3.toml", "--parent"]);
    let mut node = node.arg(std::process::id().to_string()).stderr(Stdio::null()).spawn().unwrap();
    let data = dir.path().join("synod-data");
    until("node 3 runs", async || synod_cluster::lock::node_process(&data, 3)).await;
    assert!(command("up -d").out.contains("already running"));
    assert!(command("down").out.contains("3 nodes"));
    assert_eq!(synod_cluster::lock::node_process(&data, 3), None);
    node.wait().unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn up_takes_over_from_another_that_is_ending() {
    let dir = tempfile::tempdir().unwrap();
    let pids = Up::start(dir.path(), &["--nodes", "1"]).pids.clone();
    gone(&pids).await;

    // The lock stands for a `synod up` whose last node has ended.
    let data = dir.path().join("synod-data");
    let lock = synod_cluster::lock::acquire(&data, false).unwrap();
    std::thread::spawn(move || {
        while !data.join("node1.start").exists() {
            std::thread::sleep(Duration::from_millis(10));
        }
        drop(lock);
    });
    let _up = Up::start(dir.path(), &[]);
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_running_cluster_refuses_what_it_does_not_have() {
    let dir = tempfile::tempdir().unwrap();
    let _up = Up::start(dir.path(), &["--nodes", "1", "cache"]);
    for (words, code, part) in [
        ("cache", 0, ""),
        ("fs", 6, "without fs; nothing was changed; stop it with `synod down"),
        ("--restart", 6, "without --restart"),
        ("cache --safe", 6, "without --safe"),
        ("--secure", 6, "synod down"),
        ("--nodes 2", 2, "not 2"),
        ("--engine zab", 2, "not on zab"),
    ] {
        let ran = run(synod(dir.path()).args(["up", "-d"]).args(words.split(' ')));
        assert!(ran.code == Some(code) && ran.err.contains(part), "{words}: {ran:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_second_cluster_in_the_same_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let first = Up::start(dir.path(), &["--nodes", "1"]);
    let second = run(synod(dir.path()).args(["up"])).expect_code(6);
    let pid = format!("pid {}", first.child.id());
    assert!(second.err.contains("in use") && second.err.contains(&pid), "{second:?}");
    assert!(second.err.contains("nothing was changed") && second.out.is_empty(), "{second:?}");
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0), "the first goes on");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_port_in_use_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let ran = run(synod(dir.path()).args(["up", "--nodes", "1", "--json", "--port", &port]));
    assert_eq!(ran.code, Some(7), "{ran:?}");
    assert!(ran.out.contains(&port) && ran.out.contains("nothing was changed"), "{ran:?}");
    let printed: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(printed["kind"], "address");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

/// Stops clusters that run in the background, whatever becomes of the test.
struct Background<'a>(&'a Path, &'static [&'static str]);

impl Drop for Background<'_> {
    fn drop(&mut self) {
        for name in self.1 {
            run(synod(self.0).args(["down", "--dir", name]));
        }
        crate::panics::assert_none_logged_below(self.0);
    }
}

/// A command that was printed, run by a shell in another directory.
fn typed(dir: &Path, line: &str) -> Ran {
    let mut shell = std::process::Command::new("sh");
    let line = format!("{line} {}", AMPLE.join(" "));
    shell.args(["-c", &line]).current_dir("/").env("XDG_RUNTIME_DIR", dir);
    run(shell.env_remove("SYNOD_CLUSTER"))
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_is_printed_reaches_the_cluster_that_printed_it() {
    let dir = tempfile::tempdir().unwrap();
    let _end = Background(dir.path(), &["first one", "second one"]);
    let up = |name: &str| run(synod(dir.path()).args(["up", "-d", "--port", "0", "--dir", name]));
    let commands = |ran: &Ran| {
        assert_eq!(ran.code, Some(0), "{ran:?}");
        let lines = ran.out.lines().map(str::trim).filter(|line| line.contains("synod kv "));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let (first, second) = (commands(&up("first one")), commands(&up("second one")));
    assert_eq!((first.len(), second.len()), (2, 2));
    assert_eq!(typed(dir.path(), &second[0]).out, "revision 1\n");
    let unnamed = typed(dir.path(), &first[1]);
    let is_listed = ["--cluster", "first one", "second one"].map(|word| unnamed.err.contains(word));
    assert!(unnamed.code == Some(2) && is_listed == [true; 3], "{unnamed:?}");
    assert_eq!(typed(dir.path(), &second[1]).out, "hello\n");
    let again = up("second one");
    assert!(again.code == Some(0) && again.out.contains("already running"), "{again:?}");

    let down = |arguments: &[&str]| run(synod(dir.path()).arg("down").args(arguments));
    let stopped = down(&["--dir", "second one"]);
    assert!(
        stopped.out.contains("stopped cluster") && stopped.out.contains("3 nodes"),
        "{stopped:?}"
    );
    assert_eq!(typed(dir.path(), &second[1]).code, Some(5), "it is gone");
    assert_eq!(typed(dir.path(), &first[1]).code, Some(1), "the first one goes on");
    assert_eq!(up("second one").code, Some(0));
    assert_eq!(down(&[]).code, Some(2), "either could be meant");
    let stopped: Value =
        serde_json::from_str(&down(&["--json", "--dir", "first one"]).out).unwrap();
    assert!(stopped["dir"].as_str().unwrap().ends_with("first one"), "{stopped}");
    assert_eq!(kv(dir.path(), &["get", "greeting"]).out, "hello\n", "now the second one is meant");
    assert_eq!(down(&[]).code, Some(0));
    for arguments in [&["--dir", "first one"][..], &[]] {
        let none = down(arguments);
        assert!(none.code == Some(0) && none.out.contains("nothing was stopped"), "{none:?}");
    }
    assert_eq!(down(&["--dir", "nowhere"]).code, Some(2));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_detached_start_reports_its_failure() {
    let dir = tempfile::tempdir().unwrap();
    let _end = Background(dir.path(), &["synod-data"]);
    let up = || run(synod(dir.path()).args(["up", "-d", "--nodes", "1", "--port", "0"]));
    assert_eq!(up().code, Some(0));
    assert_eq!(run(synod(dir.path()).arg("down")).code, Some(0));
    let identity = dir.path().join("synod-data/node1/identity.toml");
    std::fs::write(&identity, "nonsense").unwrap();
    std::fs::remove_file(identity.with_file_name("log/identity.toml.copy")).unwrap();
    let failed = up().expect_code(6);
    assert!(failed.err.contains("identity.toml"), "{failed:?}");
}

/// As on a full disk: no file may have a byte.
#[test]
#[ignore = "ci: starts real processes"]
fn a_cluster_that_could_not_be_written_can_be_made_later() {
    let dir = tempfile::tempdir().unwrap();
    let full = "trap '' XFSZ; ulimit -f 0; exec \"$0\" up --nodes 1 --port 0 --dir a/b";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", full, env!("CARGO_BIN_EXE_synod")]).current_dir(dir.path());
    let failed = run(shell.env("XDG_RUNTIME_DIR", dir.path())).expect_code(6);
    assert!(failed.err.contains("nothing was changed"), "{failed:?}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "that is true");
    drop(Up::start(dir.path(), &["--nodes", "1", "--dir", "a/b"]));
}

#[tokio::test]
async fn the_queue_is_added_to_a_cluster_and_outlives_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::start(dir.path(), &[]);
    assert_eq!(up.started["services"], json!(["kv"]));
    assert_eq!(kv(dir.path(), &["put", "k", "v"]).code, Some(0));
    let pids = up.pids.clone();
    drop(up);
    gone(&pids).await;
    let up = Up::start(dir.path(), &["queue"]);
    assert_eq!(up.started["services"], json!(["kv", "queue"]));
    assert_eq!(kv(dir.path(), &["get", "k"]).out, "v\n");
    let ask = async |node: usize, path: &str, body: Value| {
        queue(up.started["nodes"][node]["http"].as_str().unwrap(), path, body).await
    };
    assert_eq!(ask(0, "push", json!({ "work": "one" })).await, json!({ "Pushed": 1 }));
    let offer = ask(1, "take", json!({ "silence_ms": 60_000 })).await["Offered"].clone();
    assert_eq!((&offer["work"], &offer["task"]), (&json!("one"), &json!(1)));
    let attempt = json!({ "attempt": offer["attempt"] });
    send(up.pids[0], Signal::KILL);
    assert_eq!(ask(1, "working", attempt.clone()).await, "GoOn");
    assert_eq!(ask(2, "done", attempt.clone()).await, "Done");
    assert_eq!(ask(1, "working", attempt).await, "Stop");
    let take = json!({ "silence_ms": 60_000, "wait_ms": 10 });
    assert_eq!(ask(2, "take", take).await, "Empty");
}

#[test]
#[ignore = "ci: starts real processes"]
fn all_stands_for_every_service_that_needs_no_tls() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start(dir.path(), &["--nodes", "1", "all", "queue"]);
    let names = up.started["services"].as_array().unwrap().iter();
    let mut names: Vec<_> = names.map(|name| name.as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "cache",
            "etcd",
            "fs",
            "jobs",
            "kv",
            "queue",
            "redis",
            "s3",
            "store",
            "tasks",
            "zookeeper"
        ]
    );
    up.signal(Signal::TERM);
    assert_eq!(up.ended(), Some(0));
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_existing_cluster_refuses_other_ports() {
    let dir = tempfile::tempdir().unwrap();
    let _end = Background(dir.path(), &["synod-data"]);
    let up = |port: &str| run(synod(dir.path()).args(["up", "-d", "--nodes", "1", "--port", port]));
    for _ in 0..2 {
        assert_eq!(up("0").code, Some(0));
        let while_running = up("1");
        run(synod(dir.path()).arg("down"));
        for ran in [while_running, up("1")] {
            assert!(ran.code == Some(2) && ran.err.contains("leave out --port"), "{ran:?}");
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn leaders_are_killed_only_where_they_are_started_again() {
    let dir = tempfile::tempdir().unwrap();
    let failover = ["bench", "failover", "--rounds", "1", "--calm-ms", "0", "--json"];
    let failover = || run(synod(dir.path()).args(failover).args(AMPLE));
    let up = Up::start(dir.path(), &[]);
    let refused = failover().expect_code(2);
    assert!(refused.out.contains("nothing was killed"), "{refused:?}");
    assert!(up.events.try_recv().is_err(), "nothing was");
    let pids = up.pids.clone();
    drop(up);
    gone(&pids).await;
    let up = Up::start(dir.path(), &["--restart"]);
    failover().expect_code(0);
    assert!(up.event("ended")["restarted"].is_u64());
    assert_eq!(kv(dir.path(), &["range"]).out, "", "no key is left of it");
}
