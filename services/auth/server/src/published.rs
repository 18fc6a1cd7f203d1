//! The rights as a node runs them: after each change, a copy for all who check requests.

use bytes::Bytes;
use synod_auth::{Listing, Response, Rights};
use synod_consensus::{Index, RestoreError, StateMachine};
use tokio::sync::watch;

/// [`Rights`], which show themselves.
#[derive(Default)]
pub struct Published {
    rights: Rights,
    /// Nothing until it is [opened](Self::open).
    shown: watch::Sender<Option<Rights>>,
}

impl Published {
    /// What shows the rights, once they are opened.
    #[must_use]
    pub fn shown(&self) -> watch::Receiver<Option<Rights>> {
        self.shown.subscribe()
    }

    /// Shows them from now on. While a node replays its log they are those of long ago.
    pub(crate) fn open(&self) {
        if self.shown.borrow().is_none() {
            self.shown.send_replace(Some(self.rights.clone()));
        }
    }

    fn publish(&self) {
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
        // Before the answer: who hears that a right is gone must not find it still there.
        self.rights.apply(index, command).inspect(|()| self.publish())
    }

    fn read(&self, (): &()) -> Listing {
        self.rights.read(&())
    }

    fn freeze(&self) -> Rights {
        self.rights.freeze()
    }

    fn chunks(frozen: &Rights) -> impl Iterator<Item = Bytes> {
        Rights::chunks(frozen)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let restored = Self { rights: self.rights.restore(chunks)?, shown: self.shown.clone() };
        restored.publish();
        Ok(restored)
    }
}
