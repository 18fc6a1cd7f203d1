//! Waiting for a deadline that may be absent.

use std::pin::Pin;

use tokio::time::{Instant, Sleep, sleep_until};

/// Completes at `deadline`, or never if there is none.
pub(crate) async fn until(deadline: Option<impl Into<Instant>>) {
    match deadline {
        Some(deadline) => sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}

/// Like [`until`], for a busy loop: the timer stays registered while its deadline is the same.
pub(crate) struct Alarm(Pin<Box<Sleep>>);

impl Alarm {
    pub(crate) fn new() -> Self {
        Self(Box::pin(sleep_until(Instant::now())))
    }

    pub(crate) async fn until(&mut self, deadline: Option<impl Into<Instant>>) {
        let Some(deadline) = deadline.map(Into::into) else { return std::future::pending().await };
        if self.0.deadline() != deadline {
            self.0.as_mut().reset(deadline);
        }
        self.0.as_mut().await;
    }
}
