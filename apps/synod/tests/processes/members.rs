//! Members come and go while clients write: `synod members`.

mod guards;

use std::time::Duration;

use serde_json::{Value, json};
use synod_client::{Operator, Options, Reads};
use synod_consensus::Role;
use synod_engine::NodeId;
use synod_engines::EngineName;
use synod_network::LinkState;

use crate::cluster::{Cluster, steady, until};
use crate::history::Load;
use crate::serving::queue;

const CALL: Duration = Duration::from_secs(20);

/// Runs `synod members`, asserts success, and returns the output. The load continues meanwhile.
pub(crate) async fn members(cluster: &Cluster, arguments: &[&str]) -> String {
    let all = [&["members", "--timeout-ms", "30000", "--json"], arguments].concat();
    let ran = cluster.synod_aside(&all).await;
    assert_eq!(ran.code, Some(0), "{arguments:?}: {ran:?}");
    ran.out
}

/// The ids of the voters, according to `synod members list`.
pub(crate) async fn voters(cluster: &Cluster) -> Vec<u64> {
    let lines = members(cluster, &["list"]).await;
    let members = lines.lines().map(|line| serde_json::from_str(line).unwrap());
    members
        .filter(|member: &Value| member["seat"] == "voter")
        .map(|member| member["node"].as_u64().unwrap())
        .collect()
}

pub(crate) async fn up(cluster: &Cluster, node: usize) {
    until("the new node serves", async || cluster.status(node).await.map(drop)).await;
}

pub(crate) async fn a_founder_is_replaced_under_load_and_nothing_is_lost(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let load = Load::start(&cluster.kv(CALL).await, 50, 500);
    load.next_write().await;
    let new = cluster.join();
    up(&cluster, new).await;
    let address = cluster.clients[new - 1].clone();
    for _ in 0..2 {
        members(&cluster, &["replace", "1", &address]).await;
    }
    load.next_write().await;
    cluster.kill(1);
    load.next_write().await;
    assert_eq!(voters(&cluster).await, [2, 3, 4]);
    cluster.ready().await;
    let newcomer = format!("\"address\":\"{address}\"");
    until("the newcomer is shown", async || {
        let status = cluster.synod_aside(&["status", "--json"]).await;
        let row = status.out.lines().find(|line| line.contains(&newcomer))?;
        row.contains("\"reachable\":true").then_some(())
    })
    .await;
    load.check().await;
}

pub(crate) async fn a_node_that_misses_its_removal_hands_over_its_services(engine: EngineName) {
    let settings = format!("services = ['kv', 'queue']\n{}", steady(engine));
    let cluster = Cluster::start_in_network(engine, 3, &settings).await;
    members(&cluster, &["lead", "1"]).await;
    // This moves only the cluster's own group, so node 1 still leads the queue.
    let options = Options { timeout_ms: 30_000, ..Options::default() };
    Operator::new(&cluster.clients, options).lead(Some(NodeId(2))).await.unwrap();

    cluster.network().cut([(1, 2), (2, 1)], LinkState::Breaks);
    members(&cluster, &["remove", "1"]).await;
    assert_eq!(voters(&cluster).await, [2, 3]);
}

/// The clients are given only the founding members, all of which are removed.
pub(crate) async fn all_founders_are_replaced_one_after_another_under_load_and_nothing_is_lost(
    engine: EngineName,
) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let kv = cluster.kv(CALL).await;
    let anywhere = kv.with_reads(Reads::LinearizableAnywhere);
    let load = Load::start_on(&[kv, anywhere], 20, 200);
    for old in 1..=3 {
        load.next_write().await;
        let new = cluster.join();
        up(&cluster, new).await;
        let address = cluster.clients[new - 1].clone();
        members(&cluster, &["replace", &old.to_string(), &address]).await;
        load.next_write().await;
        cluster.kill(old);
        load.next_write().await;
    }
    assert_eq!(voters(&cluster).await, [4, 5, 6]);
    cluster.ready().await;
    load.check().await;
}

pub(crate) async fn a_completed_change_may_be_repeated_and_an_invalid_one_is_refused(
    engine: EngineName,
) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let four = cluster.join();
    up(&cluster, four).await;
    let address = cluster.clients[four - 1].clone();
    for _ in 0..2 {
        members(&cluster, &["add", "--learner", &address]).await;
    }
    assert_eq!(voters(&cluster).await, [1, 2, 3]);
    for _ in 0..2 {
        members(&cluster, &["promote", "4"]).await;
    }
    assert_eq!(voters(&cluster).await, [1, 2, 3, 4]);
    for _ in 0..2 {
        members(&cluster, &["remove", "2"]).await;
    }
    assert_eq!(voters(&cluster).await, [1, 3, 4]);
    let nobody = cluster.synod_with_long_timeout(&["members", "promote", "9"]).expect_code(3);
    assert!(nobody.err.contains("n9 is no member"), "{nobody:?}");
    cluster.synod(&["members", "add", "127.0.0.1:1"]).expect_code(5);
}

/// Two nodes hold the log, a third only votes, and a fourth is hidden. Without the arbiter, no
/// leader could be elected after a node fails.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_arbiter_and_a_hidden_member_are_shown_and_named_to_no_client() {
    let mut cluster = Cluster::start(2).await;
    let (arbiter, hidden) = (cluster.join(), cluster.join());
    for (node, seat) in [(arbiter, "--arbiter"), (hidden, "--hidden")] {
        up(&cluster, node).await;
        let address = cluster.clients[node - 1].clone();
        for _ in 0..2 {
            members(&cluster, &["add", seat, &address]).await;
        }
    }
    let lines = members(&cluster, &["list"]).await;
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let row = |place: usize| {
        let line = &lines[place];
        (line["seat"].as_str().unwrap(), line["priority"].as_u64(), line["hidden"].as_bool())
    };
    assert_eq!(row(2), ("arbiter", Some(0), Some(true)));
    assert_eq!(row(3), ("voter", Some(0), Some(true)));
    // A client that asks one node learns of the others only through the membership. The leader
    // knows which are in contact.
    until("both are shown as heard by the leader", async || {
        let first_leads = cluster.status(1).await?.log.role == Role::Leader;
        let leader = &cluster.clients[usize::from(!first_leads)];
        let status = cluster.synod(&["status", "--cluster", leader]);
        let shown = status.out.lines().filter(|line| line.contains("heard by the leader"));
        (shown.count() == 2).then_some(())
    })
    .await;
    members(&cluster, &["remove", &hidden.to_string()]).await;
    // The arbiter has no log to make up for what the second lacks.
    cluster.caught_up(2).await;
    cluster.kill(1);
    let leader = until("a node leads", async || {
        for node in [arbiter, hidden, 2] {
            if cluster.status(node).await?.log.role == Role::Leader {
                return Some(node);
            }
        }
        None
    })
    .await;
    assert_eq!(leader, 2);
}

/// First one founder, of which the others' files and the clients know nothing; then all nodes at once, after the log
/// took note of where they were.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn who_has_moved_is_found_by_clients_and_peers() {
    let mut cluster = Cluster::start(3).await;
    let known = cluster.clients[..2].join(",");
    cluster.kill(3);
    cluster.relocate(&[3], &[3]);
    cluster.run(3);
    cluster.ready().await;
    members(&cluster, &["--cluster", &known, "lead", "3"]).await;
    let put = cluster.synod_with_long_timeout(&["kv", "--cluster", &known, "put", "moved", "yes"]);
    assert_eq!(put.code, Some(0), "{put:?}");
    for node in 1..=3 {
        let (node, address) = (node.to_string(), &cluster.clients[node - 1]);
        let lines = members(&cluster, &["--cluster", &known, "replace", &node, address]).await;
        assert!(lines.contains(&format!("\"client\":\"{address}\"")), "{lines}");
        assert_eq!(lines.matches("\"voter\"").count(), 3, "{lines}");
    }
    cluster.kill_all();
    cluster.relocate(&[1, 2, 3], &[1, 2, 3]);
    cluster.run_all();
    cluster.ready().await;
    let got =
        cluster.synod_with_long_timeout(&["kv", "--cluster", &cluster.clients[0], "get", "moved"]);
    assert_eq!((got.code, got.out.trim()), (Some(0), "yes"));
}

/// Waits until exactly these nodes report that they vote on the queue.
async fn queue_has(cluster: &Cluster, voters: &[u64]) {
    until("all nodes know who votes on the queue", async || {
        let status = cluster.synod(&["status", "--json"]);
        let nodes = status.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let services = nodes.filter_map(|node| node["services"].as_array().cloned()).flatten();
        let queues = services.filter(|service| service["service"] == "queue");
        let row: Vec<_> = queues.map(|queue| queue["voters"].clone()).collect();
        (row == vec![json!(voters); voters.len()]).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_queue_has_the_members_of_the_cluster_and_outlives_its_founders() {
    let mut cluster = Cluster::start_with(3, "services = [\"kv\", \"queue\"]").await;
    for task in 1..=4_usize {
        let pushed =
            queue(&cluster.https[task % 3], "push", json!({ "work": task.to_string() })).await;
        assert_eq!(pushed, json!({ "Pushed": task }));
    }
    // The new node's file names no service, so it takes part in all.
    let four = cluster.join();
    up(&cluster, four).await;
    members(&cluster, &["add", &cluster.clients[four - 1]]).await;
    queue_has(&cluster, &[1, 2, 3, 4]).await;
    until("the table shows the members of the queue", async || {
        let table = cluster.synod(&["status"]).out;
        (table.contains("queue") && table.contains("1, 2, 3, 4")).then_some(())
    })
    .await;
    members(&cluster, &["remove", "1"]).await;
    cluster.kill(1);
    queue_has(&cluster, &[2, 3, 4]).await;
    cluster.kill(2);
    cluster.ready().await;
    let mut left: Vec<_> = (1..=4).map(|task| task.to_string()).collect();
    let ask = async |node: usize, call: &str, body: Value| {
        queue(&cluster.https[node - 1], call, body).await
    };
    for node in [3, 4, 3, 4] {
        let offer = ask(node, "take", json!({ "silence_ms": 60_000 })).await["Offered"].clone();
        left.retain(|task| offer["work"] != **task);
        let attempt = json!({ "attempt": offer["attempt"] });
        // Only the leader can answer, and node 3 was never configured with node 4's address.
        assert_eq!(ask(node, "working", attempt.clone()).await, "GoOn");
        assert_eq!(ask(7 - node, "done", attempt).await, "Done");
    }
    assert_eq!(left, [""; 0]);
}

/// Only one founding member is left, which is no majority.
pub(crate) async fn a_service_that_comes_later_begins_with_the_members_of_that_time(
    engine: EngineName,
) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    for old in [1, 2] {
        let new = cluster.join();
        up(&cluster, new).await;
        let address = cluster.clients[new - 1].clone();
        members(&cluster, &["replace", &old.to_string(), &address]).await;
        cluster.kill(old);
    }
    cluster.kill(3);
    let file = cluster.config(3);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("services = [\"kv\", \"queue\"]\n{text}")).unwrap();
    cluster.run(3);
    queue_has(&cluster, &[3, 4, 5]).await;
    let pushed = queue(&cluster.https[4], "push", json!({ "work": "one" })).await;
    assert_eq!(pushed, json!({ "Pushed": 1 }));
    let kv = cluster.kv(CALL).await;
    until("the list of founders is gone from the keys", async || {
        kv.get("synod/services/queue").await.ok()?.is_none().then_some(())
    })
    .await;
}

pub(crate) async fn leadership_moves_under_load_and_nothing_is_lost(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, steady(engine)).await;
    let load = Load::start(&cluster.kv(CALL).await, 50, 500);
    for round in 0..6 {
        load.next_write().await;
        let leader = cluster.ready().await;
        let next = (leader + round % 2) % 3 + 1;
        members(&cluster, &["lead", &next.to_string()]).await;
        load.next_write().await;
        assert_eq!(cluster.ready().await, next);
    }
    load.check().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_that_gets_a_higher_priority_takes_over() {
    let mut cluster = Cluster::start_with(3, steady(EngineName::Raft)).await;
    let preferred = cluster.ready().await % 3 + 1;

    members(&cluster, &["priority", &preferred.to_string(), "8"]).await;
    until("the preferred member leads", async || {
        (cluster.status(preferred).await?.log.role == Role::Leader).then_some(())
    })
    .await;
}
