//! The output and exit codes of commands.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{AMPLE, Cluster, Ran, run, synod, until};
use crate::serving::post;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn keys_are_read_and_written() {
    let cluster = Cluster::start(1).await;
    let kv = |arguments: &[&str]| {
        let ran = cluster.synod_with_long_timeout(&[&["kv"], arguments].concat());
        (ran.code, ran.out)
    };
    let expected = |code: i32, out: &str| (Some(code), out.to_owned());
    assert_eq!(kv(&["put", "a", "1"]), expected(0, "revision 1\n"));
    assert_eq!(kv(&["append", "a", "2"]), expected(0, "revision 2\n"));
    assert_eq!(kv(&["get", "a"]), expected(0, "12\n"));
    assert_eq!(kv(&["get", "b"]), expected(1, ""));
    assert_eq!(kv(&["cas", "a", "3", "--expect", "0"]), expected(1, ""));
    assert_eq!(kv(&["cas", "a", "3", "--revision", "2"]), expected(0, "revision 3\n"));
    assert_eq!(kv(&["cas", "b", "4", "--absent"]), expected(0, "revision 4\n"));
    assert_eq!(kv(&["range"]), expected(0, "a\t3\nb\t4\n"));
    assert_eq!(kv(&["range", "--prefix", "b"]), expected(0, "b\t4\n"));
    assert_eq!(kv(&["delete", "b"]), expected(0, "revision 5\n"));
    assert_eq!(kv(&["delete", "b"]), expected(1, ""));
    let json = kv(&["get", "a", "--json"]).1;
    let entry: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&entry["value"], &entry["version"]), (&"3".into(), &3.into()));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn many_keys_are_deleted_in_pieces() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(Duration::from_secs(20)).await;
    let mut puts = tokio::task::JoinSet::new();
    let longest = format!("old/{}", "z".repeat(4_092));
    let keys = (0..2_100).map(|key| format!("old/{key}")).chain([longest, "older".into()]);
    for key in keys {
        let kv = kv.clone();
        puts.spawn(async move { kv.put(key, "x").await.unwrap() });
    }
    puts.join_all().await;
    let delete = |arguments: &[&str]| {
        let ran = cluster.synod_with_long_timeout(&[&["kv", "delete"], arguments].concat());
        (ran.code, ran.out)
    };
    assert_eq!(delete(&["--prefix", "old/"]), (Some(0), "2101 deleted, revision 2105\n".into()));
    assert_eq!(delete(&["--prefix", "old/"]), (Some(1), String::new()));
    assert_eq!(delete(&["--prefix", ""]).0, Some(2), "that would be every key");
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "range"]).out, "older\tx\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn transactions_compare_and_change_and_watches_report_events() {
    let cluster = Cluster::start(3).await;
    let file = cluster.path("lock.txn");
    let lock = "if\n lock absent\nthen\n put lock me\n put log taken\nelse\n get lock";
    std::fs::write(&file, lock).unwrap();
    let take = || cluster.synod_with_long_timeout(&["kv", "txn", file.to_str().unwrap()]);
    let (first, second) = (take(), take());
    let taken = "then, revision 1\nput lock\nput log\n";
    assert_eq!((first.code, &first.out[..]), (Some(0), taken), "{first:?}");
    assert_eq!((second.code, &second.out[..]), (Some(1), "else, revision 1\nlock\tme\n"));
    std::fs::write(&file, "then\n put lock").unwrap();
    assert_eq!(take().code, Some(2));

    cluster.synod_with_long_timeout(&["kv", "put", "lock", "you"]);
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "delete", "lock"]).code, Some(0));
    let watch = |arguments: &[&str]| {
        cluster.synod_with_long_timeout(&[&["kv", "watch"], arguments].concat())
    };
    let all = watch(&["l", "--prefix", "--rev", "1", "--count", "4"]);
    assert_eq!(
        all.out,
        "1\tput\tlock\tme\n1\tput\tlog\ttaken\n2\tput\tlock\tyou\n3\tdelete\tlock\n"
    );
    let gone = watch(&["lock", "--rev", "1", "--only", "delete", "--prev", "--count", "1"]);
    assert_eq!((gone.code, &gone.out[..]), (Some(0), "3\tdelete\tlock\twas\tyou\n"));
    let printed = watch(&["log", "--rev", "1", "--count", "1", "--json"]).out;
    let event: serde_json::Value = serde_json::from_str(printed.lines().nth(1).unwrap()).unwrap();
    assert_eq!((&event["event"], &event["value"]), (&"create".into(), &"taken".into()));

    let raw = cluster.synod_with_long_timeout(&["kv", "get", "log", "--raw"]);
    assert_eq!((raw.code, &raw.out[..]), (Some(0), "taken"));
    // A stale read may be at any node.
    for node in 1..=3 {
        cluster.caught_up(node).await;
    }
    for reads in ["any", "stale"] {
        assert_eq!(
            cluster.synod_with_long_timeout(&["kv", "get", "log", "--reads", reads]).code,
            Some(0),
            "{reads}"
        );
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn status_shows_the_leader_and_dead_nodes() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.ready().await;
    let gone = leader % 3 + 1;
    cluster.kill(gone);
    let nodes = until("the leader that is there now is told", async || {
        let leader = cluster.ready().await;
        let ran = cluster.synod(&["status", "--json"]);
        let nodes: Vec<serde_json::Value> =
            ran.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        (ran.code == Some(0) && nodes[leader - 1]["role"] == "leader").then_some(nodes)
    })
    .await;
    assert_eq!(nodes.len(), 3);
    assert_eq!(nodes[gone - 1]["reachable"], false);
    until("the table shows both", async || {
        let table = cluster.synod(&["status"]).out;
        (table.contains("leader") && table.contains("unreachable")).then_some(())
    })
    .await;
    cluster.kill_all();
    assert_eq!(cluster.synod(&["status"]).code, Some(5));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_benchmark_reports_what_it_measured() {
    let cluster = Cluster::start(1).await;
    // A closed-loop load counts only calls that end during the run, so the run must be longer than
    // a slow sync.
    let closed = ["--seconds", "3", "--warm-up-seconds", "0.1", "--keys", "100"];
    let mixed = ["--read-share", "0.5", "--distribution", "zipf", "--connections", "2", "--json"];
    let ran = cluster.synod_with_long_timeout(
        &[&["bench", "kv", "--in-flight", "16"], &closed[..], &mixed].concat(),
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    for kind in ["puts", "reads"] {
        let of = |name: &str| report[kind][name].as_f64().unwrap();
        assert!(of("requests") > 0.0 && of("p50_us") > 0.0 && of("p50_us") <= of("p999_us"));
    }
    assert_eq!(report["errors"]["not_done"], 0);
    // An open one counts what was due in its time, whenever that ends.
    let quick = ["--rate", "200", "--seconds", "0.5", "--warm-up-seconds", "0", "--keys", "100"];
    let people = cluster.synod_with_long_timeout(&[&["bench", "kv"], &quick[..]].concat()).out;
    assert!(people.contains("puts") && people.contains('█'), "{people}");
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "range"]).out, "", "its keys are gone");
    let kept = cluster.synod_with_long_timeout(&[&["bench", "kv", "--keep"], &quick[..]].concat());
    let prefix = kept.err.trim().rsplit(' ').next().unwrap();
    assert!(
        cluster.synod_with_long_timeout(&["kv", "range", "--json"]).out.contains(prefix),
        "{kept:?}"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_benchmark_leaves_the_queues_as_they_were() {
    let cluster = Cluster::start_with(1, "services = [\"kv\", \"queue\"]").await;
    post(&cluster.https[0], "/queue/push", &serde_json::json!({ "work": "resize cat.jpg" }));
    let listed = || cluster.synod_with_long_timeout(&["queue", "list", "--json"]).out;
    let before = listed();

    let quick = ["bench", "queue", "--json", "--seconds", "3", "--warm-up-seconds", "0.1"];
    let ran = cluster.synod(&quick).expect_code(0);
    let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    for kind in ["push", "take", "done"] {
        let of = |name: &str| report[kind][name].as_f64().unwrap();
        assert!(of("requests") > 0.0 && of("p50_us") > 0.0 && of("p50_us") <= of("p999_us"));
    }
    assert_eq!((&report["errors"]["not_done"], ran.err.as_str()), (&0.into(), ""));
    assert!(before.contains(r#""waiting":1"#), "{before}");
    assert_eq!(listed(), before);
}

/// Whether a process handles SIGINT yet. A handler is installed just before it gets its action, and
/// drops signals in between. This therefore checks SIGTERM, which is set up after SIGINT.
fn handles_interrupts(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
    u64::from_str_radix(caught.trim(), 16).unwrap() & 1 << (Signal::TERM.as_raw() - 1) != 0
}

/// Starts a long-running command, and sends it SIGINT once `is_at_it` returns true.
async fn interrupted(mut command: Command, is_at_it: impl Fn() -> bool) -> Ran {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let pid = child.id();
    until("it is at it", async || (handles_interrupts(pid) && is_at_it()).then_some(())).await;
    kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::INT).unwrap();
    Ran::of(child.wait_with_output().unwrap())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_interrupted_measurement_prints_partial_results() {
    let cluster = Cluster::start(1).await;
    let has_keys = || !cluster.synod_with_long_timeout(&["kv", "range", "--json"]).out.is_empty();
    for more in [&[][..], &["--rate", "100"]] {
        let long = ["bench", "kv", "--seconds", "600", "--warm-up-seconds", "0", "--json"];
        let printed =
            interrupted(cluster.command(&[&long[..], &AMPLE, more].concat()), has_keys).await;
        assert_eq!(printed.code, Some(0), "{printed:?}");
        let report: serde_json::Value = serde_json::from_str(&printed.out).unwrap();
        assert!(report["puts"]["requests"].as_u64().unwrap() > 0, "{report}");
        assert!(report["seconds"].as_f64().unwrap() < 60.0, "{report}");
        assert!(!has_keys(), "they are gone");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_interrupted_search_prints_partial_results() {
    let dir = tempfile::tempdir().unwrap();
    let long = |arguments: &str| {
        let mut command = synod(dir.path());
        command.args(arguments.split(' '));
        interrupted(command, || true)
    };
    let printed = long("swarm bully --minutes 2 --json").await;
    let report: serde_json::Value = serde_json::from_str(&printed.out).unwrap();
    assert!(report["runs"].is_u64() && report["seconds"].as_f64().unwrap() < 60.0, "{printed:?}");
    let printed = long("explore raft --timeouts 9 --crashes 9 --json").await.expect_code(14);
    assert!(printed.out.contains("\"complete\":false"), "{printed:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_benchmark_at_a_rate_accounts_for_every_request_that_was_due() {
    let cluster = Cluster::start(1).await;
    let quick = ["--seconds", "0.5", "--warm-up-seconds", "0", "--keys", "100", "--json"];
    let run = |in_flight: &str, rate: &str| {
        let open = ["bench", "kv", "--in-flight", in_flight, "--rate", rate];
        let ran = cluster.synod(&[&open[..], &quick].concat());
        let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
        let of = |name: &str| report[name].as_u64().unwrap();
        let ended = report["puts"]["requests"].as_u64().unwrap();
        let errors = &report["errors"];
        let lost = errors["not_done"].as_u64().unwrap() + errors["unknown"].as_u64().unwrap();
        (ended + lost + of("dropped"), of("dropped"))
    };
    let (due, _) = run("64", "200");
    assert!((99..=101).contains(&due), "half a second at 200: {due}");
    let (due, dropped) = run("1", "1000000");
    assert!((499_999..=500_001).contains(&due) && dropped > 0, "{dropped} of {due}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_version_has_the_number_on_its_first_line_and_then_the_features() {
    let dir = tempfile::tempdir().unwrap();
    let printed = run(synod(dir.path()).arg("--version")).out;
    let (first, features) = printed.split_once("\nfeatures: ").unwrap();
    assert_eq!(first.split(' ').nth(1), Some(env!("CARGO_PKG_VERSION")));
    assert!(features.split(' ').any(|feature| feature == "etcd"), "{features}");
    assert!(!features.contains("trial"), "{features}");
    assert_eq!(run(synod(dir.path()).arg("version")).out, printed);
}

#[test]
#[ignore = "ci: starts real processes"]
fn each_visible_command_has_a_manual_page() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(synod(dir.path()).args(["manual-pages", "man"])).code, Some(0));
    let page = std::fs::read_to_string(dir.path().join("man/synod-kv-put.1")).unwrap();
    assert!(page.contains(r"\-\-ttl"), "{page}");
    assert!(!dir.path().join("man/synod-manual-pages.1").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn wrong_usage_and_missing_clusters_have_their_own_codes() {
    let dir = tempfile::tempdir().unwrap();
    let code = |arguments: &[&str]| run(synod(dir.path()).args(arguments)).code;
    assert_eq!(code(&["--version"]), Some(0));
    assert_eq!(code(&["frobnicate"]), Some(2));
    assert_eq!(code(&["kv", "put", "only-a-key"]), Some(2));
    assert_eq!(code(&["kv", "cas", "k", "v"]), Some(2), "what is expected must be said");
    assert_eq!(code(&["up", "--nodes", "0"]), Some(2));
    assert_eq!(code(&["bench", "kv", "--read-share", "2"]), Some(2));
    assert_eq!(code(&["kv", "range", "--limit", "0"]), Some(2));
    assert_eq!(code(&["sim", "raft", "--events", "0"]), Some(2));
    assert_eq!(code(&["swarm", "raft", "--max-failures", "0"]), Some(2));
    assert_eq!(code(&["bench", "kv", "--rate", "0"]), Some(2));
    assert_eq!(code(&["kv", "--cluster", "nowhere", "get", "k"]), Some(2));
    assert_eq!(code(&["log"]), Some(2), "no cluster left anything here");
    assert_eq!(code(&["log", "nowhere.log"]), Some(2));
    assert_eq!(code(&["log", "."]), Some(2), "nothing in it is a log");
    assert_eq!(code(&["kv", "get", "k"]), Some(5), "no cluster runs here");
    assert_eq!(code(&["kv", "--cluster", "127.0.0.1:1", "get", "k"]), Some(5));
    let json = run(synod(dir.path()).args(["kv", "--json", "get", "k"]));
    let printed: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!(printed["kind"], "unreachable");
    let json = run(synod(dir.path()).args(["kv", "range", "--limit", "0", "--json"]));
    let printed: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!((json.code, &printed["kind"]), (Some(2), &"usage".into()));
    assert!(printed["error"].as_str().unwrap().contains("invalid value '0'"), "{printed}");
    assert!(run(synod(dir.path()).args(["kv", "--help", "--json"])).out.contains("Usage"));
}

#[test]
#[ignore = "ci: starts real processes"]
fn completions_are_printed_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let ran = run(synod(Path::new(".")).args(["completions", shell]));
        assert!(ran.code == Some(0) && ran.out.contains("synod"), "{shell}: {ran:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn who_stops_reading_is_no_failure() {
    let dir = tempfile::tempdir().unwrap();
    for arguments in [&["completions", "bash"][..], &["sim", "run", "--trace"], &["--help"]] {
        let (read, write) = std::io::pipe().unwrap();
        drop(read);
        let ended = synod(dir.path()).args(arguments).stdout(write).output().unwrap();
        let ended = Ran::of(ended);
        assert_eq!((ended.code, &*ended.err), (Some(0), ""), "{arguments:?}");
    }
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ended = synod(dir.path()).args(["kv", "get", "k"]).stderr(full).output().unwrap();
    assert_eq!(ended.status.code(), Some(5), "it says no less by its exit code");
}

#[test]
#[ignore = "ci: starts real processes"]
fn lost_output_is_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = synod(dir.path());
    command.args(["sim", "run", "--seed", "1", "--events", "500"]);
    assert_eq!(run(&mut command).code, Some(0));
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ended = command.stdout(full).stderr(Stdio::piped()).spawn().unwrap();
    let ended = ended.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(11), "{ended:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_history_is_judged_and_its_violation_drawn() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let header = "{\"history\":\"synod\",\"version\":1}\n";
    let put = "{\"client\":1,\"invoked\":1,\"input\":{\"put\":{\"key\":\"a\",\"value\":\"1\"}},\
               \"returned\":{\"at\":2,\"output\":{\"written\":{}}}}\n";
    let get = |value: &str| {
        format!(
            "{{\"client\":2,\"invoked\":3,\"input\":{{\"get\":{{\"key\":\"a\"}}}},\
             \"returned\":{{\"at\":4,\"output\":{{\"value\":{{\"value\":{value}}}}}}}}}\n"
        )
    };
    std::fs::write(path("sound"), format!("{header}{put}{}", get("\"1\""))).unwrap();
    std::fs::write(path("stale"), format!("{header}{put}{}", get("null"))).unwrap();
    std::fs::write(path("broken"), format!("{header}{put}{{")).unwrap();
    let jepsen =
        "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t2\n";
    std::fs::write(path("jepsen"), jepsen).unwrap();
    let check = |arguments: &[&str]| run(synod(dir.path()).arg("check").args(arguments));

    let sound = check(&["sound"]).expect_code(0);
    assert_eq!(sound.out, "operations 2, clients 2, keys 1: linearizable\n");
    let stale = check(&["stale", "--svg", "stale.svg"]).expect_code(9);
    assert!(stale.out.contains("One of these would have to be next"), "{stale:?}");
    assert!(std::fs::read_to_string(path("stale.svg")).unwrap().contains("None of the red ones"));
    let jepsen = check(&["jepsen", "--json"]).expect_code(9);
    assert!(jepsen.out.contains("\"verdict\":\"illegal\""), "{jepsen:?}");
    let read = "{\"lines\":[3,4],\"operation\":\":read 2\",\"process\":\"1\"}";
    assert!(jepsen.out.contains(read), "{jepsen:?}");
    let input = std::fs::File::open(path("stale")).unwrap();
    let piped = run(synod(dir.path()).args(["check", "-", "--json"]).stdin(input)).expect_code(9);
    assert!(piped.out.contains("\"key\":\"a\""), "{piped:?}");
    let broken = check(&["broken"]).expect_code(2);
    assert!(broken.err.contains("line 3 of the history"), "{broken:?}");
    assert_eq!(check(&["nowhere"]).code, Some(2));
    assert_eq!(check(&["stale", "--model", "register", "--json"]).code, Some(9));
    let other = check(&["sound", "--model", "queue"]).expect_code(2);
    assert!(
        other.err.contains("line 2 of the history") && other.err.contains("--model"),
        "{other:?}"
    );
}
