//! Applies the entries of etcd's log as etcd does.
//!
//! etcd logs a request first and checks it afterwards. The log therefore has requests that were
//! denied or failed, and these must change nothing here either.

use bytes::Bytes;
use synod_error::ErrorMessage;
use synod_kv_core::limits::MAX_FLAT_TXN_ACTIONS;
use synod_kv_core::mvcc::{Error, LeaseId, Output, Read, Write};
use synod_rights::Kind;

use super::database::Database;
use super::records::{Action, Entry, Request, Sender, decode};
use crate::kv::convert;
use crate::messages::{
    self, AlarmAction, AlarmType, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};

impl Database {
    /// Applies an entry. Fails if etcd may have applied it and the store cannot.
    pub(super) fn replay(&mut self, entry: &Entry) -> Result<(), ErrorMessage> {
        if entry.changes_members() {
            return Ok(());
        }
        // A request of the v2 API has other fields, and does not touch the keys of the v3 API.
        let Ok(Request { sender, action: Some(action) }) = decode(&entry.data, "a request") else {
            return Ok(());
        };
        let sender = sender.unwrap_or_default();
        if self.is_blocked(&action) || !self.is_permitted(&sender, &action) {
            return Ok(());
        }

        let write = match action {
            Action::Put(put) => convert::put(&put).map(Write::Put),
            Action::Delete(delete) => convert::delete(&delete).map(Write::Delete),
            Action::Txn(mut txn) => {
                self.replace_reads(&mut txn);
                convert::txn(&txn, MAX_FLAT_TXN_ACTIONS).map(Write::Txn)
            }
            Action::Grant(grant) => {
                Ok(Write::Grant { lease: grant.id, ttl_s: grant.ttl.max(0) as u64 })
            }
            Action::Revoke(revoke) => Ok(Write::Revoke { lease: revoke.id }),
            other => {
                self.administer(other);
                return Ok(());
            }
        };
        match self.write(&write.map_err(|status| ErrorMessage::new(status.message))?) {
            // These requests fail in etcd too.
            Ok(_)
            | Err(
                Error::KeyNotFound
                | Error::LeaseNotFound
                | Error::LeaseExists
                | Error::TtlTooLarge
                | Error::FutureRevision,
            ) => Ok(()),
            Err(error) => Err(ErrorMessage::new(error)),
        }
    }

    fn administer(&mut self, action: Action) {
        match action {
            Action::Compact(compact) if compact.revision <= self.store.revision() as i64 => {
                self.compacted = self.compacted.max(compact.revision);
            }
            Action::Alarm(request) => {
                let alarm = (request.member_id, request.alarm);
                match AlarmAction::of(request.action) {
                    Some(AlarmAction::Activate) if request.alarm != AlarmType::None as i32 => {
                        self.alarms.insert(alarm);
                    }
                    Some(AlarmAction::Deactivate) => drop(self.alarms.remove(&alarm)),
                    _ => {}
                }
            }
            other => self.users.apply(other),
        }
    }

    /// Whether an alarm stops the request.
    fn is_blocked(&self, action: &Action) -> bool {
        let grows = match action {
            Action::Put(_) | Action::Grant(_) => true,
            // etcd's quota does not look into nested transactions.
            Action::Txn(txn) => operations(txn).any(|op| matches!(op, messages::Request::Put(_))),
            Action::Delete(_) | Action::Compact(_) | Action::Revoke(_) => false,
            _ => return false,
        };
        self.has_alarm(AlarmType::Corrupt) || grows && self.has_alarm(AlarmType::NoSpace)
    }

    fn is_permitted(&self, sender: &Sender, action: &Action) -> bool {
        match action {
            Action::Put(put) => {
                self.may_put(sender, put)
                    && self.may_use_lease(sender, put.lease)
                    && (!put.prev_kv || self.users.allows(sender, Kind::Read, &put.key, &[]))
            }
            Action::Delete(delete) => self.may_delete(sender, delete),
            Action::Txn(txn) => self.may_transact(sender, txn),
            Action::Revoke(revoke) => self.may_use_lease(sender, revoke.id),
            Action::Compact(_) | Action::Grant(_) | Action::Alarm(_) => true,
            _ => self.users.is_admin(sender),
        }
    }

    fn may_put(&self, sender: &Sender, put: &PutRequest) -> bool {
        self.users.allows(sender, Kind::Write, &put.key, &[])
    }

    fn may_delete(&self, sender: &Sender, delete: &DeleteRangeRequest) -> bool {
        let allows = |kind| self.users.allows(sender, kind, &delete.key, &delete.range_end);
        allows(Kind::Write) && (!delete.prev_kv || allows(Kind::Read))
    }

    /// Only recent releases of etcd check the lease and `prev_kv` of a put within a transaction.
    /// The files do not name the release, and an acknowledged write must not be dropped.
    fn may_transact(&self, sender: &Sender, txn: &TxnRequest) -> bool {
        let may_read = |key, range_end| self.users.allows(sender, Kind::Read, key, range_end);
        txn.compare.iter().all(|compare| may_read(&compare.key, &compare.range_end))
            && operations(txn).all(|op| match op {
                messages::Request::Range(range) => may_read(&range.key, &range.range_end),
                messages::Request::Put(put) => self.may_put(sender, put),
                messages::Request::DeleteRange(delete) => self.may_delete(sender, delete),
                messages::Request::Txn(nested) => self.may_transact(sender, nested),
            })
    }

    fn may_use_lease(&self, sender: &Sender, lease: LeaseId) -> bool {
        if self.users.is_admin(sender) {
            return true;
        }
        match self.store.evaluate(&Read::Lease { lease, keys: true }).map(|done| done.output) {
            Ok(Output::Lease(info)) => {
                info.keys.iter().all(|key| self.users.allows(sender, Kind::Write, key, &[]))
            }
            _ => true,
        }
    }

    /// A read matters only if its revision fails the transaction. The store lacks etcd's history, so
    /// each read becomes a cheap one that fails exactly if the original does.
    fn replace_reads(&self, txn: &mut TxnRequest) {
        let readable = self.compacted..=self.store.revision() as i64;
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(messages::Request::Range(range)) => {
                    let fails = range.revision != 0 && !readable.contains(&range.revision);
                    let revision = if fails { i64::MAX } else { 0 };
                    let key = Bytes::from_static(&[0]);
                    *range = RangeRequest { key, revision, ..RangeRequest::default() };
                }
                Some(messages::Request::Txn(nested)) => self.replace_reads(nested),
                _ => {}
            }
        }
    }
}

/// The operations of both branches.
fn operations(txn: &TxnRequest) -> impl Iterator<Item = &messages::Request> {
    txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref())
}
