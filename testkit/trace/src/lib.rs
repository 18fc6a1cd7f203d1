//! Merges the logs of a cluster's nodes, or reads a simulation's trace, in time order.
//!
//! Node logs may be text or JSON. Traces of `synod sim run --trace` are read as they are. Each
//! [`Entry`] has a time, a node and a [`Topic`]. Files are streamed, so they may be of any length
//! and may still be growing.
//!
//! ```no_run
//! use synod_trace::{Columns, Clock, Topic, Filter, Trace, logs_in};
//!
//! # fn main() -> Result<(), synod_trace::Unreadable> {
//! // Show the elections of the cluster that `synod up` runs in this directory.
//! let filter = Filter { topics: vec![Topic::Votes, Topic::Leader], ..Filter::default() };
//! let mut trace = Trace::open(&logs_in("synod-data".as_ref())?, filter)?;
//! let mut columns = Columns::new(Clock::Since(trace.begin()), 160, None);
//! let mut page = String::new();
//! while let Some(entry) = trace.next()? {
//!     columns.write(&entry, &mut page);
//! }
//! println!("{page}");
//! # Ok(())
//! # }
//! ```
//!
//! Read on: `trace`, `entry`, `topic`. `source` reads one file, `merge` merges many, `columns`
//! formats entries, and `moment` handles timestamps.

mod columns;
mod entry;
mod merge;
mod moment;
mod source;
mod topic;
mod trace;

pub use columns::{Clock, Columns};
pub use entry::{Entry, Writer};
pub use moment::{Mark, Moment};
pub use topic::Topic;
pub use trace::{Filter, Trace, Unreadable, logs_in, torture_log};
