//! Tests of server discovery when servers are down, full or no longer the leader.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use synod_consensus::Refusal;
use synod_engine::NodeId;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;

use super::fake::{Act, Fake, NEVER, World, kv, promptly};
use synod_client::{
    ConnectError, KvClient, NotOperated, Operator, Options, Reads, Reason, Trouble, WatchOptions,
    WriteError, leader_of, status_of, survey,
};

/// Options whose timeouts no test outlasts, so a call that waits for one fails [`promptly`].
fn patient() -> Options {
    let never_ms = NEVER.as_millis() as u64;
    Options { timeout_ms: never_ms, open_timeout_ms: never_ms, ..Options::default() }
}

/// A listener that never answers, like a suspended process.
fn silent() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[tokio::test]
async fn a_server_that_is_silent_costs_only_a_moment() {
    let good = Fake::start(&World::default()).await;
    good.follows(&good);
    let (_kept, silent) = silent();
    let servers = [silent.clone(), good.address.clone()];
    let kv = promptly(KvClient::connect(servers.clone(), patient())).await.unwrap();
    assert_eq!(promptly(kv.put("k", "v")).await, Ok(1));
    assert_eq!(promptly(leader_of(servers, &patient())).await, Ok(good.address.clone()));
}

#[tokio::test]
async fn connecting_takes_no_longer_than_a_call_may() {
    let (all, names): (Vec<_>, Vec<_>) = (0..3).map(|_| silent()).unzip();
    let options = Options { timeout_ms: 200, ..patient() };
    let ConnectError { attempts } =
        promptly(KvClient::connect(names.clone(), options.clone())).await.unwrap_err();
    assert_eq!(attempts.iter().map(|(address, _)| address.clone()).collect::<Vec<_>>(), names);
    assert!(promptly(status_of(&names[0], &options)).await.is_err());
    let unreachable = promptly(leader_of(names, &options)).await.unwrap_err().0;
    assert!(matches!(unreachable, Reason::Deadline(Trouble::Unreachable(_))), "{unreachable}");
    drop(all);
}

#[tokio::test]
async fn a_server_that_stands_still_is_waited_for_as_long_as_a_call_may_take() {
    let server = Fake::start(&World::default()).await;
    server.is_mute(true);
    let options = Options { open_timeout_ms: 400, ..patient() };
    let (kv, ()) =
        tokio::join!(promptly(KvClient::connect([server.address.clone()], options)), async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            server.is_mute(false);
        });
    assert_eq!(kv.unwrap().get("k").await, Ok(None));
}

#[tokio::test]
async fn a_successor_that_was_slow_is_called_again_and_one_that_is_gone_is_not() {
    let world = World::default();
    let (leader, follower) = (Fake::start(&world).await, Fake::start(&world).await);
    follower.follows(&leader);
    let addresses = [leader.address.clone(), follower.address.clone()];
    let mut operator = Operator::new(addresses, patient());
    for (successor, is_there) in
        [(Some(follower.node()), true), (None, true), (Some(NodeId(0)), false)]
    {
        leader.will([Act::Refuse(Refusal::NoSuccessor)], Act::Answer);
        let refused = NotOperated::NotDone("no voter could take over; nothing was changed".into());
        assert_eq!(
            promptly(operator.lead(successor)).await,
            if is_there { Ok(()) } else { Err(refused) }
        );
    }
}

#[tokio::test]
async fn an_operator_reports_a_denial_by_all_servers_at_once() {
    let server = Fake::start(&World::default()).await;
    server.denies("permission denied: TLS only", true);
    let operator = Operator::new([server.address.clone()], patient());
    let denial = NotOperated::NotDone("permission denied: TLS only; nothing was changed".into());
    assert_eq!(promptly(operator.led()).await.unwrap_err(), denial);
}

#[tokio::test]
async fn silence_does_not_show_that_the_services_have_followed() {
    let (_kept, address) = silent();
    let operator = Operator::new([address], Options { timeout_ms: 200, ..patient() });
    assert!(promptly(operator.followed()).await.is_err());
}

#[tokio::test]
async fn all_calls_end_by_the_deadline_of_their_client() {
    let server = Fake::start(&World::default()).await;
    server.will([], Act::Silence);
    let kv = kv(&[&server]).await.with_timeout(NEVER);
    let kv = kv.with_deadline(Instant::now() + Duration::from_secs(1));
    let silence = || Reason::Deadline(Trouble::Silence);
    assert_eq!(promptly(kv.put("k", "v")).await, Err(WriteError::Unknown(silence())));
    assert_eq!(promptly(kv.get("k")).await.unwrap_err().0, silence());
    assert_eq!(
        promptly(kv.put("k", "w")).await,
        Err(WriteError::NotDone(silence())),
        "it was never sent"
    );
}

/// The leader's disk got low, or stalls; it handed over, and refuses what the new leader takes.
#[tokio::test]
async fn a_client_that_is_refused_follows_to_the_node_that_leads_now() {
    let disk_full = Refusal::DiskFull { node: NodeId(1), reserve_bytes: 7 };
    for refusal in [disk_full, Refusal::Busy] {
        let world = World::default();
        let (old, new) = (Fake::start(&world).await, Fake::start(&world).await);
        old.follows(&old);
        new.follows(&old);
        let kv = kv(&[&old, &new]).await.with_timeout(NEVER);
        assert_eq!(kv.append("k", "1").await, Ok(1));
        old.will([], Act::Refuse(refusal));
        old.follows(&new);
        new.follows(&new);
        assert_eq!(promptly(kv.append("k", "2")).await, Ok(2), "{refusal}");
        assert_eq!(new.commands().len(), 1);
    }
}

/// Without another leader, the refusal reaches the caller before the timeout.
#[tokio::test]
async fn a_refusal_that_lasts_is_the_answer() {
    let server = Fake::start(&World::default()).await;
    server.follows(&server);
    let kv = kv(&[&server]).await.with_timeout(NEVER);
    kv.put("k", "v").await.unwrap();
    let refusal = Refusal::DiskFull { node: NodeId(1), reserve_bytes: 7 };
    server.will([], Act::Refuse(refusal));
    let refused = Err(WriteError::NotDone(Reason::Refused(refusal)));
    assert_eq!(promptly(kv.put("k", "w")).await, refused);
    assert_eq!(promptly(kv.put("k", "x")).await, refused);
}

#[tokio::test]
async fn a_leader_that_has_no_room_is_named_with_the_reason() {
    let world = World::default();
    let (leader, follower) = (Fake::start(&world).await, Fake::start(&world).await);
    follower.follows(&leader);
    follower.will([], Act::Redirect(leader.address.clone()));
    leader.is_full();
    let servers = [follower.address.clone()];
    let options = Options { timeout_ms: 800, ..Options::default() };
    let kv = KvClient::connect(servers.clone(), options.clone()).await.unwrap();
    let messages = [
        kv.put("k", "v").await.unwrap_err().to_string(),
        kv.get("k").await.unwrap_err().to_string(),
        leader_of(servers, &options).await.unwrap_err().to_string(),
    ];
    // A search cut short by the deadline has not yet learned the leader again.
    let named = format!("{}: the server has 7 connections", leader.address);
    assert!(
        messages.iter().all(|message| message.replace(", which leads", "").contains(&named)),
        "{messages:?}"
    );
    assert!(messages.iter().any(|message| message.contains(", which leads")), "{messages:?}");
}

#[tokio::test]
async fn a_survey_finds_all_members_through_one_and_waits_for_none_that_is_gone() {
    let world = World::default();
    let nodes = [Fake::start(&world).await, Fake::start(&world).await, Fake::start(&world).await];
    for node in &nodes {
        node.follows(&nodes[2]);
        node.names(&nodes.each_ref());
    }
    let (_kept, silent) = silent();
    let found = promptly(survey([nodes[1].address.clone(), silent], &patient())).await;
    let found: Vec<_> = found
        .iter()
        .map(|node| {
            node.report.as_ref().ok().map(|report| report.log.leader == Some(report.log.node))
        })
        .collect();
    assert_eq!(found, [Some(false), None, Some(false), Some(true)]);
}

#[tokio::test]
async fn a_watch_that_no_server_accepts_reports_the_reason() {
    let server = Fake::start(&World::default()).await;
    let kv = kv(&[&server]).await.with_timeout(Duration::from_millis(800));
    kv.put("k", "v").await.unwrap();
    server.is_full();
    let refused = kv.watch(WatchOptions::key("k")).await.unwrap_err().to_string();
    assert!(refused.contains("the server has 7 connections"), "{refused}");
}

/// Stale reads work at any reachable node, even if most of the cluster is down.
#[tokio::test]
async fn a_client_begins_without_a_leader() {
    let lonely = Fake::start(&World::default()).await;
    lonely.knows_no_leader();
    let (_kept, silent) = silent();
    let servers = [silent, lonely.address.clone()];
    let kv = promptly(KvClient::connect(servers, patient())).await.unwrap();
    assert_eq!(promptly(kv.with_reads(Reads::Stale).get("k")).await, Ok(None));
}

/// A proxy that ignores the first connection, as if a packet were lost, and forwards later ones.
async fn lossy(server: &Fake) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, server) = (listener.local_addr().unwrap().to_string(), server.address.clone());
    tokio::spawn(async move {
        let _lost = listener.accept().await.unwrap();
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(&server).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await.ok() });
        }
    });
    address
}

#[tokio::test]
async fn a_packet_that_is_lost_does_not_make_a_server_unreachable() {
    let server = Fake::start(&World::default()).await;
    let report = promptly(status_of(&lossy(&server).await, &patient())).await.unwrap();
    assert!(report.is_ready);
    let kv = KvClient::connect([lossy(&server).await], Options::default()).await.unwrap();
    assert_eq!(kv.get("k").await, Ok(None));
}
