//! Stores a guest's progress before the replica's engine sees it.
//!
//! When the guest has synced, its progress is held back until the log is on the disk. No output
//! that follows a sync is released earlier. Syncs and cuts run on other threads, so that a slow
//! disk delays no heartbeat.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use synod_io::task::spawn_blocking;
use synod_vm_core::{Entry, LogStop, Progress};
use tokio::sync::oneshot;

use super::Context;
use super::storage::Storage;
use crate::log::{Header, Log, Role};
use crate::{Error, Result};

pub(super) struct Recorder {
    context: Arc<Context>,
    storage: Storage,
    /// The new file of a cut, while its snapshot is taken and written.
    draft: Option<oneshot::Receiver<Result<Log>>>,
    /// The running sync, or the last step of a cut. Nothing is appended meanwhile.
    job: Option<oneshot::Receiver<Finished>>,
    /// Progress that is appended, and waits for a job.
    held: Option<Progress>,
    must_sync: bool,
    role: Option<Role>,
    is_role_stored: bool,
    /// Whether the guest waits for free space. Its progress stays in the channel meanwhile.
    pub(super) waits_for_room: bool,
    /// Sentences for the user, to follow the replica's name.
    pub(super) warnings: Vec<String>,
}

enum Finished {
    Sync(io::Result<()>),
    Cut(Result<Log>),
}

impl Recorder {
    pub(super) fn new(context: Arc<Context>, log: Log) -> Self {
        Self {
            storage: Storage::new(&context.log, log),
            context,
            draft: None,
            job: None,
            held: None,
            must_sync: false,
            role: None,
            is_role_stored: true,
            waits_for_room: false,
            warnings: Vec::new(),
        }
    }

    pub(super) fn stop_reason(&self) -> Option<LogStop> {
        self.storage.log.stop_reason()
    }

    pub(super) fn read(&self, first: u64) -> Result<Vec<Entry>> {
        self.storage.log.read(first)
    }

    /// Records the replica's role before any further entry. Returns the previous role.
    pub(super) fn set_role(&mut self, role: Role) -> Option<Role> {
        if self.role != Some(role) {
            self.is_role_stored = false;
            self.context.channel.progressed.notify_one();
        }
        self.role.replace(role)
    }

    /// Cuts the log once the new backup, which has just got a snapshot, no longer reads it.
    pub(super) fn request_cut(&mut self) {
        self.storage.request_cut();
    }

    /// Makes the guest wait while the log lacks room, and go on when it has some again.
    pub(super) fn check_room(&mut self) {
        // A backup does not wait, because its primary has the log, and would replace it.
        let is_primary = self.role.is_some_and(|role| role.is_primary);
        let lacks_room = is_primary && self.storage.log.lacks_room();
        if lacks_room {
            self.storage.request_cut();
        } else if self.waits_for_room {
            self.context.channel.progressed.notify_one();
        }
        self.waits_for_room = lacks_room;
    }

    /// Returns the guest's next progress once it is stored. The caller must call again soon if it
    /// gets some, and otherwise when the channel reports progress.
    pub(super) fn fetch(&mut self) -> Option<Progress> {
        if let Some(job) = &mut self.job {
            let finished = job.try_recv().ok()?;
            self.finish_job(finished);
        }
        if self.held.is_none() {
            // The draft is checked first, so that all entries before its snapshot are appended.
            let draft = self.draft.as_mut().and_then(|draft| draft.try_recv().ok());
            self.append_role();
            if self.storage.log.needs_mark() {
                self.check_room();
            }
            if draft.is_some() || !(self.storage.is_full() || self.waits_for_room) {
                self.append();
            }
            if let Some(draft) = draft {
                self.draft = None;
                let complete = self.storage.complete_draft(draft);
                self.start_job(|| Finished::Cut(complete()));
                return None;
            }
        }
        if std::mem::take(&mut self.must_sync) {
            let sync = self.storage.log.sync_later();
            self.start_job(|| Finished::Sync(sync()));
            return None;
        }
        self.begin_cut();
        self.held.take()
    }

    fn append_role(&mut self) {
        if let Some(role) = self.role.filter(|_| !self.is_role_stored) {
            (self.is_role_stored, self.must_sync) = (true, true);
            let appended = self.storage.append_role(role);
            self.check(appended);
        }
    }

    fn append(&mut self) {
        self.held = self.context.channel.take();
        if let Some(progress) = &self.held {
            self.must_sync |= progress.has_synced && !self.storage.is_stopped();
            let appended = self.storage.append(&progress.entries);
            self.check(appended);
        }
    }

    /// Reports the error that has stopped the log, and has the end marker synced.
    fn check(&mut self, appended: Result<()>) {
        if let Err(error) = appended {
            self.must_sync = true;
            self.warnings.push(format!(
                "stops its stored log: {error}. The guest runs on, but this replica cannot bring up a new backup, \
                 and a replay or a restart ends here"
            ));
        }
    }

    fn start_job(&mut self, job: impl FnOnce() -> Finished + Send + 'static) {
        let ((sender, receiver), channel) = (oneshot::channel(), self.context.channel.clone());
        self.job = Some(receiver);
        spawn_blocking(move || {
            sender.send(job()).ok();
            channel.progressed.notify_one();
        });
    }

    fn finish_job(&mut self, finished: Finished) {
        self.job = None;
        let was_stopped = self.storage.is_stopped();
        match finished {
            Finished::Sync(Err(error)) if !was_stopped => {
                let error = self.storage.log.stop(LogStop::WriteFailed, Some(error));
                self.check(Err(error));
            }
            Finished::Sync(_) => {}
            Finished::Cut(replaced) => self.storage.finish_cut(replaced),
        }
        if was_stopped && !self.storage.is_stopped() {
            self.must_sync = true;
            self.warnings.push("stores its log again, from a new snapshot".into());
        }
    }

    /// Begins to cut the log, if the guest takes snapshots and a cut is due.
    pub(super) fn begin_cut(&mut self) {
        let is_read =
            Arc::strong_count(&self.context.log_readers) > 1 && !self.storage.is_stopped();
        if self.context.welcome.image.takes_snapshots
            && !is_read
            && let Some(path) = self.storage.begin_cut()
        {
            let ((sender, receiver), context) = (oneshot::channel(), self.context.clone());
            self.draft = Some(receiver);
            synod_io::task::spawn(async move {
                sender.send(create_draft(context.clone(), path).await).ok();
                context.channel.progressed.notify_one();
            });
        }
    }

    pub(super) fn close(self) -> Result<()> {
        self.storage.close()
    }
}

/// Creates a log at `path` that begins with a new snapshot of the guest.
async fn create_draft(context: Arc<Context>, path: PathBuf) -> Result<Log> {
    let snapshot = context.channel.snapshot().await;
    let (snapshot, position) =
        snapshot.map_err(|_| Error::Refused("the guest has ended".into()))?;
    let created = spawn_blocking(move || {
        let (machine, image) = (context.welcome.machine, &context.welcome.image);
        let header = Header { machine, first: position.entries, image, snapshot: Some(snapshot) };
        let mut log = Log::create(&path, &header)?;
        log.sync().map(|()| log)
    });
    created.await.expect("a panic ends the process")
}
