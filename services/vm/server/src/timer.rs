//! Waiting for a deadline that may be absent.

use tokio::time::{Instant, sleep_until};

/// Completes at `deadline`, or never if there is none.
pub(crate) async fn until(deadline: Option<impl Into<Instant>>) {
    match deadline {
        Some(deadline) => sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
