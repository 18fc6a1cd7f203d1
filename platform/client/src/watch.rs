//! The public API of watches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use synod_api::message::{Event, Revision, Span};
use synod_api::wire::{Ended, Filter};
use synod_engine::ClusterId;
use tokio::sync::mpsc;

use crate::driver::Ask;
use crate::error::{Reason, Trouble};

/// The parameters of a watch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchOptions {
    /// The keys to watch.
    pub keys: Span,
    /// From this revision on; `None`: from now on.
    pub from: Option<Revision>,
    /// The kinds of events to deliver.
    pub filter: Filter,
    /// Whether events include the previous entry.
    pub prev: bool,
}

/// A batch of events of the watched keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Happened {
    /// The events are complete up to this revision. A watch from the next revision continues
    /// without a gap.
    pub through: Revision,
    /// The events, in order. Empty for a progress notification.
    pub events: Vec<Event>,
}

/// The reason why a watch ended.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WatchError {
    /// The next events are compacted. The program or its connection was too slow, or the start
    /// revision was too old.
    #[error(
        "compacted: what happened up to revision {compacted} is forgotten; read what the keys hold \
         and watch from there"
    )]
    Compacted {
        /// The last compacted revision.
        compacted: Revision,
    },
    /// The server refused the watch, or no server could accept it.
    #[error("not watched: {0}")]
    Refused(String),
    /// No server took it in time.
    #[error("no server took the watch in time")]
    Deadline,
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
}

/// An active watch. Dropping it cancels the watch.
///
/// After a connection or server fails, the client resumes at another server from the last delivered
/// revision. The program receives every event once and in order, or an error.
///
/// A slow consumer blocks no other client. Beyond some megabytes of backlog, the client cancels the
/// watch at the server and resumes it once the backlog is drained.
#[derive(Debug)]
pub struct Watcher {
    pub(crate) id: u64,
    pub(crate) asks: mpsc::UnboundedSender<Ask>,
    pub(crate) updates: mpsc::UnboundedReceiver<Update>,
    pub(crate) waiting: Arc<Waiting>,
    /// The events that `next` has left of the latest batch.
    events: VecDeque<Event>,
    /// The revision up to which that batch is complete.
    through: Revision,
    end: Option<WatchError>,
}

/// A message from the driver to a watcher.
#[derive(Debug)]
pub(crate) enum Update {
    /// The watch has started at this revision.
    Begun(Revision),
    /// A batch of events, with its size in bytes.
    Happened(Happened, usize),
    /// The watch has ended.
    Ended(WatchError),
}

/// A watcher's backlog of unconsumed events.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) bytes: AtomicUsize,
    /// Whether the watch is paused until the backlog is drained.
    pub(crate) let_go: AtomicBool,
}

impl WatchOptions {
    /// Watches all events of `keys` from now on.
    #[must_use]
    pub fn new(keys: Span) -> Self {
        Self { keys, from: None, filter: Filter::All, prev: false }
    }

    /// Watches all events of one key from now on.
    #[must_use]
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::new(Span::One(key.into()))
    }

    /// Watches all events of the keys with this prefix from now on.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self::new(Span::prefix(prefix))
    }

    /// Starts the watch at `revision`.
    #[must_use]
    pub fn from(self, revision: Revision) -> Self {
        Self { from: Some(revision), ..self }
    }

    /// Includes the previous entry in each event.
    #[must_use]
    pub fn with_prev(self) -> Self {
        Self { prev: true, ..self }
    }
}

impl Watcher {
    pub(crate) fn new(
        id: u64,
        asks: mpsc::UnboundedSender<Ask>,
        updates: mpsc::UnboundedReceiver<Update>,
        waiting: Arc<Waiting>,
    ) -> Self {
        Self { id, asks, updates, waiting, events: VecDeque::new(), through: 0, end: None }
    }

    /// Waits until a server has accepted the watch. Returns the first revision that it covers.
    pub(crate) async fn begun(&mut self) -> Result<Revision, WatchError> {
        match self.updates.recv().await {
            Some(Update::Begun(from)) => Ok(from),
            Some(Update::Ended(error)) => Err(error),
            Some(Update::Happened(..)) | None => Err(WatchError::Closed),
        }
    }

    /// The next event. Events of one transaction come one after the other, with one revision. Safe
    /// to cancel.
    ///
    /// # Errors
    /// [`WatchError`]: the watch has ended.
    pub async fn next(&mut self) -> Result<Event, WatchError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let batch = self.next_batch().await?;
            self.through = batch.through;
            self.events = batch.events.into();
        }
    }

    /// The next events, in whole revisions. Empty for a progress notification. A program that
    /// stores `through` can resume from the following revision, even after a restart. Safe to
    /// cancel.
    ///
    /// # Errors
    /// [`WatchError`]: the watch has ended.
    pub async fn next_batch(&mut self) -> Result<Happened, WatchError> {
        if !self.events.is_empty() {
            let events = std::mem::take(&mut self.events).into();
            return Ok(Happened { through: self.through, events });
        }
        if let Some(end) = &self.end {
            return Err(end.clone());
        }
        loop {
            match self.updates.recv().await {
                Some(Update::Happened(happened, bytes)) => {
                    let Waiting { bytes: waiting, let_go } = &*self.waiting;
                    let took_all = waiting.fetch_sub(bytes, Ordering::SeqCst) == bytes;
                    if took_all && let_go.swap(false, Ordering::SeqCst) {
                        // Without a driver there is nothing to resume.
                        self.asks.send(Ask::Resume(self.id)).ok();
                    }
                    return Ok(happened);
                }
                Some(Update::Begun(_)) => {}
                Some(Update::Ended(error)) => {
                    self.end = Some(error.clone());
                    return Err(error);
                }
                None => return Err(WatchError::Closed),
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        // Without a driver there is nothing to end.
        self.asks.send(Ask::Unwatch(self.id)).ok();
    }
}

impl WatchError {
    /// The watched cluster was replaced by `other`.
    pub(crate) fn replaced_by(other: ClusterId) -> Self {
        Self::Refused(format!(
            "cluster {:016x} answers in place of the one that was watched; if that was restored from a \
             backup or founded again, read what the keys hold and watch from there",
            other.0
        ))
    }

    /// No server took the watch, for this reason.
    pub(crate) fn not_taken(why: Reason) -> Self {
        match why {
            Reason::Deadline(Trouble::Silence) => Self::Deadline,
            Reason::Closed => Self::Closed,
            why => Self::Refused(why.to_string()),
        }
    }
}

impl From<Ended> for WatchError {
    fn from(ended: Ended) -> Self {
        match ended {
            Ended::Compacted { compacted } => Self::Compacted { compacted },
            Ended::Cancelled => Self::Closed,
            Ended::TooMany => Self::Refused("too many watches on one connection".into()),
            Ended::BadRequest(what) => Self::Refused(what),
        }
    }
}
