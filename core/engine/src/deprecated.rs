//! Former names of public items, kept for programs that use them.

use core::fmt::Display;

use crate::{Narrative, NodeId, Span};

/// The former name of [`Narrative`].
#[deprecated(note = "renamed to `Narrative`")]
pub type Tale = Narrative;

impl Narrative {
    /// The former name of [`Self::action`].
    #[deprecated(note = "renamed to `action`")]
    pub fn news(&mut self, node: NodeId, what: impl Display) {
        self.action(node, what);
    }

    /// The former name of [`Self::repeated`].
    #[deprecated(note = "renamed to `repeated`")]
    pub fn goes_on(&mut self, node: NodeId, did: &'static str, span: Span, why: impl Display) {
        self.repeated(node, did, span, why);
    }

    /// The former name of [`Self::heartbeat`].
    #[deprecated(note = "renamed to `heartbeat`")]
    pub fn beats(&mut self) {
        self.heartbeat();
    }
}
