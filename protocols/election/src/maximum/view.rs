//! A read-only view of a node, for traces and the lab.

use core::fmt;

use serde::Serialize;

use super::Claim;
use crate::Leadership;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize)]
pub struct View {
    /// The highest claim.
    pub best: Claim,
    /// The leader and its epoch, if known.
    pub reign: Option<Leadership>,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "best is {}", self.best)?;
        match self.reign {
            Some(leadership) => write!(f, ", led by {leadership}"),
            None => write!(f, ", leaderless"),
        }
    }
}
