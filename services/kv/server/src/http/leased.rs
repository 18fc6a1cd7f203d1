//! Reads and edits a key together with its lease.

use axum::http::StatusCode;
use bytes::Bytes;
use synod_client::{Reads, Reason, RequestError, WriteError};
use synod_kv_core::message::{Action, Entry, Revision, Span};
use synod_kv_core::mvcc::{Compare, LeaseId, Op, Output, Put, Target, Txn, Write};

use super::request::Conditions;
use super::response::Refusal;
use super::{Gateway, conditional};

impl Gateway {
    /// Reads a key and its lease.
    pub(super) async fn read(&self, key: Bytes, reads: Reads) -> Result<(Entry, LeaseId), Refusal> {
        let kv = self.kv().await?.with_reads(reads);
        let found = kv.get_at(key, 0).await?.map(|found| (found.entry(), found.lease()));
        found.ok_or_else(Refusal::no_such_key)
    }

    /// Sets a key if it meets the conditions. Returns the new revision.
    pub(super) async fn put(
        &self,
        key: Bytes,
        value: Bytes,
        conditions: &Conditions,
    ) -> Result<Revision, Refusal> {
        let kv = self.kv().await?;
        if conditions.if_match.is_none() {
            let put = Action::Put { key: key.clone(), value, prev: false };
            return match kv.txn(conditional(&key, put, conditions)).await {
                Ok(done) if done.succeeded => Ok(done.revision),
                Ok(_) => Err(Refusal::differs()),
                Err(WriteError::NotDone(reason)) => Err(refused_put(reason)),
                Err(error) => Err(error.into()),
            };
        }

        // `If-Match` edits an existing key. Without its lease, a lock would outlive its holder.
        let compares = conditions.revisions().map(|(relation, revision)| Compare {
            keys: Span::One(key.clone()),
            relation,
            target: Target::Modified(revision.cast_signed()),
        });
        let compares = compares.collect();
        let success = vec![Op::Put(Put { lease: None, ..Put::new(key, value) })];
        let done = kv.execute(Write::Txn(Txn { compares, success, failure: vec![] })).await;
        let done = done.map_err(|error| match error {
            RequestError::NotDone(reason) => refused_put(reason),
            error => error.into(),
        })?;
        match done.output {
            Output::Txn { succeeded: true, .. } => Ok(done.revision),
            _ => Err(Refusal::differs()),
        }
    }
}

fn refused_put(reason: Reason) -> Refusal {
    match reason {
        // The native protocol has no code for the quota. It is the only reason for which a leader
        // refuses a well-formed and permitted put of one key in this way.
        Reason::BadRequest(why) => Refusal::unchanged(StatusCode::INSUFFICIENT_STORAGE, why),
        reason => WriteError::NotDone(reason).into(),
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NotDone(reason) => WriteError::NotDone(reason).into(),
            RequestError::Unknown(reason) => WriteError::Unknown(reason).into(),
            other => Self::new(StatusCode::SERVICE_UNAVAILABLE, other),
        }
    }
}
