//! Reliable, ordered messages to a group of processes, and files to many receivers at once.
//!
//! | | |
//! |---|---|
//! | [`Group`] | a group member: sends messages to all, and receives them in the requested order |
//! | [`chat`] | a text chat in such a group: `synod chat` |
//! | [`files`] | file transfer to many receivers: `synod cast` |
//!
//! ```no_run
//! use synod_cast_server::{Config, Event, Group, Order};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // This is member 0 of three, which need not run yet. Between machines, `join_with` gives a key.
//! let hosts = ["127.0.0.1:7470", "127.0.0.1:7471", "127.0.0.1:7472"];
//! let (group, mut events) = Group::join(&Config::new(0, hosts))?;
//! group.cast(Order::Total, "all members deliver this in the same order").await?;
//! while let Some(event) = events.next().await {
//!     if let Event::Delivered { sender, payload, .. } = event? {
//!         println!("{sender}: {payload:?}");
//!     }
//! }
//! # Ok(())
//! # }
//! ```

pub mod chat;
#[cfg(feature = "cli")]
pub mod cli;
pub mod files;
pub mod group;
#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod namespace;

pub use group::{Config, Counts, Error, Events, Faults, Gone, Group, JoinOptions};
pub use synod_key::{Error as KeyError, KeyFile, Mismatch};
pub use synod_multicast::{Event, Order};
