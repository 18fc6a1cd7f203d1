//! Checks new apps and frameworks against the node's memory quota.

use synod_http::refuse_over_quota;
use synod_runtime::MemoryReservation;

use crate::request::{Answer, AtMaster};

impl AtMaster {
    /// Reserves memory for an app or a framework with this description.
    #[allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]
    pub(crate) fn reserve(&self, description: &str) -> Answer<MemoryReservation> {
        self.0.group.memory().reserve(2 * description.len()).map_err(refuse_over_quota)
    }
}
