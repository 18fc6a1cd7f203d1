//! The data of one cache shard or one durable database, and the Redis commands that read and change it.
//!
//! The library has no threads, no I/O and no clock. [`Keyspace::execute`] runs one command, writes
//! its RESP reply into one buffer, and appends its effects to another. A replica passes the effects
//! to [`Keyspace::apply`]. The primary changes its own data through the same effects.
//!
//! # Invariants
//!
//! 1. A copy that applies all effects in order holds the same keys and values as their source.
//! 2. No key expires early on any copy. Deadlines are times of the local monotonic clock, and
//!    travel as remaining time. Transit can therefore only delay an expiry. The wall clock is used
//!    only to convert the arguments and replies of commands such as `EXPIREAT`.
//! 3. Only a primary removes expired keys or evicts keys. A replica hides expired keys from reads.
//! 4. Apart from `KEYS`, no call takes time in proportion to the number of keys. Tables grow and
//!    shrink by single buckets, and dropped data is freed in steps.
//!
//! # Files
//!
//! | file | contents |
//! |---|---|
//! | `command.rs`, `describe.rs` | the table of commands, and the reply of `COMMAND` |
//! | `run.rs`, `run/` | the dispatch table, and the commands by data type |
//! | `keyspace.rs` | the public operations |
//! | `effect.rs`, `change.rs` | the format of effects, and their meaning |
//! | `copy.rs`, `journal.rs` | copies of slots, and undo |
//! | `expiry.rs`, `eviction.rs`, `garbage.rs` | background work |
//! | `watch.rs`, `waiting.rs`, `events.rs` | `WATCH`, blocked clients, and notifications |
//! | `store.rs`, `table.rs`, `entry.rs` | slots, hash tables and keys in memory |
//! | `value.rs`, `list.rs`, `sorted.rs`, `sequence.rs`, `stream.rs` | values in memory |
//! | `packed.rs`, `series.rs` | the compact forms of small hashes and sets, and of streams |

mod change;
pub mod command;
mod config;
mod copy;
mod describe;
mod digest;
mod effect;
mod entry;
mod events;
mod eviction;
mod expiry;
pub mod formats;
mod garbage;
mod glob;
mod journal;
mod keyspace;
mod list;
mod number;
mod packed;
mod reply;
mod run;
mod sequence;
mod series;
mod slot;
mod sorted;
mod store;
mod stream;
mod table;
mod value;
mod waiting;
mod watch;

pub use command::{Flags, Kind};
pub use config::{Config, Policy, UnknownPolicy};
pub use copy::Dump;
pub use effect::{MalformedEffects, filter_effects};
pub use entry::MAX_KEY_BYTES;
pub use events::EventClasses;
pub use eviction::OOM_ERROR;
pub use glob::glob_match;
pub use keyspace::{Keyspace, Now, Stats};
pub use number::parse_i64;
pub use reply::{Protocol, Reply};
pub use slot::{SLOTS, key_slot};
pub use waiting::Blocked;
pub use watch::Watch;
