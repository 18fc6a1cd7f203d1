//! A node at one moment, for traces, scripts and the lab.

use core::fmt;

use serde::Serialize;

/// A summary of a node's own state and its member list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    /// The node's own incarnation.
    pub incarnation: u64,
    /// The factor by which bad local health stretches the probe period and timeout; 1 when healthy.
    pub slowdown: u32,
    /// Other members that are alive.
    pub alive: usize,
    pub suspect: usize,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { incarnation, slowdown, alive, suspect } = self;
        write!(
            f,
            "incarnation {incarnation}, slowdown {slowdown}, {alive} alive, {suspect} suspect"
        )
    }
}
