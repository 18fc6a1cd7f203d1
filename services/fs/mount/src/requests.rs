//! The requests that wait for a lock, and those that outlive their callers.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use synod_io::sync::lock;
use tokio::sync::{Notify, watch};

use crate::callers::killed;
use crate::node::Node;

/// Runs requests to their end.
///
/// - A signal interrupts only a request that may wait for a lock.
/// - A request of a killed caller goes on. While it may concern locks, those of closed files stay.
pub(crate) struct Requests {
    is_hard: bool,
    /// The requests that may wait for a lock, each with the signal that interrupts it.
    waiting: Mutex<HashMap<u64, Arc<Notify>>>,
    /// The number of requests that concern locks, and still run although their callers were killed.
    abandoned: watch::Sender<usize>,
}

impl Requests {
    pub(crate) fn new(is_hard: bool) -> Self {
        Self { is_hard, waiting: Mutex::default(), abandoned: watch::Sender::default() }
    }

    /// Returns the signal that interrupts the request `id`, until `end_wait`.
    pub(crate) fn begin_wait(&self, id: u64) -> Arc<Notify> {
        lock(&self.waiting).entry(id).or_default().clone()
    }

    pub(crate) fn end_wait(&self, id: u64) {
        lock(&self.waiting).remove(&id);
    }

    pub(crate) fn interrupt(&self, id: u64) {
        lock(&self.waiting).get(&id).inspect(|waiter| waiter.notify_one());
    }

    /// Runs `work` to its end, since it may carry the buffered writes of others. If `thread` is killed
    /// meanwhile, `reply` is dropped at once, which answers `EIO` and so lets the thread end.
    pub(crate) async fn attend<R, T>(
        &self,
        thread: u32,
        reply: R,
        work: impl Future<Output = T>,
        has_locks: impl FnOnce() -> bool,
    ) -> (Option<R>, T) {
        let mut work = pin!(work);
        match self.unless_killed(thread, &mut work).await {
            Some(result) => (Some(reply), result),
            None => (None, self.abandon(reply, work, has_locks()).await),
        }
    }

    async fn abandon<R, T>(&self, reply: R, work: impl Future<Output = T>, has_locks: bool) -> T {
        // A request may never end, for example if a chunk is lost. It delays others only if it must.
        let concerns_locks = has_locks || !lock(&self.waiting).is_empty();
        self.abandoned.send_modify(|count| *count += usize::from(concerns_locks));
        drop(reply);
        let result = work.await;
        self.abandoned.send_modify(|count| *count -= usize::from(concerns_locks));
        result
    }

    /// Waits for `work` until `thread` is killed. The requests of a soft mount end with their timeout.
    pub(crate) async fn unless_killed<T>(
        &self,
        thread: u32,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = killed(thread), if self.is_hard => None,
        }
    }

    /// Must come before the locks of a closed file are freed. The last request of a killed process
    /// may rely on them, or be about to take one.
    pub(crate) async fn await_abandoned(&self, node: &Node) {
        let was_locked = node.view().locked_in.is_some();
        if !was_locked && lock(&self.waiting).is_empty() {
            return;
        }
        // The wait fails only without a sender, which is part of `self`.
        self.abandoned.subscribe().wait_for(|count| *count == 0).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::node::tests::node;

    #[test]
    fn a_locked_file_is_closed_only_after_the_requests_of_killed_holders() {
        let (requests, finish) = (Requests::new(true), Notify::new());
        let [locked, other] = [1, 2].map(node);
        locked.view().locked_in = Some(1);
        let may_close = |node| requests.await_abandoned(node).now_or_never().is_some();

        let mut request = pin!(requests.abandon((), finish.notified(), true));
        assert!(request.as_mut().now_or_never().is_none());
        assert!(!may_close(&locked) && may_close(&other));
        requests.begin_wait(9);
        assert!(!may_close(&other), "the request may be about to take a lock");

        finish.notify_one();
        assert!(request.now_or_never().is_some() && may_close(&locked));
    }
}
