//! Moves of slots between two shards.

use synod_redis_core::{Import, Move, MoveId, Phase, ShardId};
use synod_redis_keyspace::key_slot;

use super::hosts::{FIRST, Hosts, call, until};
use crate::replication::Unavailable;

const SECOND: ShardId = ShardId(2);
/// The slots below this one move. They include that of the tag `{b}`.
const END: u16 = 8000;

/// Three hosts. [`FIRST`] has keys, and [`SECOND`] has its primary on host 2 and no slots.
async fn start(safe: bool) -> Hosts {
    let mut hosts = Hosts::start(3, safe).await;
    hosts.fill(0).await;
    hosts.elect(SECOND, 2, &[2, 0]).await;
    hosts.sync(SECOND).await;
    hosts
}

async fn begin(hosts: &mut Hosts) {
    hosts.map.last_move += 1;
    hosts.map.moves.push(Move {
        id: MoveId(hosts.map.last_move),
        slots: 0..END,
        from: FIRST,
        from_epoch: hosts.terms[&FIRST].epoch,
        to: SECOND,
        to_epoch: hosts.terms[&SECOND].epoch,
        phase: Phase::Copying,
        sealed_in: 0,
    });
    hosts.publish().await;
}

async fn reach(hosts: &Hosts, wanted: Import) {
    let reported = || hosts.report(2).imports.values().next().copied();
    until("the target reports progress", || reported() == Some(wanted)).await;
}

async fn seal(hosts: &mut Hosts) {
    hosts.map.moves[0].phase = Phase::Sealed;
    hosts.publish().await;
    reach(hosts, Import::Ready).await;
}

fn switch(hosts: &mut Hosts) {
    hosts.map.moves.clear();
    hosts.map.assign(0..END, SECOND);
}

#[tokio::test]
async fn slots_move_under_writes_and_reach_the_replica_of_the_target_first() {
    let mut hosts = start(true).await;
    let churn = hosts.churn(0).await;
    begin(&mut hosts).await;
    reach(&hosts, Import::Copied).await;
    churn.stop().await;
    assert_eq!(call(&mut hosts.connect(2).await, "DBSIZE").await.unwrap(), ":0");
    call(&mut hosts.connect(0).await, "SET {b}last 1").await.unwrap();
    seal(&mut hosts).await;

    let source = hosts.host(0).shard(FIRST).unwrap();
    let admit = |slot| source.lock().replication.admit(Some(slot), false);
    assert_eq!((admit(END - 1), admit(END)), (Err(Unavailable::Frozen), Ok(())));
    let all = hosts.contents(0, FIRST).into_iter();
    let (moved, kept) = all.partition(|(key, _)| key_slot(key.as_bytes()) < END);
    assert!(hosts.contents(0, SECOND) == moved && hosts.contents(2, SECOND) == moved);

    switch(&mut hosts);
    hosts.publish().await;
    hosts.sync(FIRST).await;
    assert!(hosts.contents(0, FIRST) == kept && hosts.contents(1, FIRST) == kept);
    assert_eq!(call(&mut hosts.connect(2).await, "INCR {b}last").await.unwrap(), ":2");
    let redirect = call(&mut hosts.connect(0).await, "GET {b}last").await.unwrap();
    assert!(redirect.starts_with("-MOVED 3300 "), "{redirect}");
}

#[tokio::test]
async fn a_cancelled_move_leaves_the_slots_with_the_source_only() {
    let mut hosts = start(false).await;
    let before = hosts.contents(0, FIRST);
    begin(&mut hosts).await;
    seal(&mut hosts).await;
    hosts.map.moves.clear();
    hosts.publish().await;
    hosts.sync(SECOND).await;
    assert!(hosts.contents(2, SECOND).is_empty() && hosts.contents(0, SECOND).is_empty());
    assert!(hosts.contents(0, FIRST) == before);
    assert_eq!(call(&mut hosts.connect(0).await, "DEL {b}1:list").await.unwrap(), ":1");
}

#[tokio::test]
async fn a_move_fails_with_its_source_and_the_next_one_revives_no_key() {
    let mut hosts = start(false).await;
    begin(&mut hosts).await;
    reach(&hosts, Import::Copied).await;
    hosts.sync(FIRST).await;
    hosts.elect(FIRST, 1, &[0, 1]).await;
    reach(&hosts, Import::Failed).await;
    assert_eq!(call(&mut hosts.connect(1).await, "DEL {b}1:list").await.unwrap(), ":1");
    hosts.map.moves.clear();
    begin(&mut hosts).await;
    seal(&mut hosts).await;
    let moved = hosts.contents(2, SECOND);
    assert!(moved.contains_key("{b}1:string") && !moved.contains_key("{b}1:list"));
}

#[tokio::test]
async fn a_successor_with_an_old_map_neither_serves_nor_drops_moved_slots() {
    let mut hosts = start(false).await;
    let old = hosts.map.clone();
    begin(&mut hosts).await;
    seal(&mut hosts).await;
    let moved = hosts.contents(2, SECOND);
    switch(&mut hosts);
    hosts.publish().await;

    let current = std::mem::replace(&mut hosts.map, old);
    hosts.elect(SECOND, 0, &[2, 0]).await;
    let successor = hosts.host(0).shard(SECOND).unwrap();
    assert_eq!(successor.lock().replication.admit(Some(0), false), Err(Unavailable::Frozen));
    hosts.map = current;
    hosts.publish().await;
    assert_eq!(successor.lock().replication.admit(Some(0), false), Ok(()));
    assert!(hosts.contents(0, SECOND) == moved);
}
