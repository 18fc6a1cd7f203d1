//! The cost of elections, measured in the simulator on lossless links.
//!
//! - [`CASES`]: the number of messages of each election, compared with theory. Each election has a
//!   module that counts them; [`logs`] covers the replicated logs.
//! - [`SUCCESSIONS`]: the time to replace a crashed leader.
//! - [`downtime`]: that time for Raft by election timeout, as in figure 16 of its paper.
//!
//! `synod sim elections` prints all results. The protocols' tests assert the expected values.

pub mod bully;
mod costs;
pub mod downtime;
pub mod failover;
pub mod fle;
mod ledger;
pub mod logs;
pub mod maximum;
mod messages;
mod plain;
pub mod ring;
mod times;

pub use costs::{Costs, Figures};
pub use messages::{CASES, Case};
pub use times::{SUCCESSIONS, Succession, Times};
