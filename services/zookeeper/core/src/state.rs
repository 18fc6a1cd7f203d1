//! The replicated state: the tree and the sessions.

use alloc::vec::Vec;

use imbl::OrdMap;

use crate::import::Upload;
use crate::writes::{Change, Transaction};
use crate::{ConnectionId, Handshake, Origin, Password, Tree};

/// Maximum number of sessions. Further handshakes get no answer.
const MAX_SESSIONS: usize = 1_000_000;
/// Memory of a session, with its timer on the leader.
const SESSION_BYTES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Session {
    /// The time without a renewal after which the session expires.
    pub timeout_ms: i32,
    /// `None` if the session cannot be resumed, and only waits for its expiry.
    pub(crate) password: Option<Password>,
    /// The only connection whose writes take effect.
    pub(crate) connection: ConnectionId,
    /// The number of that connection's batches that were applied.
    pub(crate) sequence: u64,
    /// The log index of the last renewal.
    pub(crate) renewed: u64,
}

impl Session {
    /// A session that has no connection yet.
    pub fn new(timeout_ms: i32, password: Password) -> Self {
        let connection = ConnectionId(0);
        Self { timeout_ms, password: Some(password), connection, sequence: 0, renewed: 0 }
    }
}

/// Everything that is equal on all nodes. A copy takes constant time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct State {
    /// The nodes.
    pub tree: Tree,
    pub sessions: OrdMap<i64, Session>,
    /// The number of the last transaction.
    pub zxid: i64,
    pub(crate) origin: Origin,
    pub(crate) upload: Upload,
    /// The cluster that has served the last handshake, or 0.
    pub(crate) cluster: u64,
    /// The epoch of the newest leader whose expiry has begun.
    pub(crate) epoch: u64,
}

impl Default for State {
    fn default() -> Self {
        Self {
            tree: Tree::default(),
            sessions: OrdMap::new(),
            // Tools read the upper half as ZooKeeper's epoch, which starts at 1.
            zxid: 1 << 32,
            origin: Origin::default(),
            upload: Upload::default(),
            cluster: 0,
            epoch: 0,
        }
    }
}

pub(crate) enum Admission {
    /// The session's id, and the connection that had it before.
    Granted(i64, Option<ConnectionId>),
    Expired,
    /// The client must try another cluster, or again later.
    Refused,
}

/// The first zxid of the epoch after that of `zxid`.
pub(crate) fn next_epoch(zxid: i64) -> i64 {
    (zxid | 0xffff_ffff).saturating_add(1)
}

impl State {
    /// The source of the first data.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// An estimate of the state's memory.
    pub fn memory_bytes(&self) -> usize {
        self.tree.memory_bytes() + self.sessions.len() * SESSION_BYTES + self.upload.bytes
    }

    /// Takes the next zxid.
    pub(crate) fn begin<'a>(
        &'a mut self,
        time_ms: i64,
        changes: &'a mut Vec<Change>,
    ) -> Transaction<'a> {
        assert!(changes.is_empty(), "the watches of the previous transaction have fired");
        self.zxid += 1;
        Transaction { tree: &mut self.tree, zxid: self.zxid, time_ms, changes }
    }

    pub(crate) fn connect(
        &mut self,
        connection: ConnectionId,
        cluster: u64,
        handshake: &Handshake,
        index: u64,
    ) -> Admission {
        self.notice_cluster(cluster);

        // This command follows every committed write. A client that has seen more belongs to another
        // ensemble, or to one whose data is still to be imported.
        if handshake.last_zxid > self.zxid {
            return Admission::Refused;
        }

        let session = Session::new(handshake.timeout_ms, handshake.password);
        let session = Session { connection, renewed: index, ..session };
        if handshake.session == 0 {
            if self.sessions.len() >= MAX_SESSIONS {
                return Admission::Refused;
            }
            // No zxid is used twice, so neither is an id. Only an imported session can be in the way.
            self.zxid += 1;
            while self.sessions.contains_key(&self.zxid) {
                self.zxid += 1;
            }
            self.sessions.insert(self.zxid, session);
            return Admission::Granted(self.zxid, None);
        }

        // The answer does not reveal whether the session exists.
        match self.sessions.get_mut(&handshake.session) {
            Some(stored) if stored.password == session.password => {
                let previous = core::mem::replace(stored, session).connection;
                Admission::Granted(handshake.session, Some(previous))
            }
            _ => Admission::Expired,
        }
    }

    /// A cluster gets a new id when it is restored or recovered, and may have lost writes then.
    fn notice_cluster(&mut self, cluster: u64) {
        let previous = core::mem::replace(&mut self.cluster, cluster);
        if previous == cluster || previous == 0 {
            return;
        }

        // Clients may have seen the lost writes. Their zxids must be accepted, but their sessions
        // must not go back in time. The sessions stay until they expire, because a client that has
        // no connection yet may still rely on its ephemeral nodes.
        self.zxid = next_epoch(next_epoch(self.zxid));
        let sessions = self.sessions.iter();
        self.sessions =
            sessions.map(|(id, session)| (*id, Session { password: None, ..*session })).collect();
    }

    /// Removes a session and its ephemeral nodes, in one transaction.
    pub(crate) fn end_session(&mut self, session: i64, changes: &mut Vec<Change>) {
        self.sessions.remove(&session);
        let paths = Vec::from_iter(self.tree.ephemerals_of(session).cloned());
        let mut transaction = self.begin(0, changes);
        for path in paths {
            // Only a damaged import can give an ephemeral node children. It stays then.
            transaction.remove(&path).ok();
        }
    }
}
