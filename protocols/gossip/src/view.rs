//! A node at one moment, for traces, scripts and the lab.

use core::fmt;

use serde::Serialize;

/// The numbers of rumors that a node knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    /// Rumors that the node is spreading.
    pub hot: usize,
    /// Rumors that the node no longer spreads.
    pub cold: usize,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} hot, {} cold", self.hot, self.cold)
    }
}
