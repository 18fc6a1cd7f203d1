//! Lua 5.1 scripts for the cache: `EVAL`, `EVALSHA` and `SCRIPT`.
//!
//! A script runs to its end while it holds its shard, with the clock frozen. Replicas receive the
//! effects of its commands, never the script.
//!
//! The commands that a failed script has completed stay in effect, as in Redis. The caller learns
//! whether one of the [`Limits`] has stopped it, and may undo them then.
//!
//! | file | contents |
//! |---|---|
//! | `engine.rs` | one run of a script |
//! | `cache.rs`, `source.rs` | the scripts of a host, and their `#!lua` lines |
//! | `bridge.rs`, `convert.rs` | `redis.call`, and the conversions between RESP and Lua |
//! | `sandbox.rs`, `sandbox.lua`, `timer.rs` | the globals that scripts see, and the time limit |
//! | `pattern.rs`, `bit.rs` | patterns that the time limit can interrupt, and the `bit` library |
//! | `cjson.rs`, `cmsgpack.rs`, `structs.rs` | the libraries `cjson`, `cmsgpack` and `struct` |
//! | `native.rs` | the arguments, errors and limits of those three libraries |

mod bit;
mod bridge;
mod cache;
mod cjson;
mod cmsgpack;
mod convert;
mod engine;
mod native;
mod pattern;
mod sandbox;
mod source;
mod structs;
mod timer;

pub use bridge::{NON_LOCAL_KEY, Target};
pub use cache::ScriptCache;
pub use engine::{Ending, Limits, Scripts};
