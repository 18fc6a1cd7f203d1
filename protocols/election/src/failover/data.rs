//! The position and freshness of a node's copy of the data.

use super::Progress;

/// The state of the data, as reported by the local user.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Data {
    /// The node's position in the data.
    pub(crate) progress: Progress,
    /// Whether writes from the primary arrived recently.
    pub(crate) is_fresh: bool,
}
