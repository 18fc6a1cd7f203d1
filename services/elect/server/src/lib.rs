//! Many copies of a program, one of which is active: leader election for anything.
//!
//! A program that takes part by itself has a [`Campaign`], which says who leads, and until when this node may act on
//! it:
//!
//! ```no_run
//! use std::time::Instant;
//! use synod_elect::{Campaign, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let peers = [(1, "10.0.0.1:7500"), (2, "10.0.0.2:7500"), (3, "10.0.0.3:7500")];
//! let mut campaign = Campaign::start(&Config::new(1, peers))?;
//! loop {
//!     let standing = *campaign.standing.borrow_and_update();
//!     if let Some(until) = standing.until.filter(|until| *until > Instant::now()) {
//!         // Nobody else leads before `until`; the epoch fences off whoever led before.
//!     }
//!     campaign.standing.changed().await?;
//! }
//! # }
//! ```
//!
//! Any other program runs as a command, which [`run`] starts while its node leads, and stops in time:
//!
//! ```text
//!   campaign ──▶ node ──▶ tenure ──▶ watchdog ──▶ the command
//!   (an election  (the     (one reign    (a process     (a process
//!    on a thread)  loop)    of this node)  of its own)    group of its own)
//! ```
//!
//! The watchdog is told again and again until when the command may run, and stops it in time, whatever becomes of the
//! node.
//!
//! With Raft and Paxos there is one at a time, as long as no clock runs one percent fast or slow. With the other
//! algorithms there may be two for a while: whoever is slow or cut off is taken for dead, and of a network in two parts
//! each elects a leader. Epochs rise from reign to reign with all of them.

mod campaign;
mod config;
mod leash;
mod node;
mod tenure;
pub mod watchdog;

pub use campaign::{Campaign, Standing};
pub use config::{Algorithm, Command, Config, Error};
pub use node::{Event, run};
pub use synod_election::Reign;
pub use tenure::Ended;
