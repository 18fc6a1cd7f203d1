//! Earlier names of public items.

/// The earlier name of [`Maintenance`](crate::Maintenance).
#[deprecated(note = "renamed to `Maintenance`")]
pub type Steward = crate::Maintenance;
