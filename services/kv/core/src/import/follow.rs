//! Keeps an unfinished import up to date with its source, and finishes it once both are equal.
//!
//! The progress is an entry of the settings' metadata, so snapshots keep their format.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Staged;
use crate::history::History;
use crate::keys::Keys;
use crate::leases::Moment;
use crate::limits::MAX_COUNTER;
use crate::message::Revision;
use crate::mvcc::{Change, Checksum, Error, Following, KeyValue, LeaseId, Output, SWITCH_GAP};

impl Keys {
    #[inline]
    pub(crate) fn is_following(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| self.followed(staged.id).is_ok())
    }

    fn followed(&self, import: u64) -> Result<(Following, &Staged), Error> {
        let following = self.settings.following().filter(|following| following.import == import);
        let staged = self.staged.as_deref().filter(|staged| staged.id == import);
        following.zip(staged).ok_or(Error::NoImport)
    }

    fn note(&mut self, import: u64, source: u64, revision: Revision) {
        let mut bytes = Vec::new();
        synod_codec::encode(&Following { import, source, revision }, &mut bytes);
        Arc::make_mut(&mut self.settings).metadata.insert(Following::NAME.into(), bytes.into());
    }

    pub(super) fn follow(&mut self, import: u64, source: u64) -> Result<Output, Error> {
        self.staged.as_ref().filter(|staged| staged.id == import).ok_or(Error::NoImport)?;
        if !self.is_following() {
            self.note(import, source, 0);
        }
        Ok(Output::Empty)
    }

    pub(super) fn advance(
        &mut self,
        import: u64,
        (after, through): (Revision, Revision),
        leases: &[(LeaseId, u64)],
        changes: &[Change],
        now: Moment,
    ) -> Result<Output, Error> {
        let (following, staged) = self.followed(import)?;
        // A large revision takes several steps, so changes may belong to the one after `through`.
        let is_possible = after <= following.revision
            && through < MAX_COUNTER - SWITCH_GAP
            && changes.iter().all(|change| change.revision() <= through + 1);
        if !is_possible {
            return Err(Error::BadImport);
        }

        // The copy takes constant time, and keeps the state unchanged after an error.
        let mut keys = staged.keys.clone();
        keys.revision = keys.revision.max(through);
        keys.load(leases, &[], now)?;
        let mut vacated = Vec::new();
        for change in changes.iter().filter(|change| change.revision() > following.revision) {
            keys.revision = keys.revision.max(change.revision());
            let key = match change {
                Change::Put(key) => key.key(),
                Change::Delete(key, _) => key,
            };
            vacated.extend(keys.records.get(&key.into()).map(|record| record.lease));
            match change {
                Change::Put(key) => keys.load(&[], core::slice::from_ref(key), now)?,
                Change::Delete(key, revision) => drop(keys.remove(*revision, key)),
            }
        }

        // The source does not report the end of a lease. One that has lost its last key is dropped
        // here, and loaded again if it is still in use.
        vacated.retain(|lease| keys.leases.keys(*lease).next().is_none());
        for lease in vacated {
            keys.leases.table.remove(&lease);
        }
        keys.history = History::default();
        self.staged = Some(Arc::new(Staged { id: import, keys }));
        self.note(following.import, following.source, following.revision.max(through));
        Ok(Output::Empty)
    }

    pub(super) fn switch(
        &mut self,
        import: u64,
        revision: Revision,
        expected: Option<Checksum>,
        now: Moment,
    ) -> Result<Output, Error> {
        if self.finished_import == Some(import) {
            return Ok(Output::Imported);
        }
        let (following, staged) = self.followed(import)?;
        if following.revision != revision {
            return Err(Error::FutureRevision);
        }
        let mut found = Checksum::default();
        staged.keys.records.iter().for_each(|(_, record)| found.add(&KeyValue::of(record)));
        if revision == 0 || expected.is_some_and(|expected| expected != found) {
            return Err(Error::BadImport);
        }

        let output = self.finish_import(import, found.keys(), now)?;
        self.revision += SWITCH_GAP;
        self.history = History::of_chunks(self.revision, Vec::new());
        Arc::make_mut(&mut self.settings).metadata.remove(Following::NAME);
        Ok(output)
    }
}
