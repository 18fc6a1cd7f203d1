//! Former names of public items, kept for programs that use them.

use crate::Leadership;
use crate::failover::{Failover, Rules};

/// The former name of [`Leadership`].
#[deprecated(note = "renamed to `Leadership`")]
pub type Reign = Leadership;

impl<R: Rules> Failover<R> {
    /// The former name of [`Self::leaderships`].
    #[deprecated(note = "renamed to `leaderships`")]
    pub fn reigns(&self) -> &[Leadership] {
        self.leaderships()
    }
}
