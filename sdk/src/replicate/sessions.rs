//! The sessions that make commands take effect once.
//!
//! The types and limits here are part of the stored format. Nodes with different limits would drop
//! different sessions, and then apply different commands.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_consensus::Index;

const MAX_SESSIONS: usize = 16_384;
/// Maximum total size of the responses in all sessions.
const MAX_KEPT_BYTES: usize = 64 << 20;

/// The result of an entry. A response is absent if it was too large.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Applied {
    Opened(Index),
    /// The command was applied at `index`. The response has no names.
    Done {
        index: Index,
        response: Option<Bytes>,
    },
    /// This copy of the command had no effect. The result of any earlier copy is no longer known.
    Forgotten,
    DoneNamed {
        index: Index,
        response: Option<Bytes>,
    },
}

/// The last entry that a session has applied.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) number: u64,
    pub(super) index: Index,
    pub(super) result: Applied,
}

impl Session {
    fn response(&self) -> Option<&Bytes> {
        match &self.result {
            Applied::Done { response, .. } | Applied::DoneNamed { response, .. } => {
                response.as_ref()
            }
            Applied::Opened(_) | Applied::Forgotten => None,
        }
    }

    fn size_bytes(&self) -> usize {
        self.response().map_or(0, Bytes::len)
    }
}

/// The part of a session that is dropped when the responses exceed their limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Eviction {
    /// The rule of earlier releases.
    Session,
    /// Two versions of a program have responses of different sizes, and must still apply the same commands.
    Response,
}

#[derive(Clone, Default)]
pub(super) struct Sessions {
    by_id: OrdMap<Index, Session>,
    /// Session ids by the index of their last entry.
    by_use: OrdMap<Index, Index>,
    kept_bytes: usize,
    /// The sessions that were last used up to this index have no response.
    evicted: Index,
}

impl Sessions {
    pub(super) fn of(stored: impl IntoIterator<Item = (Index, Session)>) -> Self {
        let mut sessions = Self::default();
        stored.into_iter().for_each(|(id, session)| sessions.put(id, session));
        sessions
    }

    pub(super) fn get(&self, id: Index) -> Option<&Session> {
        self.by_id.get(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Index, &Session)> {
        self.by_id.iter().map(|(id, session)| (*id, session))
    }

    /// The index of the last entry of any session.
    pub(super) fn last_index(&self) -> Option<Index> {
        self.by_use.get_max().map(|(index, _)| *index)
    }

    /// Adds or replaces a session, and evicts the least recently used ones beyond the limits. Returns their ids.
    pub(super) fn insert(&mut self, id: Index, session: Session, eviction: Eviction) -> Vec<Index> {
        self.put(id, session);

        let mut changed = Vec::new();
        while self.by_id.len() > MAX_SESSIONS
            || eviction == Eviction::Session && self.kept_bytes > MAX_KEPT_BYTES
        {
            let &(_, oldest) = self.by_use.get_min().expect("an empty table is within the limits");
            self.remove(oldest);
            changed.push(oldest);
        }
        while self.kept_bytes > MAX_KEPT_BYTES {
            let mut later = self.by_use.range(self.evicted.next()..);
            let (&index, &oldest) = later.next().expect("the later sessions have all responses");
            self.evicted = index;
            self.put(oldest, Session { result: Applied::Forgotten, ..self.by_id[&oldest] });
            changed.push(oldest);
        }
        changed
    }

    fn put(&mut self, id: Index, session: Session) {
        self.remove(id);
        self.kept_bytes += session.size_bytes();
        self.by_use.insert(session.index, id);
        self.by_id.insert(id, session);
    }

    fn remove(&mut self, id: Index) {
        if let Some(session) = self.by_id.remove(&id) {
            self.by_use.remove(&session.index);
            self.kept_bytes -= session.size_bytes();
        }
    }
}
