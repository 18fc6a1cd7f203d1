//! Former names, kept for programs that were written against earlier releases.

use crate::{
    Caller, ConnectionSlot, ConnectionSlots, IdPermutation, JsonService, NodeAddresses,
    ReadinessProbe, RequestContext, SlotLimits,
};

/// The former name of [`ConnectionSlot`].
#[deprecated(note = "renamed to `ConnectionSlot`")]
pub type Place = ConnectionSlot;

/// The former name of [`ConnectionSlots`].
#[deprecated(note = "renamed to `ConnectionSlots`")]
pub type Places = ConnectionSlots;

/// The former name of [`SlotLimits`].
#[deprecated(note = "renamed to `SlotLimits`")]
pub type PlaceLimits = SlotLimits;

/// The former name of [`IdPermutation`].
#[deprecated(note = "renamed to `IdPermutation`")]
pub type Veil = IdPermutation;

/// The former name of [`RequestContext`].
#[deprecated(note = "renamed to `RequestContext`")]
pub type Visit = RequestContext;

/// The former name of [`ReadinessProbe`].
#[deprecated(note = "renamed to `ReadinessProbe`")]
pub type Question = ReadinessProbe;

/// The former name of [`JsonService`].
#[deprecated(note = "renamed to `JsonService`")]
pub type Small<S> = JsonService<S>;

/// The former name of [`NodeAddresses`].
#[deprecated(note = "renamed to `NodeAddresses`")]
pub type Located = NodeAddresses;

impl ConnectionSlots {
    /// The former name of [`are_full`](Self::are_full).
    #[deprecated(note = "renamed to `are_full`")]
    #[must_use]
    pub fn are_taken(&self) -> bool {
        self.are_full()
    }
}

impl ConnectionSlot {
    /// The former name of [`set_idle`](Self::set_idle).
    #[deprecated(note = "renamed to `set_idle`")]
    pub fn rests(&self, is_idle: bool) {
        self.set_idle(is_idle);
    }

    /// The former name of [`is_idle`](Self::is_idle).
    #[deprecated(note = "renamed to `is_idle`")]
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_idle()
    }

    /// The former name of [`evicted`](Self::evicted).
    #[deprecated(note = "renamed to `evicted`")]
    pub async fn wanted(&self) {
        self.evicted().await;
    }
}

impl Caller {
    /// The former name of [`is_valid`](Self::is_valid).
    #[deprecated(note = "renamed to `is_valid`")]
    #[must_use]
    pub fn counts(&self) -> bool {
        self.is_valid()
    }

    /// The former name of [`id_permutation`](Self::id_permutation).
    #[deprecated(note = "renamed to `id_permutation`")]
    #[must_use]
    pub fn veil(&self) -> Option<IdPermutation> {
        self.id_permutation()
    }
}
