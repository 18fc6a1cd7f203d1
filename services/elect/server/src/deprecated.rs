//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

use crate::{Campaign, Event, Leadership};

#[deprecated(note = "renamed to `LeaderStatus`")]
pub type Standing = crate::LeaderStatus;

impl Campaign {
    #[deprecated(note = "renamed to `reelect`")]
    pub fn anew(&self, leadership: Leadership) {
        self.reelect(leadership);
    }
}
impl Event {
    #[deprecated(note = "renamed to `describe`")]
    pub fn told_by(&self, node: u64) -> String {
        self.describe(node)
    }
}
