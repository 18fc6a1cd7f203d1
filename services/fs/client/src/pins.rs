//! Keeps the files that are being read, as a mount keeps its open files: a session lists them, and the
//! master frees none of them. The session exists only while there are such reads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use synod_io::sync::lock;
use tokio::time::sleep;

use crate::{Client, File, InodeId, Path, Session};

/// Time for which the session of a dead client delays the freeing of deleted files.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between the checks whether the session is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A reader requests this many bytes at once, even of the smallest chunks. Such a read needs no pin.
const MAX_UNPINNED_BYTES: u64 = 256 << 10;

/// Keeps the contents of a file until it is dropped.
pub(crate) type Pin = Arc<InodeId>;

/// The pins of one client.
#[derive(Default)]
pub(crate) struct Pins {
    files: Mutex<Vec<Weak<InodeId>>>,
    keeper: tokio::sync::Mutex<Keeper>,
}

#[derive(Default)]
struct Keeper {
    /// Whether a task watches the pins.
    is_running: bool,
    /// `None` also after a failure to begin. The trash still keeps a file for a while, so reads go on.
    session: Option<Session>,
}

impl Pins {
    fn list(&self) -> BTreeSet<InodeId> {
        let mut files = lock(&self.files);
        files.retain(|file| file.strong_count() > 0);
        files.iter().filter_map(|file| Some(*file.upgrade()?)).collect()
    }
}

impl File {
    /// Prepares the reading of `length_bytes`. If the file is replaced or deleted, its contents stay
    /// for as long as the result, a clone or a reader of it exists. A program that ends soon
    /// afterwards calls [`Client::end_pins`].
    pub async fn pinned(mut self, length_bytes: u64) -> Self {
        // Stale reads must work without a leader.
        if length_bytes.min(self.length()) <= MAX_UNPINNED_BYTES || self.client.reads_stale() {
            return self;
        }
        self.pin = Some(self.client.pin(self.id).await);

        // The rights to a file that has lost its name are checked by its last path.
        if self.path.is_some() {
            self.path = Some(Path::of_inode(self.id).into());
        }
        self
    }
}

impl Client {
    async fn pin(&self, file: InodeId) -> Pin {
        let pin = Pin::new(file);
        lock(&self.pins().files).push(Arc::downgrade(&pin));

        // The master keeps every deleted file until a running session has sent its next list.
        let mut keeper = self.pins().keeper.lock().await;
        if !keeper.is_running {
            keeper.session = self.begin_pin_session().await;
            keeper.is_running = true;
            tokio::spawn(self.clone().keep_pins());
        }
        pin
    }

    async fn begin_pin_session(&self) -> Option<Session> {
        let client = self.clone();
        Session::begin_with_files(self, TIMEOUT, move || client.pins().list()).await.ok()
    }

    async fn keep_pins(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut keeper = self.pins().keeper.lock().await;
            if self.pins().list().is_empty() {
                let ended = std::mem::take(&mut *keeper);
                drop(keeper);
                return end(ended.session).await;
            }
            if keeper.session.is_none() {
                keeper.session = self.begin_pin_session().await;
            }
        }
    }

    /// Ends the session of [pinned](File::pinned) files now. Otherwise a program that exits delays the
    /// freeing of all deleted files until the session's timeout.
    pub async fn end_pins(&self) {
        let session = self.pins().keeper.lock().await.session.take();
        end(session).await;
    }
}

async fn end(session: Option<Session>) {
    if let Some(session) = session {
        // After a failure, the session ends with its timeout.
        session.end().await.ok();
    }
}
