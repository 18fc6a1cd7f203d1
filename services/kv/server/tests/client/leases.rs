//! Requests of the `mvcc` model: leases and their limits.

use std::time::{Duration, Instant};

use super::fake::{Act, Fake, World, kv, until};
use synod_client::mvcc::{Put, Write};
use synod_client::{Lost, Reason, RequestError};

const TTL: Duration = Duration::from_secs(2);

#[tokio::test]
async fn a_grant_whose_answer_is_lost_creates_one_lease() {
    let server = Fake::start(&World::default()).await;
    let kv = kv(&[&server]).await;
    server.will([Act::LoseAnswer, Act::Unknown { done: true }], Act::Answer);
    let granted = kv.grant(Duration::from_millis(2_001)).await.unwrap();
    assert_eq!(granted.ttl, Duration::from_secs(3));
    assert_eq!(kv.leases().await, Ok(vec![granted.id]));
}

#[tokio::test]
async fn an_oversized_request_is_not_sent() {
    let server = Fake::start(&World::default()).await;
    let kv = kv(&[&server]).await;
    let refused = kv.execute(Write::Put(Put::new("k", vec![0; 8 << 20]))).await;
    assert!(matches!(refused, Err(RequestError::NotDone(Reason::Refused(_)))), "{refused:?}");
    let stored = kv.execute(Write::Put(Put::new("k", vec![0; 1_400_000]))).await;
    assert_eq!(stored.map(|done| done.revision), Ok(1));
}

#[tokio::test]
async fn a_lease_is_renewed_past_the_deadline_of_its_client_until_it_is_revoked() {
    let server = Fake::start(&World::default()).await;
    let kv = kv(&[&server]).await;
    let deadline = Instant::now() + TTL / 2;
    let lease = kv.with_deadline(deadline).lease(TTL).await.unwrap();
    until("the lease is renewed", || lease.valid_until() > deadline + TTL).await;
    kv.revoke(lease.id()).await.unwrap();
    assert_eq!(lease.lost().await, Lost::Ended);
}

#[tokio::test]
async fn a_lease_without_confirmations_is_lost() {
    let server = Fake::start(&World::default()).await;
    let lease = kv(&[&server]).await.lease(TTL).await.unwrap();
    let valid_until = lease.valid_until();
    server.will([], Act::Silence);
    assert_eq!((lease.lost().await, lease.valid_until()), (Lost::Unconfirmed, valid_until));
}

#[tokio::test]
async fn a_waiter_for_a_lock_outlives_two_servers_that_crash() {
    let world = World::default();
    let servers = [Fake::start(&world).await, Fake::start(&world).await, Fake::start(&world).await];
    // The grant, the first renewal and the put succeed. Both crashes meet the read of the queue.
    servers[0].will([Act::Answer, Act::Answer, Act::Answer], Act::Crash);
    servers[1].will([], Act::Crash);
    let kv = kv(&servers.each_ref()).await;
    let lock = kv.lock("job", Duration::from_secs(60)).await.unwrap();
    lock.unlock().await.unwrap();
}
