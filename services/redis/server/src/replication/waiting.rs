//! Clients that wait for replicas: held replies, and `WAIT`.

use std::sync::Arc;
use std::time::Duration;

use super::state::{ShardReplication, Ticket};
use crate::shard::Shard;

/// Waits until a reply may leave. Returns false if the primary has lost its role before that: the
/// outcome of the command is then unknown, and the reply must not be sent.
pub(crate) async fn released(shard: &Shard, ticket: Ticket) -> bool {
    loop {
        let changed = shard.changed.notified();
        let outcome = outcome(&shard.lock().replication, ticket);
        match outcome {
            Some(is_released) => return is_released,
            None => changed.await,
        }
    }
}

fn outcome(replication: &ShardReplication, ticket: Ticket) -> Option<bool> {
    match replication.primary().filter(|primary| primary.position().history == ticket.history) {
        Some(primary) => (primary.released() >= ticket.offset).then_some(true),
        None => Some(replication.ended.is_some_and(|ended| {
            ended.history == ticket.history && ended.released >= ticket.offset
        })),
    }
}

/// Waits until each of `writes` has reached `replicas` replicas, the timeout has passed, or a
/// primary has lost its role. Returns the lowest number of replicas that have one of the writes.
pub(crate) async fn wait(
    writes: &[(Arc<Shard>, Ticket)],
    replicas: usize,
    timeout: Option<Duration>,
) -> usize {
    writes.iter().for_each(|(shard, _)| shard.lock().replication.request_ack());
    let all = async {
        for (shard, ticket) in writes {
            loop {
                let changed = shard.changed.notified();
                let (count, is_final) = count(&shard.lock().replication, *ticket);
                if count >= replicas || is_final {
                    break;
                }
                changed.await;
            }
        }
    };
    match timeout {
        Some(timeout) => tokio::time::timeout(timeout, all).await.unwrap_or(()),
        None => all.await,
    }
    let counts = writes.iter().map(|(shard, ticket)| count(&shard.lock().replication, *ticket).0);
    counts.min().unwrap_or(0)
}

/// The number of replicas that have confirmed `ticket`, and whether that can no longer change.
fn count(replication: &ShardReplication, ticket: Ticket) -> (usize, bool) {
    match replication.primary().filter(|primary| primary.position().history == ticket.history) {
        Some(primary) => (primary.count_confirmed(ticket.offset), false),
        None => {
            let is_confirmed = replication.ended.is_some_and(|ended| {
                ended.history == ticket.history && ended.confirmed >= Some(ticket.offset)
            });
            (is_confirmed.into(), true)
        }
    }
}
