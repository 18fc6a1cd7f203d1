//! The clerk's requests of the [`mvcc`] model: old revisions, compaction and nested transactions.

use std::time::Duration;

use bytes::Bytes;
use synod_kv_core::message::{Revision, Span};
use synod_kv_core::mvcc::{self, Done, KeyValue, Output, Page, Read, Write};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Clerk, MISFIT, Reads};
use crate::call::{Request, Work};
use crate::error::{Reason, RequestError};

/// Time for which a request is retried while the cluster is below its feature level. A new cluster
/// raises its level shortly after the first election.
const UPGRADE_WAIT: Duration = Duration::from_secs(2);
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Clerk {
    /// Applies a write exactly once, such as a nested transaction.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn execute(&self, write: Write) -> Result<Done, RequestError> {
        if let Write::Txn(txn) = &write {
            // The server cannot decode a transaction that is nested too deeply.
            txn.check().map_err(RequestError::Store)?;
        }
        self.request(match write {
            Write::KeepAlive { .. } => Request::Repeatable(write),
            _ => Request::Once(write),
        })
        .await
    }

    /// Answers a read with this clerk's [consistency](Self::with_reads).
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn evaluate(&self, read: Read) -> Result<Done, RequestError> {
        if let Read::Txn(txn) = &read {
            txn.check().map_err(RequestError::Store)?;
        }
        let at_least = (self.reads == Reads::Stale).then(|| self.seen());
        self.request(Request::Read(read, at_least)).await
    }

    /// Reads a key as it was at `revision`. Revision 0 stands for the current one.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the revision is compacted or in the future.
    pub async fn get_at(
        &self,
        key: impl Into<Bytes>,
        revision: Revision,
    ) -> Result<Option<KeyValue>, RequestError> {
        let range = mvcc::Range { revision, ..mvcc::Range::new(Span::One(key.into())) };
        Ok(self.page(range).await?.0.keys.pop())
    }

    /// Reads about 1 MiB of a range at most. Also returns the store's current revision. To read a
    /// longer range consistently, request the later pages at the revision of the first.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the range's revision is compacted or in the future.
    pub async fn page(&self, range: mvcc::Range) -> Result<(Page, Revision), RequestError> {
        match self.evaluate(Read::Range(range)).await? {
            Done { revision, output: Output::Range(page) } => Ok((page, revision)),
            _ => Err(RequestError::mismatch()),
        }
    }

    /// Drops the history before `revision`. Reads and watches from `revision` on still work.
    ///
    /// # Errors
    /// [`RequestError::Store`] if the revision is already compacted or in the future.
    pub async fn compact(&self, revision: Revision) -> Result<(), RequestError> {
        self.execute(Write::Compact { revision }).await.map(drop)
    }

    async fn request(&self, request: Request) -> Result<Done, RequestError> {
        let deadline = self.limit.ends_at();
        let clerk = self.with_deadline(deadline.into_std());
        let retry_until = deadline.min(Instant::now() + UPGRADE_WAIT);
        loop {
            let (result, answer) = oneshot::channel();
            let work = Work::Mvcc { request: request.clone(), result };
            clerk.ask(work).await.map_err(RequestError::NotDone)?;
            match answer.await.unwrap_or(Err(RequestError::Unknown(Reason::Closed))) {
                Err(RequestError::Store(mvcc::Error::NotUpgraded))
                    if Instant::now() + 4 * UPGRADE_POLL_INTERVAL < retry_until =>
                {
                    sleep(UPGRADE_POLL_INTERVAL).await;
                }
                reply => return reply,
            }
        }
    }
}

impl RequestError {
    /// The error for a reply that does not match the kind of request.
    pub(crate) fn mismatch() -> Self {
        Self::Unknown(Reason::BadRequest(MISFIT.into()))
    }
}
