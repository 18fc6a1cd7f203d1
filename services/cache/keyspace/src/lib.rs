//! The data of one cache shard, and the Redis commands that read and change it.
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
//! | `effect.rs`, `change.rs`, `copy.rs` | the format of effects, their meaning, and slot copies |
//! | `expiry.rs`, `eviction.rs`, `garbage.rs`, `watch.rs` | background work, and `WATCH` |
//! | `store.rs`, `table.rs`, `entry.rs`, `list.rs` | slots, hash tables, keys and lists in memory |

mod change;
mod command;
mod config;
mod copy;
mod describe;
mod effect;
mod entry;
mod eviction;
mod expiry;
mod garbage;
mod glob;
mod keyspace;
mod list;
mod number;
mod reply;
mod run;
mod slot;
mod store;
mod table;
mod watch;

pub use command::{COMMANDS, Command, Flags, Id, Kind};
pub use config::{Config, Policy, UnknownPolicy};
pub use effect::{MalformedEffects, filter_effects};
pub use entry::MAX_KEY_BYTES;
pub use eviction::OOM_ERROR;
pub use glob::glob_match;
pub use keyspace::{Keyspace, Now, Stats};
pub use number::parse_i64;
pub use reply::{Protocol, Reply};
pub use slot::{SLOTS, key_slot};
pub use watch::Watch;
