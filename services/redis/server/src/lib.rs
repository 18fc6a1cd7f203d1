//! The server of the cache, in its two modes.
//!
//! | part | modules |
//! |---|---|
//! | both modes: Redis's protocol and the clients | `connection`, `wire`, `budget`, `resp`, `client`, `access`, `front`, `subscribers`, `counters`, `console` |
//! | the durable mode, which is the service `redis` | `durable` |
//! | the sharded mode, which is the service `cache` | `service`, `hosting`, `host`, `sharded`, `session`, `plain`, `replication`, `bus`, `saved` |

mod access;
mod budget;
mod bus;
mod client;
mod clock;
mod connection;
mod console;
mod counters;
mod durable;
mod faults;
mod front;
mod host;
mod hosting;
mod limits;
mod mailbox;
mod panics;
mod peer_port;
mod plain;
mod replication;
mod resp;
mod saved;
mod service;
mod session;
mod shard;
mod sharded;
mod subscribers;
mod threads;
mod wire;

pub use durable::DURABLE;
pub use service::DECLARATION;
