//! A node for `synod lab`, with timers, random numbers and storage from the lab.
//!
//! Implement [`Node`], and call [`run`] in `main`. The lab gives the node one input at a time: its
//! start, a message or a timer. Handling one input is a *step*. A step takes no virtual time, and
//! no crash interrupts it. The node acts through the [`Lab`] that each method receives:
//!
//! | to | call |
//! |---|---|
//! | learn about the cluster | [`Lab::id`], [`Lab::nodes`], [`Lab::peers`], [`Lab::majority`] |
//! | send a message | [`Lab::send`], [`Lab::reply`], [`Lab::reply_error`], [`Lab::call`] |
//! | wait | [`Lab::set_timer`], [`Lab::cancel_timer`], [`Lab::now_ms`] |
//! | survive a crash | [`Lab::store`], [`Lab::load`] |
//! | draw a number | [`Lab::random`] |
//! | write to the node's log | `eprintln!`, never `println!`: standard output carries the messages |
//!
//! A run repeats exactly if the node uses no other clock or random numbers, no thread and no global
//! variable. Use `BTreeMap` and `BTreeSet`: the order of `HashMap` and `HashSet` is random.

mod id;
mod lab;
mod node;
pub mod raft;

pub use id::{Id, Sender};
pub use lab::Lab;
pub use node::{Node, run};

/// The codes of the reply `error`. Each promises that the request had no effect.
pub mod code {
    /// The node does not know this type of request.
    pub const NOT_SUPPORTED: u32 = 10;
    /// The node cannot serve the request now, for example because it is not the leader.
    pub const TEMPORARILY_UNAVAILABLE: u32 = 11;
    /// The request names a key that has no value.
    pub const KEY_DOES_NOT_EXIST: u32 = 20;
    /// A compare-and-set found another value than it expected.
    pub const PRECONDITION_FAILED: u32 = 22;
}
