//! Applies [`Write`]s to the keys.
//!
//! Next: `nested` (transactions), `leases` and `import`.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_lifecycle::FeatureLevel;

use crate::key::Key;
use crate::keys::Keys;
use crate::leases::Moment;
use crate::limits::{
    ETCD_HISTORY_BYTES, HISTORY_LIMIT_RANGE, MAX_FLAT_TXN_ACTIONS, MAX_METADATA_BYTES,
    MAX_SETTINGS_ENTRIES, MAX_TXN_ACTIONS,
};
use crate::message::{Revision, Span};
use crate::mvcc::{
    Alarm, Configure, Delete, Done, Error, KeyValue, NO_LEASE, Op, Output, Put, Reply, Write,
};

impl Keys {
    /// Applies `write`. A change of keys fails if its answer would exceed `max_answer_bytes`.
    pub(crate) fn apply(
        &mut self,
        write: Write,
        now: Moment,
        max_answer_bytes: usize,
        level: FeatureLevel,
    ) -> Reply {
        self.check_alarms(&write)?;
        if self.is_following() && !matches!(write, Write::Import(_) | Write::Configure(_)) {
            return Err(Error::Following);
        }
        // Clippy reports a new variant that the last arm would swallow.
        #[deny(clippy::wildcard_enum_match_arm)]
        let output = match write {
            Write::Put(put) => self.change(max_answer_bytes, |keys| {
                put.check()?;
                keys.leases.check(put.lease.unwrap_or(NO_LEASE))?;
                keys.put(put)
            }),
            Write::Delete(delete) => self.change(max_answer_bytes, |keys| {
                delete.keys.check()?;
                Ok(keys.delete_range(&delete))
            }),
            Write::Txn(txn) => {
                // An entry from a lower feature level must replay with the result that it had then.
                let is_raised = level >= FeatureLevel::MIGRATION;
                let max_flat_ops = if is_raised { MAX_FLAT_TXN_ACTIONS } else { MAX_TXN_ACTIONS };
                self.change(max_answer_bytes, |keys| keys.write_txn(&txn, max_flat_ops))
            }
            Write::Grant { lease, ttl_s } => self.leases.grant(lease, ttl_s, now),
            Write::KeepAlive { lease } => self.leases.renew(lease, now, level),
            Write::Revoke { lease } => self.revoke(lease),
            Write::Compact { revision } => self.compact(revision),
            Write::Configure(configure) => self.configure(configure),
            Write::Import(step) => self.import(step, now),
            Write::Defragment => {
                self.history.compact(self.requested_compaction.unwrap_or(0));
                Ok(Output::Empty)
            }
        }?;
        Ok(Done { revision: self.revision, output })
    }

    /// Runs `change` at the next revision. Completes that revision if a key changed, and takes it
    /// back on an error.
    fn change(
        &mut self,
        max_answer_bytes: usize,
        change: impl FnOnce(&mut Self) -> Result<Output, Error>,
    ) -> Result<Output, Error> {
        let revision = self.revision + 1;
        let result = change(self).and_then(|output| {
            let fits = max_answer_bytes == usize::MAX || output.size_bytes() <= max_answer_bytes;
            if fits { Ok(output) } else { Err(Error::AnswerTooLarge) }
        });
        if result.is_err() {
            self.take_back(revision);
        } else if self.working_revision() == revision {
            self.complete(revision);
        }
        result
    }

    /// The incomplete revision if it has changed a key, and otherwise the current one.
    pub(crate) fn working_revision(&self) -> Revision {
        self.history.open_revision().map_or(self.revision, |open| open.max(self.revision))
    }

    /// Checks that the key exists if `put` keeps its value or lease.
    pub(crate) fn check_kept(&self, put: &Put) -> Result<(), Error> {
        let keeps = put.value.is_none() || put.lease.is_none();
        let is_missing = keeps && self.records.get(&(&put.key).into()).is_none();
        if is_missing { Err(Error::KeyNotFound) } else { Ok(()) }
    }

    /// Sets a key at the next revision. The lease of `put` must exist.
    pub(crate) fn put(&mut self, put: Put) -> Result<Output, Error> {
        let Put { key, value, lease, prev } = put;
        let (value, lease) = match (value, lease) {
            (Some(value), Some(lease)) => (value, lease),
            (value, lease) => {
                let old = self.records.get(&(&key).into()).ok_or(Error::KeyNotFound)?;
                (value.unwrap_or_else(|| old.entry.value.clone()), lease.unwrap_or(old.lease))
            }
        };
        let old = prev.then(|| self.records.get(&(&key).into()).map(KeyValue::of)).flatten();
        self.set(self.revision + 1, key, value, lease);
        Ok(Output::Put { prev: old })
    }

    pub(crate) fn delete_range(&mut self, Delete { keys, prev }: &Delete) -> Output {
        let mut removed = Vec::new();
        let first = self.within(keys).next().map(|record| Key::from(&record.key));
        if let Some(first) = first {
            let end: Option<&[u8]> = match keys {
                Span::One(key) => Some(key),
                Span::Range { end, .. } => end.as_deref(),
            };
            self.records.remove_run(
                &first,
                &|key, _| end.is_none_or(|end| **key < *end),
                &mut removed,
            );
        }

        let deleted = removed.len() as u64;
        let prev = if *prev { removed.iter().map(KeyValue::of).collect() } else { Vec::new() };
        self.leases.attached.detach_range(&removed);
        self.record_deletions(removed);
        Output::Delete { deleted, prev }
    }

    /// A revision that only the history's limit has dropped can still be compacted, so that the
    /// limit does not make a client's compactor fail.
    fn compact(&mut self, revision: Revision) -> Result<Output, Error> {
        if Some(revision) <= self.requested_compaction {
            return Err(Error::Compacted { oldest: self.compact_revision().unwrap_or(revision) });
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.requested_compaction = Some(revision);
        self.history.compact(revision.saturating_sub(1));
        Ok(Output::Empty)
    }

    fn configure(&mut self, configure: Configure) -> Result<Output, Error> {
        let settings = Arc::make_mut(&mut self.settings);
        #[deny(clippy::wildcard_enum_match_arm)]
        match configure {
            Configure::EnableEtcd => {
                settings.is_etcd_enabled = true;
                settings.max_history_bytes.get_or_insert(ETCD_HISTORY_BYTES);
                self.revision = self.revision.max(1);
            }
            Configure::MaxHistoryBytes(max_bytes) if HISTORY_LIMIT_RANGE.contains(&max_bytes) => {
                settings.max_history_bytes = Some(max_bytes);
                self.history.complete(self.max_history_bytes());
            }
            Configure::RaiseAlarm(member, alarm)
                if settings.alarms.len() < MAX_SETTINGS_ENTRIES =>
            {
                settings.alarms.insert((member, alarm));
            }
            Configure::ClearAlarm(member, alarm) => drop(settings.alarms.remove(&(member, alarm))),
            Configure::Metadata(name, None) => drop(settings.metadata.remove(&name)),
            Configure::Metadata(name, Some(value))
                if name.len() + value.len() <= MAX_METADATA_BYTES
                    && (settings.metadata.len() < MAX_SETTINGS_ENTRIES
                        || settings.metadata.contains_key(&name)) =>
            {
                settings.metadata.insert(name, value);
            }
            Configure::MaxHistoryBytes(_) | Configure::RaiseAlarm(..) | Configure::Metadata(..) => {
                return Err(Error::BadSetting);
            }
        }
        Ok(Output::Empty)
    }

    fn check_alarms(&self, write: &Write) -> Result<(), Error> {
        let alarms = &self.settings.alarms;
        if alarms.is_empty() {
            return Ok(());
        }
        #[deny(clippy::wildcard_enum_match_arm)]
        let grows = match write {
            Write::KeepAlive { .. } | Write::Configure(_) | Write::Defragment => return Ok(()),
            Write::Put(_) | Write::Grant { .. } | Write::Import(_) => true,
            Write::Txn(txn) => txn.any(&mut |op| matches!(op, Op::Put(_))),
            Write::Delete(_) | Write::Revoke { .. } | Write::Compact { .. } => false,
        };
        match alarms.iter().any(|(_, alarm)| *alarm == Alarm::Corrupt) {
            true => Err(Error::Corrupt),
            false if grows => Err(Error::NoSpace),
            false => Ok(()),
        }
    }
}
