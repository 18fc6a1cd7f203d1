//! The facts about the mount's session that decide whether a lock still holds.

use fuser::Errno;
use synod_fs_client::Session;
use synod_fs_client::inode::SessionId;

use crate::errno::Result;

/// The state of a [`Session`], which can change between any two calls.
pub(crate) trait SessionState {
    fn id(&self) -> SessionId;

    fn certain_id(&self) -> Option<SessionId>;

    fn is_lost(&self, held: SessionId) -> bool;

    /// Fails with `EIO` if the locks of the session `held` are known to be lost.
    fn unless_lost(&self, held: Option<SessionId>) -> Result<Option<SessionId>> {
        if held.is_some_and(|held| self.is_lost(held)) { Err(Errno::EIO) } else { Ok(held) }
    }
}

impl SessionState for Session {
    fn id(&self) -> SessionId {
        Self::id(self)
    }

    fn certain_id(&self) -> Option<SessionId> {
        Self::certain_id(self)
    }

    fn is_lost(&self, held: SessionId) -> bool {
        self.has_lost(held.0)
    }
}

/// A session that has this id for certain, and has lost all others.
#[cfg(test)]
impl SessionState for SessionId {
    fn id(&self) -> SessionId {
        *self
    }

    fn certain_id(&self) -> Option<SessionId> {
        Some(*self)
    }

    fn is_lost(&self, held: SessionId) -> bool {
        held != *self
    }
}
