//! Former names of public items, kept for programs that use them.

use synod_engine::NodeId;

use crate::basic::Learning;

impl Learning {
    /// The former name of [`Self::is_notified`].
    #[deprecated(note = "renamed to `is_notified`")]
    pub fn is_told(&self, learner: NodeId) -> bool {
        self.is_notified(learner)
    }
}
