//! Whole clusters: one that becomes secure while it serves, one that sends a snapshot, and that of `synod up`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use synod_client::KvClient;
use synod_tls::Connector;
use tokio::task::JoinHandle;

use super::{Secure, TLS};
use crate::cluster::until;
use crate::manual::Terminal;

/// Appends one byte repeatedly until `stop` is set. Returns the number of appends. No write may
/// fail.
fn keep_writing(kv: KvClient, stop: &Arc<AtomicBool>) -> JoinHandle<usize> {
    let stop = stop.clone();
    tokio::spawn(async move {
        let mut count = 0;
        while count == 0 || !stop.load(Ordering::Relaxed) {
            kv.append("count", "x").await.unwrap();
            count += 1;
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        count
    })
}

/// Restarts one node after the other with another file.
async fn roll(secure: &mut Secure, by: &Connector, edit: impl Fn(String) -> String) {
    for node in 1..=3 {
        let file = secure.0.config(node);
        std::fs::write(&file, edit(std::fs::read_to_string(&file).unwrap())).unwrap();
        secure.0.kill(node);
        secure.0.run(node);
        by.clone().scope(secure.0.ready()).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_plain_cluster_becomes_secure_while_it_serves() {
    let (mut secure, plain) = (Secure::make(3, ""), Connector::default());
    secure.0.run_all();
    // A node that is killed before its first record would start empty, and found the users alone.
    secure.0.ready().await;
    let stop = Arc::new(AtomicBool::new(false));
    let before = keep_writing(secure.kv(&plain).await, &stop);
    roll(&mut secure, &plain, |text| format!("{text}{TLS}accept_plain = true\n")).await;

    secure.configure_clients();
    secure.ready().await;
    secure.done("roles grant counter write kv count");
    secure.done("users add ann --role counter");
    let code = until("the first node knows the rights", async || {
        let (code, _) = secure.http(&plain, "POST /auth/change", r#"{"grant":["mine",[]]}"#).await;
        (code != 503).then_some(code)
    })
    .await;
    assert_eq!(code, 403, "who is let in for now must not let himself in for good");
    let stop_later = Arc::new(AtomicBool::new(false));
    let after = keep_writing(secure.kv(&secure.user("ann")).await, &stop_later);
    stop.store(true, Ordering::Relaxed);
    let before = before.await.unwrap();

    let root = secure.user("root");
    roll(&mut secure, &root, |text| text.replace("accept_plain = true\n", "")).await;
    stop_later.store(true, Ordering::Relaxed);
    let after = after.await.unwrap();
    assert_eq!(secure.done("kv get count").trim().len(), before + after);
    assert_eq!(secure.http(&plain, "GET /status", "").await.0, 400);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn snapshots_chunks_and_forwarded_requests_travel_over_tls() {
    let log = "[log]\nsnapshot_every = 10\nkeep_log_bytes = 0\n";
    let mut secure =
        Secure::make(3, &format!("services = [\"kv\", \"queue\", \"fs\"]\n{TLS}{log}"));
    secure.configure_clients();
    secure.0.run_all();
    secure.ready().await;
    let root = secure.user("root");
    let kv = secure.kv(&root).await;
    // The node with the lowest id dials, and so fetches; that with the highest is called.
    for late in [1, 3] {
        secure.0.kill(late);
        for number in 0..40 {
            kv.put(format!("k{}", number % 4), vec![late as u8; 10_000]).await.unwrap();
        }
        secure.0.run(late);
        secure.logs(late, "received").await;
        secure.ready().await;
    }
    for words in [
        "roles grant app read,write fs /app",
        "roles grant app write queue",
        "users add ann --role app",
    ] {
        secure.done(words);
    }
    let (ann, contents) = ([("SYNOD_CERT", "certs/ann.pem")], "0123456789".repeat(100_000));
    let put = async || {
        (secure.with(&ann, "fs put - /app/file --force --chunk-bytes 262144", &contents).code
            == Some(0))
        .then_some(())
    };
    until("the file is written", put).await;
    assert!(secure.with(&ann, "fs cat /app/file", "").out == contents);
    // Two of the three hand it on.
    for _ in 0..3 {
        secure.0.https.rotate_left(1);
        let push =
            async || secure.http(&secure.user("ann"), "POST /queue/push", r#"{"work":"w"}"#).await;
        until("it is pushed", async || push().await.1.contains("Pushed").then_some(())).await;
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn up_makes_a_cluster_secure_that_was_plain_and_commands_need_no_flags() {
    let terminal = Terminal::new();
    let steps = [
        "synod up --nodes 1 --detach && synod kv put greeting hello && synod down",
        "synod up --secure --detach | grep https://",
        "synod kv get greeting --cluster synod-data/cluster.toml | grep hello && synod users me | grep root",
        "synod down && synod up --detach && synod users me",
    ];
    let failed = steps.iter().map(|step| terminal.bash(step)).find(|ran| ran.code != Some(0));
    terminal.bash("synod down");
    assert!(failed.is_none(), "{failed:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_restored_cluster_has_its_users_and_does_not_come_up_open() {
    let terminal = Terminal::new();
    let steps = [
        "synod up --secure --nodes 1 --dir old --detach",
        "export SYNOD_CLUSTER=old/cluster.toml; synod roles grant app read,write kv app/ && synod users add ann --role app && synod users token ann ci >token",
        "export SYNOD_CLUSTER=old/cluster.toml; SYNOD_TOKEN=$(cat token) synod kv put app/k kept && synod backup saved",
        "synod down --dir old",
        "synod restore saved --dir new --engine zab --port 0",
        "synod node --config new/node1.toml 2>&1 | grep -E '(needs a|has no) .tls. section'",
        "synod up --dir new --detach | grep https:// && synod users list --cluster new/cluster.toml | grep ann",
        "export SYNOD_CLUSTER=new/cluster.toml SYNOD_TOKEN=$(cat token); synod kv get app/k | grep kept && ! synod kv put other v",
        "synod certs node node1 127.0.0.1 --dir new/certs --valid 9days && synod node --check --config new/node1.toml | grep expires",
        "until synod doctor --cluster new/cluster.toml | grep 'certificates: node 1: .* expires in'; do sleep 0.2; done",
    ];
    let failed =
        steps.iter().map(|step| (step, terminal.bash(step))).find(|(_, ran)| ran.code != Some(0));
    terminal.bash("synod down --dir old; synod down --dir new");
    assert!(failed.is_none(), "{failed:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_damaged_node_rejoins_with_its_own_certificate() {
    let mut secure = Secure::start_with(3, "").await;
    secure.done("users add ann");
    secure.0.kill_all();
    crate::rejoin::damage_log(&secure.0.path("node3"));
    secure.0.run(3);
    let waits = async || secure.0.synod(&["status"]).out.contains("waits to rejoin").then_some(());
    until("the status shows the damage", waits).await;

    (1..=2).for_each(|node| secure.0.run(node));
    crate::rejoin::until_rejoined(&secure.0.path("node3"), 1).await;
    secure.0.kill(1);
    assert!(secure.done("users list").contains("ann"));
}
