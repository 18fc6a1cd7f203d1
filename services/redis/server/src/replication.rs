//! Keeps the copies on this host in their roles, and carries data between hosts.
//!
//! [`synod_redis_core::replication`] makes the decisions. This module adds tasks and sockets.
//!
//! | file | job |
//! |---|---|
//! | `state` | the state under each shard's lock: whether a command may run, and when its reply may leave |
//! | `roles`, `supervisor` | obey the picture, and report back |
//! | `link`, `listener` | connections over the peer port |
//! | `feed`, `follow` | the primary's and the replica's end of a stream |
//! | `export`, `import` | the source's and the target's end of a move of slots |
//! | `dump` | the steps of a full copy or of a move |
//! | `waiting` | held replies and `WAIT` |
//!
//! The receiver of the data opens each connection. Every task checks its role again whenever it
//! takes the shard's lock, because the picture may have changed in between.

mod counters;
mod dump;
mod export;
mod feed;
mod follow;
mod import;
mod link;
mod listener;
mod roles;
mod state;
mod supervisor;
#[cfg(test)]
mod tests;
mod waiting;

use std::net::Ipv4Addr;
use std::sync::Arc;

pub(crate) use counters::Counters;
pub(crate) use state::{ShardReplication, Ticket, Unavailable};
pub(crate) use waiting::{released, wait};

use crate::host::Host;

/// Starts the tasks of replication. They end with the data threads.
pub(crate) fn start(host: &Arc<Host>) {
    let arrivals =
        host.security.ports().register(crate::service::REPLICATION, Ipv4Addr::UNSPECIFIED.into());
    host.spawn(listener::run(host.clone(), arrivals));
    host.spawn(host.panic.guard(supervisor::run(host.clone())));
}

/// Closes the links to the replicas of this host's primaries, and returns their number. The
/// replicas connect again.
pub(crate) fn disconnect_replicas(host: &Host) -> usize {
    host.shards().iter().map(|shard| shard.lock().replication.disconnect_replicas()).sum()
}
