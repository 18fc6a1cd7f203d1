//! Former names of public items, kept for programs that use them.

use crate::Member;

impl Member {
    /// The former name of [`Self::is_same_incarnation`].
    #[deprecated(note = "renamed to `is_same_incarnation`")]
    pub fn is_same_life(&self, other: &Self) -> bool {
        self.is_same_incarnation(other)
    }
}
