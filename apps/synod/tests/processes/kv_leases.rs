//! Leases, locks, old revisions and nested transactions, through `synod kv` and the Rust client.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use synod_client::mvcc::{Op, Output, Put, Txn, Write};
use synod_client::{Lost, Span};
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{LeaseGrantRequest, LockRequest, UnlockRequest};
use tokio::time::timeout;

use crate::cluster::{AMPLE, Cluster, Ran, TIMEOUT, until};
use crate::verbs::{expect, expect_all, objects};

const MINUTE: Duration = Duration::from_secs(60);

/// Starts a command, and returns it with its first line of output.
fn spawn(cluster: &Cluster, arguments: &[&str]) -> (Child, String) {
    let mut command = cluster.command(&[&AMPLE[..], arguments].concat());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    (child, line)
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

/// Waits for a command, and for all processes that have inherited its output.
pub(crate) async fn finish(child: Child) -> Ran {
    let output = tokio::task::spawn_blocking(|| child.wait_with_output().unwrap());
    Ran::of(timeout(TIMEOUT, output).await.expect("a process is left").unwrap())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn leases_are_granted_shown_renewed_and_revoked() {
    let cluster = Cluster::start(1).await;
    let id = expect(&cluster, "kv lease grant 1h", 0).out.trim().to_owned();
    expect_all(
        &cluster,
        &[
            (&format!("kv put a 1 --lease {id}"), 0, "revision 1"),
            (&format!("kv put b 2 --lease {id}"), 0, "revision 2"),
            (&format!("kv lease show {id}"), 0, "s left of 3600 s\na\nb\n"),
            (&format!("kv lease keep-alive {id} --once"), 0, "renewed for 3600 s"),
            ("kv put c 3 --lease 7fffffff", 1, "does not exist"),
            ("kv put c 3 --lease 1 --ttl 5s", 2, "cannot be used with"),
            ("kv lease show xyz", 2, "not a lease id"),
            ("kv lease grant 0", 2, "greater than zero"),
        ],
    );
    assert_eq!(objects(&cluster, "kv lease list", 0), [json!({ "lease": id })]);
    assert_eq!(objects(&cluster, &format!("kv lease show {id}"), 0)[0]["keys"], json!(["a", "b"]));
    let revoke = format!("kv lease revoke {id}");
    assert_eq!(objects(&cluster, &revoke, 0), [json!({ "revision": 3 })]);
    assert_eq!(objects(&cluster, &revoke, 1)[0]["kind"], "no");
    expect(&cluster, "kv get a", 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_key_expires_unless_its_lease_is_kept_alive() {
    let cluster = Cluster::start(1).await;
    let kept = objects(&cluster, "kv put kept 1 --ttl 5s", 0).remove(0);
    let id = kept["lease"].as_str().unwrap();
    let (keeper, _) = spawn(&cluster, &["kv", "lease", "keep-alive", id]);
    expect_all(
        &cluster,
        &[
            ("kv put brief 1 --ttl 6", 0, "for 6 s"),
            ("kv watch brief --rev 3 --count 1", 0, "delete"),
        ],
    );
    expect(&cluster, "kv get kept", 0);
    expect(&cluster, &format!("kv lease revoke {id}"), 0);
    assert_eq!(finish(keeper).await.code, Some(1));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn old_revisions_are_read_until_they_are_compacted() {
    let cluster = Cluster::start(1).await;
    let long = "k".repeat(5_000);
    expect_all(
        &cluster,
        &[
            ("kv put a/1 old", 0, "revision 1"),
            ("kv put a/2 two", 0, "revision 2"),
            ("kv put a/1 new", 0, "revision 3"),
            ("kv delete a/2", 0, "revision 4"),
            ("kv get a/1 --revision 2", 0, "old"),
            ("kv get a/2 --revision 1", 1, "no key"),
            ("kv get --prefix a/ --revision 2", 0, "a/1\told\na/2\ttwo\n"),
            ("kv range --revision 3 --stale", 0, "a/1\tnew\na/2\ttwo\n"),
            ("kv get a/1 --revision 5", 1, "has not reached"),
            ("kv compact 3 --json", 0, "\"compacted\""),
            ("kv compact 2", 1, "compacted"),
            ("kv get a/1 --revision 2", 1, "the oldest readable one is 3"),
            ("kv get a/2 --revision 3", 0, "two"),
            (&format!("kv put {long} large"), 0, "revision 5"),
            (&format!("kv get {long}"), 0, "large"),
            (&format!("kv delete {long}"), 0, "revision 6"),
        ],
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_nested_transaction_compares_the_state_before_it() {
    let cluster = Cluster::start(1).await;
    let id = expect(&cluster, "kv lease grant 60", 0).out.trim().to_owned();
    let script =
        format!("then\nput a 1 --lease {id}\nif\na exists\nthen\nput b 1\nelse\nget a\nend");
    std::fs::write(cluster.path("txn"), script).unwrap();
    assert_eq!(expect(&cluster, "kv txn txn", 0).out, "then, revision 1\nput a\nelse\na\t1\nend\n");
    let nested = &objects(&cluster, "kv txn txn", 0)[0]["results"][1];
    assert_eq!(*nested, json!({ "txn": { "succeeded": true, "results": [{ "put": {} }] } }));
    std::fs::write(cluster.path("txn"), format!("if\nb lease = {id}\nthen\nelse\nget a")).unwrap();
    let entry = &objects(&cluster, "kv txn txn", 1)[0]["results"][0]["get"]["entries"][0];
    assert_eq!(entry["lease"], id);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_lock_runs_one_command_at_a_time() {
    let cluster = Cluster::start(1).await;
    let (holder, line) = spawn(&cluster, &["kv", "lock", "job", "--json"]);
    let held: serde_json::Value = serde_json::from_str(&line).unwrap();
    expect_all(&cluster, &[("kv lock job --wait 0s -- true", 1, "another client holds")]);
    let script = "echo $SYNOD_LOCK_REVISION; exit 42";
    let mut waiter =
        cluster.command(&[&AMPLE[..], &["kv", "lock", "job", "--", "sh", "-c", script]].concat());
    let mut waiter = waiter.stdout(Stdio::piped()).spawn().unwrap();
    let queue = || expect(&cluster, "kv range --prefix job/", 0).out.lines().count();
    until("the second command waits", async || (queue() == 2).then_some(())).await;
    assert_eq!(waiter.try_wait().unwrap(), None);
    signal(&holder, Signal::INT);
    assert_eq!(finish(holder).await.code, Some(0));
    let ran = finish(waiter).await;
    assert_eq!(ran.code, Some(42));
    assert!(ran.out.trim().parse::<u64>().ok() > held["revision"].as_u64(), "{ran:?}");
    expect_all(&cluster, &[("kv lock job -- ./absent", 2, "cannot start")]);
    assert_eq!((queue(), expect(&cluster, "kv lease list", 0).out), (0, String::new()));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_command_does_not_outlive_its_lock() {
    let mut cluster = Cluster::start(1).await;
    let start = |cluster: &Cluster, name, ttl| {
        let script =
            "trap '' TERM; sleep 600 & setsid sh -c 'echo $SYNOD_LOCK_KEY; sleep 600' & wait";
        spawn(cluster, &["kv", "lock", name, "--ttl", ttl, "--", "sh", "-c", script])
    };
    let (deleted, key) = start(&cluster, "deleted", "1h");
    expect(&cluster, &format!("kv delete {}", key.trim()), 0);
    let ran = finish(deleted).await;
    assert!(ran.code == Some(4) && ran.err.contains("was removed"), "{ran:?}");

    let (killed, _) = start(&cluster, "killed", "1h");
    expect(&cluster, "kv get --prefix killed/", 0);
    signal(&killed, Signal::KILL);
    assert_eq!(finish(killed).await.code, None);

    // The watchdog runs before the command's first step.
    let script = "kill -9 $PPID; echo; sleep 600";
    let (at_once, _) = spawn(&cluster, &["kv", "lock", "at-once", "--", "sh", "-c", script]);
    assert_eq!(finish(at_once).await.code, None);

    let (cut_off, _) = start(&cluster, "cut-off", "4s");
    cluster.kill(1);
    let ran = finish(cut_off).await;
    assert!(ran.code == Some(4) && ran.err.contains("did not confirm"), "{ran:?}");
}

#[tokio::test]
async fn a_lock_survives_its_leader_and_fences_a_former_holder() {
    let mut cluster = Cluster::start(3).await;
    let kv = cluster.kv(MINUTE).await;
    let first = kv.lock("job", MINUTE).await.unwrap();
    let leader = cluster.ready().await;
    cluster.kill(leader);
    assert!(kv.lock_until("job", MINUTE, async {}).await.unwrap().is_none());
    let is_applied = async |compare| {
        let success = vec![Op::Put(Put::new("result", "1"))];
        let txn = Txn { compares: vec![compare], success, failure: vec![] };
        let done = kv.execute(Write::Txn(txn)).await.unwrap();
        matches!(done.output, Output::Txn { succeeded: true, .. })
    };
    assert!(is_applied(first.is_held()).await);
    kv.revoke(first.lease().id()).await.unwrap();
    assert_eq!(first.lost().await, Lost::Ended);
    let second = kv.lock("job", MINUTE).await.unwrap();
    assert!(second.revision() > first.revision() && !is_applied(first.is_held()).await);
    drop(second);
    let queue = synod_client::mvcc::Range::new(Span::prefix("job/"));
    let is_free = async || (kv.page(queue.clone()).await.unwrap().0.count == 0).then_some(());
    until("the dropped lock is released", is_free).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn holders_of_the_native_lock_and_of_the_etcd_lock_exclude_each_other() {
    let cluster = Cluster::start_with(1, "services = [\"kv\", \"etcd\"]").await;
    let (kv, etcd) =
        (cluster.kv(MINUTE).await, Client::connect(&cluster.clients[0]).await.unwrap());
    let lease = etcd.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
    let request = LockRequest { name: "job".into(), lease };
    let key = etcd.call(&request).await.unwrap().key;
    assert!(kv.lock_until("job", MINUTE, async {}).await.unwrap().is_none());
    etcd.call(&UnlockRequest { key }).await.unwrap();

    let native = kv.lock("job", MINUTE).await.unwrap();
    let waiter = tokio::spawn(async move { etcd.call(&request).await.unwrap() });
    let queue = synod_client::mvcc::Range::new(Span::prefix("job/"));
    let is_queued = async || (kv.page(queue.clone()).await.unwrap().0.count == 2).then_some(());
    until("the etcd client waits", is_queued).await;
    kv.put("meanwhile", "").await.unwrap();
    assert!(!waiter.is_finished());
    native.unlock().await.unwrap();
    timeout(TIMEOUT, waiter).await.unwrap().unwrap();
}
