//! Nodes that are killed, suspended and stopped under load: nothing acknowledged is lost, and every
//! history is linearizable.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use synod_client::{Reads, WatchOptions};
use synod_engines::EngineName;

use crate::cluster::{Cluster, until};
use crate::history::Load;

const CALL: Duration = Duration::from_secs(20);

/// Kills the leader `kills` times under load, each time after the previous victim is back. Returns
/// the time from each kill until a new write was acknowledged.
async fn kill_leaders(engine: EngineName, kills: usize, load: (u64, u64)) -> Vec<Duration> {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    kill_leaders_of(&mut cluster, kills, load).await
}

/// Like `kill_leaders`, in this cluster and with this number of lanes and keys.
pub(crate) async fn kill_leaders_of(
    cluster: &mut Cluster,
    kills: usize,
    (lanes, keys): (u64, u64),
) -> Vec<Duration> {
    let load = Load::start(&cluster.kv(CALL).await, lanes, keys);
    let mut gaps = Vec::new();
    for _ in 0..kills {
        load.next_write().await;
        let leader = cluster.ready().await;
        cluster.kill(leader);
        gaps.push(load.next_write().await);
        cluster.run(leader);
    }
    cluster.ready().await;
    let acknowledged = load.acknowledged();
    let judged = load.check().await;
    println!("{kills} kills, {acknowledged} writes acknowledged, {judged} operations judged");
    gaps.sort();
    gaps
}

/// Suspends the leader until another node serves, then resumes it.
pub(crate) async fn suspend_the_leader(cluster: &mut Cluster, load: &Load) {
    load.next_write().await;
    let leader = cluster.ready().await;
    cluster.signal(leader, Signal::STOP);
    load.next_write().await;
    cluster.signal(leader, Signal::CONT);
    load.next_write().await;
}

pub(crate) async fn killing_the_leader_loses_nothing_and_writes_go_on(engine: EngineName) {
    let gaps = kill_leaders(engine, 4, (50, 500)).await;
    assert!(gaps[2] < CALL / 2, "writes stood still: {gaps:?}");
}

#[tokio::test]
#[ignore = "timed: measures real time"]
async fn fifty_kills_in_a_row_under_a_thousand_requests() {
    let gaps = kill_leaders(EngineName::Raft, 50, (1_000, 20_000)).await;
    println!("until the first acknowledged write: {gaps:?}");
    assert!(gaps[49] < Duration::from_secs(1), "{gaps:?}");
}

/// The only survivor of a cluster shows what it had, and never an empty store; where it does not know what was
/// committed, it shows nothing.
pub(crate) async fn the_only_survivor_shows_what_was_committed(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let kv = cluster.kv(CALL).await;
    kv.put("k", "v").await.unwrap();
    kv.close().await;
    for stop in [Signal::TERM, Signal::KILL] {
        until("node 1 has it", async || {
            let seen = shown_by_first(&cluster, CALL).await.ok()?;
            let committed = std::fs::metadata(cluster.path("node1/committed"));
            (seen.is_some() && committed.is_ok()).then_some(())
        })
        .await;
        for node in [1, 2, 3] {
            cluster.signal(node, stop);
            cluster.ended(node).await;
        }
        cluster.run(1);
        until("node 1 serves", async || cluster.status(1).await).await;
        assert_eq!(shown_by_first(&cluster, CALL).await, Ok(Some("v".into())), "{stop:?}");
        cluster.run(2);
        cluster.run(3);
        cluster.ready().await;
    }
    cluster.kill_all();
    std::fs::remove_file(cluster.path("node1/committed")).unwrap();
    cluster.run(1);
    until("node 1 serves", async || cluster.status(1).await).await;
    let unknown = shown_by_first(&cluster, Duration::from_millis(300)).await;
    assert!(unknown.is_err(), "{unknown:?}");
    let reader = cluster.reader(1, CALL).await;
    let hasty = reader.with_timeout(Duration::from_millis(300));
    assert!(hasty.watch(WatchOptions::key("k")).await.is_err(), "it does not know when now is");
    cluster.run(2);
    assert_eq!(
        reader.watch(WatchOptions::key("k")).await.unwrap().1,
        2,
        "the old write is no news"
    );
    assert_eq!(shown_by_first(&cluster, CALL).await, Ok(Some("v".into())));
}

/// A stale read of `k` at the first node.
async fn shown_by_first(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<Option<bytes::Bytes>, synod_client::ReadError> {
    let kv = cluster.reader(1, timeout).await.with_reads(Reads::Stale);
    let entry = kv.get("k").await?;
    Ok(entry.map(|entry| entry.value))
}

pub(crate) async fn a_cluster_that_was_killed_whole_comes_back_with_everything(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let load = Load::start(&cluster.kv(CALL).await, 50, 500);
    for _ in 0..2 {
        load.next_write().await;
        let before = load.acknowledged();
        until("many writes are acknowledged", async || {
            (load.acknowledged() > before + 500).then_some(())
        })
        .await;
        cluster.kill_all();
        cluster.run_all();
        cluster.ready().await;
    }
    load.next_write().await;
    load.check().await;
}

pub(crate) async fn a_node_that_is_asked_to_stop_ends_well_and_comes_back(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let load = Load::start(&cluster.kv(CALL).await, 20, 200);
    for signal in [Signal::TERM, Signal::INT] {
        load.next_write().await;
        let leader = cluster.ready().await;
        cluster.signal(leader, signal);
        assert_eq!(cluster.ended(leader).await, Some(0));
        load.next_write().await;
        cluster.run(leader);
    }
    cluster.ready().await;
    load.check().await;
}

pub(crate) async fn a_suspended_leader_is_replaced_and_answers_nothing_stale(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    let load = Load::start(&cluster.kv(CALL).await, 50, 20);
    for _ in 0..2 {
        suspend_the_leader(&mut cluster, &load).await;
    }
    cluster.ready().await;
    load.check().await;
}

pub(crate) async fn a_minority_answers_an_error_within_the_deadline(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    for leader_survives in [false, true] {
        let leader = cluster.ready().await;
        let survivor = if leader_survives { leader } else { leader % 3 + 1 };
        let killed: Vec<usize> = (1..=3).filter(|node| *node != survivor).collect();
        killed.iter().for_each(|node| cluster.kill(*node));
        let start = Instant::now();
        let put = cluster.synod(&["kv", "--timeout-ms", "1500", "put", "k", "w"]);
        assert!(matches!(put.code, Some(3 | 4)), "{put:?}");
        let get = cluster.synod(&["kv", "--timeout-ms", "1500", "get", "k"]);
        assert_eq!((get.code, get.out.as_str()), (Some(3), ""), "{get:?}");
        assert!(start.elapsed() < Duration::from_secs(10));
        killed.iter().for_each(|node| cluster.run(*node));
        cluster.ready().await;
        assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k"]).code, Some(0));
    }
}
