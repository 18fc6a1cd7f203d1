//! The client's requests of the [`mvcc`] model: old revisions, compaction and nested transactions.

use bytes::Bytes;
use synod_api::message::{Expect, Relation, Revision, Span};
use synod_api::mvcc::{self, Compare, Done, KeyValue, Op, Output, Page, Put, Read, Target, Write};
use tokio::sync::oneshot;

use super::{KvClient, MISFIT, Reads, Swap};
use crate::call::{Request, Work};
use crate::error::{Reason, RequestError};

impl KvClient {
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

    /// Answers a read with this client's [consistency](Self::with_reads).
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

    /// Like [`cas`](Self::cas), but the key keeps its lease. A key that was absent has none.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn cas_keeping_lease(
        &self,
        key: Bytes,
        expect: Expect,
        value: Bytes,
    ) -> Result<Swap, RequestError> {
        let keys = Span::One(key.clone());
        let compare = |relation, target| Compare { keys: keys.clone(), relation, target };
        let lease = matches!(expect, Expect::Absent).then_some(mvcc::NO_LEASE);
        let compares = match expect {
            Expect::Absent => vec![compare(Relation::Equal, Target::Version(0))],
            Expect::Value(value) => vec![compare(Relation::Equal, Target::Value(value))],
            // An absent key compares as revision 0, and must not match.
            Expect::Revision(revision) => vec![
                compare(Relation::Greater, Target::Version(0)),
                compare(Relation::Equal, Target::Modified(revision.cast_signed())),
            ],
        };
        let success = vec![Op::Put(Put { lease, ..Put::new(key, value) })];
        let failure = vec![Op::Range(mvcc::Range { keys_only: true, ..mvcc::Range::new(keys) })];

        let done = self.execute(Write::Txn(mvcc::Txn { compares, success, failure })).await?;
        let Output::Txn { results, .. } = done.output else { return Err(RequestError::mismatch()) };
        match results.first().map(|result| &result.output) {
            Some(Output::Put { .. }) => Ok(Swap::Stored { revision: done.revision }),
            Some(Output::Range(page)) => {
                Ok(Swap::Differs { revision: page.keys.first().map(KeyValue::mod_revision) })
            }
            _ => Err(RequestError::mismatch()),
        }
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
        let (result, answer) = oneshot::channel();
        self.ask(Work::Mvcc { request, result }).await.map_err(RequestError::NotDone)?;
        answer.await.unwrap_or(Err(RequestError::Unknown(Reason::Closed)))
    }
}

impl RequestError {
    /// The error for a reply that does not match the kind of request.
    pub(crate) fn mismatch() -> Self {
        Self::Unknown(Reason::BadRequest(MISFIT.into()))
    }
}
