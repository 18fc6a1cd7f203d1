//! Deletes many keys, in pieces that one write can take.

use std::fmt;

use bytes::Bytes;
use synod_api::message::{Action, Done, Revision, Span, Txn, TxnDone};

use crate::error::{ReadError, WriteError};
use crate::kv::KvClient;

/// Keys per batch. Small enough that one write does not delay others for long.
const PIECE: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Deleted {
    pub count: u64,
    /// The revision of the last deletion; `None` if there were no keys.
    pub revision: Option<Revision>,
}

/// Not all keys are deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotAllDeleted {
    /// The deletions that succeeded.
    pub deleted: Deleted,
    /// The error of the next batch.
    pub why: WriteError,
}

impl KvClient {
    /// Deletes all keys with `prefix` in ascending order, and calls `on_progress` with the running count
    /// after each batch. A batch deletes up to a thousand small keys at one revision, so other
    /// clients may see a partial deletion.
    /// Fails with [`NotAllDeleted`] if reading or deleting a batch fails.
    pub async fn delete_prefix(
        &self,
        prefix: impl Into<Bytes>,
        mut on_progress: impl FnMut(u64),
    ) -> Result<Deleted, NotAllDeleted> {
        let (mut start, end) = match Span::prefix(prefix.into()) {
            Span::Range { start, end } => (start, end),
            Span::One(key) => (key, None),
        };
        let mut deleted = Deleted::default();
        loop {
            let failed = |why| NotAllDeleted { deleted, why };
            let range = self.range(start.clone(), end.clone(), PIECE).await;
            let range = range.map_err(|ReadError(why)| failed(WriteError::NotDone(why)))?;
            let Some((last, _)) = range.entries.last() else { return Ok(deleted) };
            let before = Span::Range { start, end: Some(last.clone()) };
            let keys = [before, Span::One(last.clone())];
            let success = keys.map(|keys| Action::Delete { keys, prev: false }).into();
            let done = self.txn(Txn { success, ..Txn::default() }).await;
            let done = done.map_err(failed)?;
            let count = count(&done);
            if count > 0 {
                deleted = Deleted { count: deleted.count + count, revision: Some(done.revision) };
                on_progress(deleted.count);
            }
            if !range.more {
                return Ok(deleted);
            }
            start = last.clone();
        }
    }
}

fn count(done: &TxnDone) -> u64 {
    let counts = done.results.iter().map(|done| match done {
        Done::Delete { deleted, .. } => *deleted,
        Done::Put { .. } | Done::Get { .. } => 0,
    });
    counts.sum()
}

impl fmt::Display for NotAllDeleted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.deleted.count {
            0 => self.why.fmt(f),
            count => write!(f, "{count} keys are deleted; then: {}", self.why),
        }
    }
}

impl std::error::Error for NotAllDeleted {}
