//! Commands against a degraded cluster: they keep their time limits and report what they know.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use synod_engines::EngineName;

use crate::cluster::{Cluster, Ran, run, steady, until};
use crate::serving::take_places;

fn lines(ran: &Ran) -> Vec<Value> {
    ran.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Suspended processes accept connections but never respond, and the deadline covers that too. One
/// second for each of five nodes would use up the default limit.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_time_limit_covers_opening_connections() {
    let mut cluster = Cluster::start(5).await;
    let leader = cluster.ready().await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "a", "1"]).code, Some(0));
    let timed = |arguments: &[&str]| {
        let begin = Instant::now();
        let ran = cluster.synod(&[arguments, &["--timeout-ms", "500"]].concat());
        assert!(begin.elapsed() < Duration::from_secs(5), "{:?}: {ran:?}", begin.elapsed());
        ran.code
    };
    for node in 1..=5 {
        cluster.signal(node, Signal::STOP);
    }
    assert_eq!(timed(&["kv", "get", "a"]), Some(5));
    assert_eq!(timed(&["status"]), Some(5));
    assert_eq!(timed(&["members", "list"]), Some(5));
    assert_eq!(timed(&["members", "lead"]), Some(5));
    cluster.signal(leader, Signal::CONT);
    // The leader steps down once it notices that it is alone.
    let ends = [Some(3), Some(4), Some(5)];
    assert!(ends.contains(&timed(&["kv", "put", "a", "2"])), "nobody commits it");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn one_address_is_enough_to_see_the_whole_cluster() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.ready().await;
    let follower = leader % 3 + 1;
    let one = format!("http://{}", cluster.clients[follower - 1]);
    until("all are shown, with the leader that is there now", async || {
        let leader = cluster.ready().await;
        let status = cluster.synod(&["status", "--cluster", &one, "--json"]);
        let roles: Vec<_> = lines(&status).iter().map(|node| node["role"] == "leader").collect();
        (status.code == Some(0) && roles == [1, 2, 3].map(|node| node == leader)).then_some(())
    })
    .await;
    let members = until("all members have said who they are", async || {
        let members = lines(&cluster.synod(&["--cluster", &one, "members", "list", "--json"]));
        let is_known = |member: &Value| member["incarnation"].is_string();
        (members.len() == 3 && members.iter().all(is_known)).then_some(members)
    })
    .await;
    for (member, client) in members.iter().zip(&cluster.clients) {
        assert_eq!(member["client"], client[..], "{members:?}");
        assert!(member["peer"].is_string(), "{members:?}");
    }

    assert_eq!(
        cluster.synod_with_long_timeout(&["members", "remove", &follower.to_string()]).code,
        Some(0)
    );
    shown_as_removed(&cluster, follower).await;
    cluster.kill(follower);
    shown_as_removed(&cluster, follower).await;
}

async fn shown_as_removed(cluster: &Cluster, node: usize) {
    until("it is shown as removed", async || {
        let status = cluster.synod(&["status", "--json"]);
        (lines(&status)[node - 1]["state"] == "removed").then_some(())
    })
    .await;
}

/// The client gets the reason why the leader does not answer, not a report that there is no leader.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_leader_at_its_connection_limit_is_reported_as_full() {
    let settings = format!("{}\n[limits]\nmax_connections = 3", steady(EngineName::Raft));
    let mut cluster = Cluster::start_with(3, &settings).await;
    let leader = cluster.ready().await;
    let address = cluster.clients[leader - 1].clone();
    let _taken = take_places(&address, 3).await;
    until("it says that all places are taken", async || {
        let status = cluster.synod(&["status", "--json", "--cluster", &address]);
        status.out.contains("which is its limit").then_some(())
    })
    .await;
    until("the others say that it leads", async || {
        let status = cluster.synod(&["status"]);
        (status.code == Some(0) && status.err.contains(&format!("node {leader} leads")))
            .then_some(())
    })
    .await;
    until("who writes hears both in time", async || {
        let put = cluster.synod(&["kv", "put", "k", "v", "--timeout-ms", "500"]);
        assert_ne!(put.code, Some(0), "{put:?}");
        let why = "which leads: the server has 3 connections";
        (put.code == Some(5) && put.err.contains(why)).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_value_from_standard_input_is_bounded_and_never_missing() {
    let cluster = Cluster::start(1).await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    let mut put = cluster.command(&["kv", "put", "k", "-"]);
    let mut endless = put.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut pipe = endless.stdin.take().unwrap();
    while pipe.write_all(&[b'x'; 1 << 16]).is_ok() {}
    let ended = endless.wait_with_output().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(3), "{said}");
    assert!(said.contains("a key and its value have at most"), "{said}");

    let synod = env!("CARGO_BIN_EXE_synod");
    for arguments in ["kv put k -", "kv append k -", "kv txn"] {
        let mut shell = Command::new("sh");
        shell.env("SYNOD_CLUSTER", cluster.path("cluster.toml"));
        let closed = run(shell.args(["-c", &format!("{synod} {arguments} <&-")])).expect_code(2);
        assert!(closed.err.contains("standard input is closed"), "{closed:?}");
    }
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k"]).out, "v\n");
    let endless = cluster.synod(&["kv", "get", "k", "--cluster", "/dev/zero"]).expect_code(2);
    assert!(endless.err.contains("more than 16777216 bytes"), "{endless:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn what_people_know_from_other_tools_is_understood() {
    let cluster = Cluster::start(1).await;
    let synod = |typed: &str| {
        let words: Vec<_> = typed.split(' ').collect();
        let ran = if words[0] == "kv" {
            cluster.synod_with_long_timeout(&words)
        } else {
            cluster.synod(&words)
        };
        assert_eq!(ran.code, Some(0), "{typed}: {ran:?}");
        ran.out
    };
    synod("kv set a/1 -5");
    synod("--timeout-ms 30000 kv put a/2 x");
    synod("kv put b -0.5e3");
    assert_eq!(synod("kv cas a/1 -6 --expect -5"), "revision 4\n");
    for all in ["get a/ --prefix", "get --prefix a/", "ls a/ --prefix", "range --prefix=a/"] {
        assert_eq!(synod(&format!("kv {all}")), "a/1\t-6\na/2\tx\n", "{all}");
    }
    assert_eq!(synod("kv ls --keys-only"), "a/1\na/2\nb\n");
    assert_eq!(synod("kv get --prefix a/ --limit 1 --keys-only"), "a/1\n");
    let seen = synod("kv watch a/ --prefix --rev 1 --count 2");
    assert_eq!(seen, "1\tput\ta/1\t-5\n2\tput\ta/2\tx\n");
    assert_eq!(synod("kv del a/ --prefix"), "2 deleted, revision 5\n");
    assert_eq!(synod("--json kv list").lines().count(), 1);
    assert!(synod("version").starts_with("synod "));

    let hint = cluster.synod(&["get", "b"]);
    assert!(hint.code == Some(2) && hint.err.contains("`synod kv get`"), "{hint:?}");
    let every = cluster.synod(&["kv", "delete", "--prefix", ""]);
    assert!(every.code == Some(2) && every.err.contains("nothing was changed"), "{every:?}");
    for wrong in [&["kv", "get"][..], &["kv", "get", "b", "--cluster", "127.0.0.1:1"]] {
        let ran = cluster.synod(&[&["--json"], wrong].concat());
        assert_eq!((lines(&ran).len(), &ran.err[..]), (1, ""), "one form of error: {ran:?}");
    }
}
