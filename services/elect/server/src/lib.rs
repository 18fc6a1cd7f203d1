//! Leader election for any program that runs as several copies, of which one should be active.
//!
//! A Rust program can join an election directly with a [`Campaign`], which reports the leader and
//! the time until which this node may act as leader:
//!
//! ```no_run
//! use std::time::Instant;
//! use synod_elect_server::{Campaign, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Between machines, `start_with` gives a key.
//! let peers = [(1, "127.0.0.1:7501"), (2, "127.0.0.1:7502"), (3, "127.0.0.1:7503")];
//! let mut campaign = Campaign::start(&Config::new(1, peers, "/var/lib/election".into()))?;
//! loop {
//!     let standing = *campaign.standing.borrow_and_update();
//!     if let Some(until) = standing.until.filter(|until| *until > Instant::now()) {
//!         // No other node leads before `until`. The epoch fences off earlier leaders.
//!     }
//!     campaign.standing.changed().await?;
//! }
//! # }
//! ```
//!
//! Any other program runs as a command, which [`run`] starts while its node leads, and stops in
//! time:
//!
//! ```text
//!   campaign ───▶ node ─────────▶ watchdog ────▶ the command
//!   (an election  (the main loop,  (a separate    (a separate
//!    on a thread)  and `command`)   process)       process group)
//! ```
//!
//! The node repeatedly sends the command's deadline to the watchdog. The watchdog stops the command
//! in time even if the node fails.
//!
//! [`run`] takes [`Options`]: health checks, priorities and floating addresses. The [`control`]
//! module talks to a running node.
//!
//! With Raft and Paxos, at most one copy is active at a time, provided that no clock runs one
//! percent fast or slow. With the other algorithms, two may be active for a while: a slow or
//! isolated node is considered dead, and each side of a partition elects a leader. With all
//! algorithms, each new leadership has a higher epoch.

mod address;
mod backoff;
mod campaign;
mod check;
#[cfg(feature = "cli")]
pub mod cli;
mod command;
mod config;
pub mod control;
mod event;
mod group;
#[cfg(feature = "kit")]
pub mod kit;
mod node;
mod notes;
mod options;
mod orphans;
mod protocol;
mod successor;
#[cfg(test)]
mod tests;
mod upkeep;
pub mod watchdog;

pub use campaign::{Campaign, LeaderStatus};
pub use command::Ended;
pub use config::{Algorithm, Command, Config, Error};
pub use event::Event;
pub use node::run;
pub use options::{CampaignOptions, Checks, FloatingAddresses, Options};
pub use orphans::adopt_orphans;
pub use synod_election::Leadership;
pub use synod_key::KeyFile;
