//! Outcomes of calls when servers misbehave: done once, definitely not done, or unknown.

use std::time::{Duration, Instant};

use synod_consensus::Refusal;
use synod_engine::{ClusterId, NodeId};
use synod_kv_core::limits::{MAX_COMMAND_BYTES, MAX_VALUE_BYTES};
use synod_kv_core::message::{Command, Rejected};

use super::fake::{Act, CLUSTER, Fake, NEVER, NO_LEADER, World, kv, promptly, until};
use synod_client::{
    Action, Compare, ConnectError, Entry, Expect, KvClient, Options, Reason, Relation, Span, Swap,
    Target, Trouble, Txn, WriteError,
};

const DISK_FULL: Refusal = Refusal::DiskFull { node: NodeId(1), reserve_bytes: 7 };
const IN_A_HURRY: Duration = Duration::from_millis(800);

async fn value_of(kv: &KvClient, key: &'static str) -> Option<Vec<u8>> {
    kv.get(key).await.unwrap().map(|entry: Entry| entry.value.to_vec())
}

#[tokio::test]
async fn every_kind_of_call_is_answered() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    assert_eq!(kv.put("a", "1").await, Ok(1));
    assert_eq!(kv.append("a", "2").await, Ok(2));
    assert_eq!(value_of(&kv, "a").await, Some(b"12".to_vec()));
    let stored = kv.cas("b", Expect::Absent, "3").await;
    assert_eq!(stored, Ok(Swap::Stored { revision: 3 }));
    let differs = kv.cas("b", Expect::Value("4".into()), "5").await;
    assert_eq!(differs, Ok(Swap::Differs { revision: Some(3) }));
    let range = kv.range("a", None, 10).await.unwrap();
    assert_eq!(range.entries.iter().map(|(key, _)| &key[..]).collect::<Vec<_>>(), [b"a", b"b"]);
    assert_eq!(kv.delete("a").await, Ok(Some(4)));
    assert_eq!(kv.delete("a").await, Ok(None));
    assert_eq!(value_of(&kv, "a").await, None);
    let there = Compare {
        keys: Span::One("b".into()),
        relation: Relation::Greater,
        target: Target::Version(0),
    };
    let put = Action::Put { key: "c".into(), value: "6".into(), prev: false };
    let txn = Txn { compares: vec![there], success: vec![put], failure: vec![] };
    let done = kv.txn(txn).await.unwrap();
    assert_eq!((done.succeeded, done.revision), (true, 5));
    assert!(kv.status().await.unwrap().is_ready);
}

#[tokio::test]
async fn a_write_whose_answer_was_lost_is_done_once() {
    let world = World::default();
    let server = Fake::start(&world).await;
    server.will([Act::LoseAnswer, Act::LoseAnswer, Act::Unknown { done: true }], Act::Answer);
    let kv = kv(&[&server]).await;
    kv.append("k", "x").await.unwrap();
    assert_eq!(value_of(&kv, "k").await, Some(b"x".to_vec()));
}

#[tokio::test]
async fn a_write_that_never_arrived_is_sent_again_under_its_number() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let lost = [Act::LoseRequest, Act::Unknown { done: false }, NO_LEADER, Act::Babble];
    server.will(lost, Act::Answer);
    let kv = kv(&[&server]).await;
    kv.append("k", "x").await.unwrap();
    assert_eq!(value_of(&kv, "k").await, Some(b"x".to_vec()));
    let numbers = server.commands().into_iter().filter_map(|command| match command {
        Command::Write { number, .. } => Some(number),
        _ => None,
    });
    assert_eq!(numbers.collect::<Vec<_>>(), [1; 5]);
}

#[tokio::test]
async fn a_call_outlives_one_server_that_breaks_off_and_is_not_sent_to_a_third() {
    let world = World::default();
    let servers = [Fake::start(&world).await, Fake::start(&world).await, Fake::start(&world).await];
    servers[0].will([], Act::LoseRequest);
    kv(&servers.each_ref()).await.put("k", "v").await.unwrap();

    servers.iter().for_each(|server| server.will([], Act::Crash));
    let error = kv(&servers.each_ref()).await.put("poison", "v").await.unwrap_err();
    assert!(matches!(error, WriteError::Unknown(_)) && error.to_string().contains("not repeated"));
    let has_poison = |server: &&Fake| format!("{:?}", server.commands()).contains("poison");
    assert_eq!(servers.iter().filter(has_poison).count(), 2);
}

#[tokio::test]
async fn a_hint_leads_to_the_leader() {
    let world = World::default();
    let (follower, leader) = (Fake::start(&world).await, Fake::start(&world).await);
    follower.will([], Act::Redirect(leader.address.clone()));
    let kv = kv(&[&follower]).await;
    assert_eq!(kv.get("k").await, Ok(None));
    kv.put("k", "v").await.unwrap();
    assert!(follower.commands().is_empty(), "the client stays with the leader");
}

#[tokio::test]
async fn servers_that_take_each_other_for_the_leader_do_not_trap_the_client() {
    let world = World::default();
    let (one, two) = (Fake::start(&world).await, Fake::start(&world).await);
    one.will([], Act::Redirect(two.address.clone()));
    two.will(vec![Act::Redirect(one.address.clone()); 6], Act::Answer);
    kv(&[&one, &two]).await.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_leader_that_falls_silent_is_left_for_another_server() {
    let world = World::default();
    let (suspended, next) = (Fake::start(&world).await, Fake::start(&world).await);
    suspended.will([], Act::Silence);
    let kv = kv(&[&suspended, &next]).await;
    kv.append("k", "x").await.unwrap();
    assert_eq!(value_of(&kv, "k").await, Some(b"x".to_vec()));
}

#[tokio::test]
async fn without_a_leader_a_call_is_not_done_within_its_deadline() {
    let server = Fake::start(&World::default()).await;
    server.will([], NO_LEADER);
    let kv = kv(&[&server]).await.with_timeout(IN_A_HURRY);
    let start = Instant::now();
    let reason = Reason::Deadline(Trouble::NoLeader);
    assert_eq!(kv.put("k", "v").await, Err(WriteError::NotDone(reason.clone())));
    assert_eq!(kv.get("k").await.unwrap_err().0, reason);
    assert!(start.elapsed() >= 2 * IN_A_HURRY && start.elapsed() < Duration::from_secs(10));
}

#[tokio::test]
async fn without_an_answer_a_write_is_unknown_and_a_read_is_not() {
    let server = Fake::start(&World::default()).await;
    server.will([], Act::Silence);
    let kv = kv(&[&server]).await.with_timeout(IN_A_HURRY);
    let reason = Reason::Deadline(Trouble::Silence);
    assert_eq!(kv.put("k", "v").await, Err(WriteError::Unknown(reason.clone())));
    assert_eq!(kv.get("k").await.unwrap_err().0, reason);
}

/// The connection stays open after a call times out, so its buffered bytes may still be sent.
#[tokio::test]
async fn a_write_that_was_only_partly_sent_when_its_time_was_up_is_unknown() {
    let server = Fake::start(&World::default()).await;
    let kv = kv(&[&server]).await;
    kv.put("k", "v").await.unwrap();
    server.will([], Act::Deaf);
    let hasty = kv.with_timeout(Duration::from_millis(100));
    let deaf = hasty.put("k", "now it reads no more").await.unwrap_err();
    assert!(matches!(deaf, WriteError::Unknown(_)), "{deaf}");
    // Far more data than the socket buffers hold.
    let calls = (0..24).map(|_| {
        let hasty = hasty.clone();
        tokio::spawn(async move { hasty.put("k", vec![0; MAX_VALUE_BYTES]).await.unwrap_err() })
    });
    let calls: Vec<_> = calls.collect();
    let (mut unknown, mut not_done) = (0, 0);
    for call in calls {
        match call.await.unwrap() {
            WriteError::Unknown(Reason::Deadline(_)) => unknown += 1,
            WriteError::NotDone(Reason::Deadline(_)) => not_done += 1,
            other => panic!("{other}"),
        }
    }
    // Unsent writes had no effect. Writes sent even in part may have.
    assert!(unknown > 0 && not_done > 0, "{unknown} unknown, {not_done} not done");
}

#[tokio::test]
async fn a_refusal_after_an_unanswered_copy_leaves_the_write_unknown() {
    let world = World::default();
    let server = Fake::start(&world).await;
    server.will([Act::LoseAnswer], NO_LEADER);
    let kv = kv(&[&server]).await;
    let unknown = WriteError::Unknown(Reason::Deadline(Trouble::NoLeader));
    assert_eq!(kv.with_timeout(IN_A_HURRY).put("k", "v").await, Err(unknown));
    // A full disk ends a call by itself.
    server.will([Act::LoseAnswer], Act::Refuse(DISK_FULL));
    let unknown = WriteError::Unknown(Reason::Refused(DISK_FULL));
    assert_eq!(kv.put("k", "v").await, Err(unknown));
    let not_done = WriteError::NotDone(Reason::Refused(DISK_FULL));
    assert_eq!(kv.put("k", "v").await, Err(not_done));
}

#[tokio::test]
async fn a_write_ends_soon_where_no_session_can_be_opened() {
    let server = Fake::start(&World::default()).await;
    server.opens_no_session(DISK_FULL);
    let not_done = WriteError::NotDone(Reason::Refused(DISK_FULL));
    let kv = kv(&[&server]).await.with_timeout(NEVER);
    assert_eq!(promptly(kv.put("k", "v")).await, Err(not_done));
}

#[tokio::test]
async fn a_missing_leader_is_reported_before_unreachable_servers() {
    let (gone, lonely) = ("127.0.0.1:1".to_owned(), Fake::start(&World::default()).await);
    lonely.will([], NO_LEADER);
    let options = Options { timeout_ms: 60_000, open_timeout_ms: 60_000, ..Options::default() };
    let servers = [gone.clone(), gone, lonely.address.clone()];
    let kv = KvClient::connect(servers, options).await.unwrap().with_timeout(IN_A_HURRY);
    // Time may also be up when the others have failed again, and it has not answered yet.
    for is_slow in [false, false, true, true] {
        lonely.is_mute(is_slow);
        assert_eq!(kv.get("k").await.unwrap_err().0, Reason::Deadline(Trouble::NoLeader));
    }
}

#[tokio::test]
async fn a_session_that_expired_is_replaced_without_the_caller_noticing() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let kv = kv(&[&server]).await;
    kv.append("k", "x").await.unwrap();
    world.tick_past_every_lease();
    kv.append("k", "y").await.unwrap();
    assert_eq!(value_of(&kv, "k").await, Some(b"xy".to_vec()));
}

#[tokio::test]
async fn a_session_that_expired_after_an_unanswered_copy_leaves_the_write_unknown() {
    for act in [Act::LoseAnswer, Act::Unknown { done: false }] {
        let world = World::default();
        let server = Fake::start(&world).await;
        let kv = kv(&[&server]).await;
        kv.put("k", "v").await.unwrap();
        let refusals = vec![NO_LEADER; 10];
        server.will([act].into_iter().chain(refusals), Act::Answer);
        let call = tokio::spawn({
            let kv = kv.clone();
            async move { kv.append("k", "x").await }
        });
        until("the copy is refused", || server.commands().len() > 3).await;
        world.tick_past_every_lease();
        assert_eq!(call.await.unwrap(), Err(WriteError::Unknown(Reason::SessionLost)));
        kv.put("k", "w").await.unwrap();
    }
}

#[tokio::test]
async fn a_rejected_write_is_not_done_even_when_a_copy_was_lost() {
    let world = World::default();
    let server = Fake::start(&world).await;
    server.will([Act::LoseAnswer], Act::Answer);
    let kv = kv(&[&server]).await;
    let max_bytes = MAX_VALUE_BYTES as u64;
    let too_long = vec![0; MAX_VALUE_BYTES + 1];
    let not_done = WriteError::NotDone(Reason::Rejected(Rejected::ValueSize { max_bytes }));
    assert_eq!(kv.put("k", too_long).await, Err(not_done.clone()));
    let beyond_any_frame = vec![0; MAX_COMMAND_BYTES];
    assert_eq!(kv.put("k", beyond_any_frame.clone()).await, Err(not_done), "the same bound");
    let max_bytes = MAX_COMMAND_BYTES as u64;
    let not_done = WriteError::NotDone(Reason::Refused(Refusal::TooLarge { max_bytes }));
    assert_eq!(kv.put(beyond_any_frame, "v").await, Err(not_done));
    kv.put("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_connection_error_names_every_server() {
    let gone = "127.0.0.1:1".to_owned();
    let server = Fake::start(&World::default()).await;
    let options = Options { cluster: Some(ClusterId(CLUSTER.0 + 1)), ..Options::default() };
    let servers = [gone.clone(), server.address.clone()];
    let ConnectError { attempts } = KvClient::connect(servers.clone(), options).await.unwrap_err();
    assert_eq!(attempts.iter().map(|(address, _)| address.clone()).collect::<Vec<_>>(), servers);
    assert!(attempts[1].1.to_string().contains("belongs to cluster"));
}
