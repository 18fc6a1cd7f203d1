//! Tests concurrent calls, cancelled calls, and the keeping and closing of sessions.

use std::sync::Arc;
use std::time::Duration;

use synod_kv_core::message::Command;
use synod_kv_core::wire::Goodbye;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::fake::{Act, Fake, World, kv, until};
use synod_client::{KvClient, Options, Reason, Trouble, WriteError};

#[tokio::test]
async fn a_thousand_calls_at_once_are_each_done_once_whatever_is_lost() {
    let world = World::default();
    let (one, two) = (Fake::start(&world).await, Fake::start(&world).await);
    let trouble = |seed: usize| {
        let acts = [Act::LoseAnswer, Act::LoseRequest, Act::Unknown { done: true }, Act::Answer];
        (0..6_000).map(move |n| match (n * 31 + seed) % 397 {
            pick @ 0..3 => acts[pick].clone(),
            _ => Act::Answer,
        })
    };
    one.will(trouble(0), Act::Answer);
    two.will(trouble(200), Act::Answer);
    let kv = kv(&[&one, &two]).await;
    let mut calls = JoinSet::new();
    for n in 0..1_000 {
        let kv = kv.clone();
        calls.spawn(async move {
            for round in 0..3 {
                kv.append(format!("key {n}"), format!("{round}.")).await.unwrap();
            }
        });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap();
    }
    for n in 0..1_000 {
        let entry = kv.get(format!("key {n}")).await.unwrap().unwrap();
        assert_eq!(&entry.value[..], b"0.1.2.");
    }
}

#[tokio::test]
async fn a_client_fails_over_to_members_that_it_learned() {
    let world = World::default();
    let (given, member) = (Fake::start(&world).await, Fake::start(&world).await);
    given.names(&[&given, &member]);
    let kv = kv(&[&given]).await;
    kv.put("k", "v").await.unwrap();
    given.will([], Act::LoseRequest);
    kv.put("k", "w").await.unwrap();
    assert_eq!(&kv.get("k").await.unwrap().unwrap().value[..], b"w");
}

#[tokio::test]
async fn the_error_for_an_old_server_names_the_upgrade() {
    let server = Fake::start(&World::default()).await;
    server.turns_away(Goodbye::Protocol { speaks: 5 });
    let error =
        KvClient::connect([server.address.clone()], Options::default()).await.err().unwrap();
    assert!(error.to_string().contains("upgrade to 0.1.5 first"), "{error}");
}

#[tokio::test]
async fn dropping_a_call_breaks_nothing_and_its_number_is_not_waited_for() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let kv = kv(&[&server]).await;
    kv.put("k", "0").await.unwrap();
    for n in 0..20 {
        server.will([Act::Silence], Act::Answer);
        let dropped = timeout(Duration::from_millis(5), kv.put("k", format!("dropped {n}")));
        assert!(dropped.await.is_err());
        kv.put("k", format!("kept {n}")).await.unwrap();
    }
    assert_eq!(&kv.get("k").await.unwrap().unwrap().value[..], b"kept 19");
    let waited_for = || {
        let window = |command: &Command| match command {
            Command::Write { number, answered_below, .. } => Some(number - answered_below),
            _ => None,
        };
        server.commands().iter().rev().find_map(window)
    };
    while waited_for() != Some(0) {
        kv.put("k", "last").await.unwrap();
    }
}

#[tokio::test]
async fn a_call_waits_for_a_place_no_longer_than_its_deadline() {
    let server = Fake::start(&World::default()).await;
    server.will([], Act::Silence);
    let options = Options { max_in_flight: 1, timeout_ms: 300, ..Options::default() };
    let kv = KvClient::connect([server.address.clone()], options).await.unwrap();
    let patient = kv.with_timeout(Duration::from_secs(2));
    let (first, second) = tokio::join!(patient.put("a", "1"), kv.put("b", "2"));
    assert_eq!(first, Err(WriteError::Unknown(Reason::Deadline(Trouble::Silence))));
    assert_eq!(second, Err(WriteError::NotDone(Reason::Deadline(Trouble::Busy))));
}

#[tokio::test]
async fn extreme_options_do_no_harm() {
    let server = Fake::start(&World::default()).await;
    let (timeout_ms, stall_timeout_ms, open_timeout_ms) = (u64::MAX, u64::MAX, u64::MAX);
    let (max_in_flight, lease_ms) = (usize::MAX, u64::MAX);
    let cluster = None;
    let options =
        Options { cluster, timeout_ms, open_timeout_ms, stall_timeout_ms, max_in_flight, lease_ms };
    let kv = KvClient::connect([server.address.clone()], options).await.unwrap();
    assert_eq!(kv.with_timeout(Duration::MAX).put("k", "v").await, Ok(1));
    kv.close().await;
    let options = Options { max_in_flight: 0, lease_ms: 0, ..Options::default() };
    let kv = KvClient::connect([server.address.clone()], options).await.unwrap();
    assert_eq!(kv.put("k", "v").await, Ok(2));
}

#[tokio::test]
async fn an_idle_session_is_kept_alive() {
    let server = Fake::start(&World::default()).await;
    server.grant_lease_ms(60);
    let kv = kv(&[&server]).await;
    kv.put("k", "v").await.unwrap();
    let keeps = || {
        let is_keep =
            |command: &Command| matches!(command, Command::KeepAlive { answered_below: 2, .. });
        server.commands().iter().filter(|command| is_keep(command)).count()
    };
    until("it was kept alive three times", || keeps() >= 3).await;
}

#[tokio::test]
async fn closing_ends_the_session_after_the_calls_under_way() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let kv = kv(&[&server]).await;
    kv.put("k", "0").await.unwrap();
    server.will([Act::LoseAnswer], Act::Answer);
    let call = tokio::spawn({
        let kv = kv.clone();
        async move { kv.append("k", "1").await }
    });
    until("the write is under way", || server.commands().len() > 2).await;
    kv.clone().close().await;
    assert_eq!((call.await.unwrap(), world.sessions()), (Ok(2), 0));
    let closed = kv.put("k", "2").await;
    assert_eq!(closed, Err(WriteError::NotDone(Reason::Closed)));
}

#[tokio::test]
async fn a_client_that_nobody_holds_ends_its_session() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let kv = kv(&[&server]).await;
    kv.put("k", "v").await.unwrap();
    assert_eq!(world.sessions(), 1);
    drop(kv);
    until("the session is closed", || world.sessions() == 0).await;
}

#[tokio::test]
async fn a_client_that_only_reads_opens_no_session() {
    let world = World::default();
    let server = Fake::start(&world).await;
    let kv = Arc::new(kv(&[&server]).await);
    assert_eq!(kv.get("k").await, Ok(None));
    assert_eq!((world.sessions(), server.commands().len()), (0, 0));
}
