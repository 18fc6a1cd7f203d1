//! The Paxos family: agreement by ballots that a majority promises and accepts.
//!
//! | module | what its nodes agree on |
//! |---|---|
//! | [`basic`] | a single value, permanently (*Paxos Made Simple*, §2) |
//! | [`multi`] | a growing log of values, an instance for each (*Paxos Made Simple*, §3) |
//!
//! Both modules use the [`Ballot`]: an ordered proposal number that belongs to exactly one
//! proposer.
//!
//! Papers: Leslie Lamport, *The Part-Time Parliament*, 1998; *Paxos Made Simple*, 2001.

#![no_std]

extern crate alloc;

mod ballot;
pub mod basic;
pub mod multi;

pub use ballot::Ballot;
