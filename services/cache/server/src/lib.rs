//! The server of the cache: Redis's protocol, replication and the lifecycle.

mod access;
mod clock;
mod connection;
mod host;
mod hosting;
mod limits;
mod plain;
mod replication;
mod resp;
mod service;
mod session;
mod shard;
mod threads;
mod wire;

pub use hosting::{CacheLifecycle, Dormant, Groups, Opened, Settings};
pub use service::DECLARATION;
