//! The digest of the committed state at one index, by which replicas are compared.
//!
//! It covers the keys and the settings. Scripts are left out: each node evicts them by their use there.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::Server;
use crate::coding::Writer;
use crate::record::Record;

/// Number of keys in one step, for which no command runs.
const STEP_KEYS: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestId(u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DigestStep {
    /// The next bytes to hash. There may be none.
    Bytes(Bytes),
    /// All bytes were returned.
    Done,
    /// The digest cannot be completed, as after the installation of a snapshot.
    Abandoned,
}

#[derive(Debug)]
pub(crate) struct Digest {
    id: DigestId,
    /// Bytes that were not returned yet.
    ready: Vec<u8>,
    /// The databases that are still to be scanned.
    databases: VecDeque<u8>,
}

impl Server {
    /// Begins a digest, directly after entry `index` was applied, and ends an earlier one. Returns `None`
    /// if the state is from a snapshot that holds later entries, or if `SWAPDB` or a large `MOVE` is not
    /// committed yet.
    pub fn begin_digest(&mut self, index: u64) -> Option<DigestId> {
        if self.state.index > index && self.state.last.cluster == self.config().cluster {
            return None;
        }
        if !self.state.crossings.is_empty() {
            return None;
        }
        let id = DigestId(self.next_number());
        let state = &mut self.state;

        let mut ready = Vec::new();
        ready.number(state.last.id.leader).number(state.last.id.number);
        for (name, value) in &state.settings {
            Record::Setting { name, value }.write(&mut ready);
        }

        // On the leader, the journals hold exactly the changes that are not committed.
        state.databases_mut().for_each(|(_, keyspace)| keyspace.begin_digest());
        let databases = state.databases().map(|(database, _)| database).collect();
        state.digest = Some(Digest { id, ready, databases });
        Some(id)
    }

    /// Hashes a few keys.
    pub fn step_digest(&mut self, id: DigestId) -> DigestStep {
        let Some(mut digest) = self.state.digest.take_if(|digest| digest.id == id) else {
            return DigestStep::Abandoned;
        };
        let step = match digest.databases.front() {
            None if digest.ready.is_empty() => DigestStep::Done,
            None => DigestStep::Bytes(std::mem::take(&mut digest.ready).into()),
            Some(&database) => match self.state.database(database).step_digest(STEP_KEYS) {
                None => DigestStep::Abandoned,
                Some(None) => DigestStep::Bytes(Bytes::new()),
                Some(Some(sum)) => {
                    // A read creates its database on the leader alone, so an empty one must not count.
                    if sum != 0 {
                        digest.ready.number(database.into()).number(sum);
                    }
                    digest.databases.pop_front();
                    DigestStep::Bytes(Bytes::new())
                }
            },
        };
        self.state.digest = Some(digest);
        step
    }

    pub fn end_digest(&mut self, id: DigestId) {
        if self.state.digest.take_if(|digest| digest.id == id).is_some() {
            self.state.databases_mut().for_each(|(_, keyspace)| keyspace.end_digest());
        }
    }
}

#[cfg(test)]
mod tests;
