//! Keeps the objects that are being read, as a mount keeps its open files: a session lists them, and the
//! master frees none of them. The session exists only while there are such reads.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use synod_fs_client::{Client, InodeId, Session};
use synod_io::sync::lock;
use tokio::time::sleep;

/// Time for which the session of a dead node delays the freeing of deleted files.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between the checks whether the session is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the contents of a file until it is dropped.
pub(crate) type Pin = Arc<InodeId>;

/// The pins of one thread.
#[derive(Default)]
pub(crate) struct Pins {
    files: Mutex<Vec<Weak<InodeId>>>,
    has_session: tokio::sync::Mutex<bool>,
}

impl Pins {
    pub(crate) async fn pin(self: &Arc<Self>, client: &Client, file: InodeId) -> Pin {
        let pin = Pin::new(file);
        lock(&self.files).push(Arc::downgrade(&pin));

        // The master keeps every deleted file until a running session has sent its next list.
        let mut has_session = self.has_session.lock().await;
        if !*has_session {
            let pins = self.clone();
            let list = move || pins.list().into_iter().collect();
            // After a failure, the trash still keeps the file for a while, so the read goes on.
            let session = Session::begin_with_files(client, TIMEOUT, list).await.ok();
            tokio::spawn(self.clone().end_when_unused(session));
            *has_session = true;
        }
        pin
    }

    fn list(&self) -> Vec<InodeId> {
        let mut files = lock(&self.files);
        files.retain(|file| file.strong_count() > 0);
        files.iter().filter_map(|file| Some(*file.upgrade()?)).collect()
    }

    async fn end_when_unused(self: Arc<Self>, session: Option<Session>) {
        let mut is_used = true;
        while is_used {
            sleep(CHECK_INTERVAL).await;
            let mut has_session = self.has_session.lock().await;
            is_used = !self.list().is_empty() && session.is_some();
            *has_session = is_used;
        }
        if let Some(session) = session {
            // After a failure, the session ends with its timeout.
            session.end().await.ok();
        }
    }
}
