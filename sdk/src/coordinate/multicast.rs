//! Reliable messages to a group of processes, in FIFO, causal or total order.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::coordinate::multicast::{Config, Event, Group, Order};
//!
//! let hosts = ["127.0.0.1:17469"]; // all members, in the same order everywhere
//! let (group, mut events) = Group::join(&Config::new(0, hosts))?;
//! group.cast(Order::Total, "all members deliver this in the same order").await?;
//! while let Some(event) = events.next().await {
//!     if let Event::Delivered { sender, payload, .. } = event? {
//!         println!("{sender}: {payload:?}");
//!         break;
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`Group::join_with`] takes a [`KeyFile`] in its [`JoinOptions`], which closes the group to others.

pub use synod_cast_server::{
    Config, Counts, Error, Event, Events, Faults, Gone, Group, JoinOptions, KeyError, KeyFile,
    Mismatch, Order,
};
pub use synod_engine::Token;
pub use synod_multicast::{Counts as MessageCounts, Member, Refusal, ViewId};
