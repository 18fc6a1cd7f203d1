//! Earlier names of items in [`wire`](crate::wire).

use std::time::Duration;

use crate::wire::{Push, TIMEOUT};

/// The earlier name of [`TIMEOUT`].
#[deprecated(note = "renamed to `TIMEOUT`")]
pub const PATIENCE: Duration = TIMEOUT;

/// A random number.
#[deprecated(note = "use `synod_io::random::u64`")]
#[must_use]
pub fn random() -> u64 {
    synod_io::random::u64()
}

impl Push {
    /// The earlier name of [`timeout`](Self::timeout).
    #[deprecated(note = "renamed to `timeout`")]
    #[must_use]
    pub fn patience(&self) -> Duration {
        self.timeout()
    }
}
