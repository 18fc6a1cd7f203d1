//! The path of a request from a handle to its group's log: queueing, admission and tracking.

pub(crate) mod admission;
pub(crate) mod commit_timer;
pub(crate) mod gate;
pub(crate) mod queue;
pub(crate) mod user;
