//! The state machine of rights in a node. After each change it publishes a clone for checking
//! requests.

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_rights::{Listing, Response, Rights};
use tokio::sync::watch;

/// [`Rights`] that are published after each change.
#[derive(Default)]
pub struct Published {
    rights: Rights,
    /// The published rights; `None` until [opened](Self::open).
    shown: watch::Sender<Option<Rights>>,
    /// Whether access to keys needs a user. Published also before the node has caught up.
    enforced: watch::Sender<bool>,
    /// Whether the rights were withdrawn because they differ from those of a majority.
    is_withdrawn: bool,
}

impl Published {
    /// Subscribes to the rights. The value is `None` until the node has caught up.
    pub fn shown(&self) -> watch::Receiver<Option<Rights>> {
        self.shown.subscribe()
    }

    /// Subscribes to whether access to keys needs a user.
    pub fn enforced(&self) -> watch::Receiver<bool> {
        self.enforced.subscribe()
    }

    /// The applied rights, whether or not they are published.
    pub(crate) fn rights(&self) -> Rights {
        self.rights.clone()
    }

    /// Starts publishing. Must not be called while the node replays its log, when the rights are
    /// outdated.
    pub(crate) fn open(&self) {
        if self.shown.borrow().is_none() {
            self.shown.send_replace(Some(self.rights.clone()));
        }
    }

    fn publish(&self) {
        let is_enforced = self.rights.enforced_since().is_some();
        self.enforced.send_if_modified(|old| std::mem::replace(old, is_enforced) != is_enforced);
        if self.shown.borrow().is_some() {
            self.shown.send_replace(Some(self.rights.clone()));
        }
    }
}

impl StateMachine for Published {
    type Response = Response;
    type Query = ();
    type Answer = Listing;
    type Frozen = Rights;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        // Published before the response, so that a confirmed revocation is already in effect.
        self.rights.apply(index, command).inspect(|()| self.publish())
    }

    fn read(&self, (): &()) -> Listing {
        self.rights.read(&())
    }

    fn memory_bytes(&self) -> usize {
        self.rights.memory_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        self.rights.growth_bytes(command)
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        Rights::uses_disk_reserve(command)
    }

    fn freeze(&self) -> Rights {
        self.rights.freeze()
    }

    fn chunks(frozen: &Rights) -> impl Iterator<Item = Bytes> {
        Rights::chunks(frozen)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let (shown, enforced) = (self.shown.clone(), self.enforced.clone());
        let rights = self.rights.restore(chunks)?;
        let restored = Self { rights, shown, enforced, is_withdrawn: self.is_withdrawn };
        restored.publish();
        Ok(restored)
    }

    fn digest_version(&self) -> Option<u64> {
        self.rights.digest_version()
    }

    /// Wrong rights must admit nobody at any port, and would miss later revocations.
    fn rejected(&mut self) {
        self.is_withdrawn |= self.shown.send_replace(None).is_some();
    }

    /// The entries that are not applied may revoke rights, or enable authentication.
    fn stopped(&mut self) {
        self.enforced.send_replace(true);
        self.shown.send_replace(None);
    }

    fn installed(&mut self) {
        if std::mem::take(&mut self.is_withdrawn) {
            self.open();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_rights_admit_neither_users_nor_anonymous_callers() {
        let mut published = Published::default();
        published.open();
        published.stopped();
        assert!(published.shown().borrow().is_none() && *published.enforced().borrow());
    }

    #[test]
    fn rejected_rights_are_withdrawn_until_they_are_replaced() {
        let mut published = Published::default();
        let shown = published.shown();
        published.open();
        published.rejected();

        let mut replaced = published.restore(std::iter::empty()).unwrap();
        assert!(shown.borrow().is_none());
        replaced.installed();
        assert!(shown.borrow().is_some());
    }
}
