//! The binary as people run it: real processes, sockets, disks and signals.
//!
//! [`cluster`] starts nodes and takes them down, [`synod::network`] is between them, [`history`]
//! drives them and judges what they answered; the others tell stories.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod backup;
mod bad_input;
mod cast;
mod chat;
mod churn;
mod clients;
mod cluster;
mod command_line;
mod crashes;
mod elect;
mod engines;
mod fs;
mod gossip;
mod greedy;
mod history;
mod job;
mod lifecycle;
mod logs;
mod manual;
mod members;
mod modes;
mod operations;
mod operators;
mod partitions;
mod paxos;
mod recover;
mod reference;
mod repair;
mod secure;
mod serving;
mod store;
mod tasks;
mod torture;
mod up;
mod upgrade;
mod watches;
