//! Processes that find each other, notice failures and share small facts, with no leader and no disk.
//!
//! Each process is a [`Member`] with a name. It joins through any other member's address, and publishes *facts* about
//! itself: short texts by key, such as its role or the port of its API. Every member soon knows all members, their
//! [`Health`] and their facts. This is [SWIM](synod_detector) and [anti-entropy](synod_gossip::anti_entropy) on one UDP
//! socket, in one tokio task.
//!
//! ```
//! use synod_gossip_server::{Config, Mesh};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Mesh::join(Config::new("db")).await?;
//! db.set("port", "5432").await?;
//!
//! let web = Mesh::join(Config { seeds: vec![db.address()], ..Config::new("web") }).await?;
//! let mut watch = web.watch().await?;
//! while !watch.next().await?.facts.contains_key("port") {}
//! web.leave().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Only a member writes its own facts, and they last as long as its process: after a restart it withdraws those of its
//! earlier run. Without a [key](Options::key), a group stays on one machine and serves only its own user and root.
//!
//! Read on: [`Config`], [`Mesh`], then `task.rs` (sending and receiving), `node.rs` (the two engines) and `wire.rs`.

#[cfg(feature = "cli")]
pub mod cli;
mod complete;
mod config;
mod error;
mod handle;
mod member;
mod node;
mod outbox;
mod task;
#[cfg(test)]
mod tests;
mod wire;

pub use config::{Config, Options};
pub use error::Error;
pub use handle::{Mesh, Watch};
pub use member::{MAX_FACTS, MAX_NAME_BYTES, MAX_VALUE_BYTES, Member, check_fact};
pub use synod_detector::Health;
pub use synod_key::KeyFile;
