//! The resources that the services of a node share, and the limits on their use.

pub(crate) mod disk;
pub(crate) mod memory;
pub(crate) mod queue_budget;
pub(crate) mod reserve;
