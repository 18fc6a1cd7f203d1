//! The driver's state of each watch, which lets it resume at any server without gaps or duplicates.
//!
//! On every new connection, a watch is requested again under a new id, starting after its last
//! complete revision. Messages for earlier ids are dropped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use synod_api::message::{Event, Revision};
use synod_api::wire::{Watch, WatchMessage, write_cancel, write_watch};
use synod_engine::NodeId;
use tokio::sync::mpsc;

use crate::connection::Connection;
use crate::crashes::Crashes;
use crate::error::Reason;
use crate::lineage::Lineage;
use crate::watch::{Happened, Update, Waiting, WatchError, WatchOptions};

/// Backlog of unconsumed bytes above which a watch is paused.
const MAX_WAITING_BYTES: usize = 8 << 20;

/// A watch that a program asked for.
#[derive(Debug)]
pub(crate) struct NewWatch {
    pub(crate) id: u64,
    pub(crate) options: WatchOptions,
    pub(crate) updates: mpsc::UnboundedSender<Update>,
    pub(crate) waiting: Arc<Waiting>,
}

#[derive(Debug, Default)]
pub(crate) struct Watching {
    watches: BTreeMap<u64, Live>,
    /// The watches of this connection, by the ids that the server knows.
    asked: BTreeMap<u64, u64>,
    last_id: u64,
}

#[derive(Debug)]
struct Live {
    watch: NewWatch,
    /// The first revision not completely delivered; `None` until a server has chosen the start.
    next: Option<Revision>,
    /// The cluster in which the watch began. It is unknown until the program is notified of the start.
    lineage: Lineage,
    asked: Asked,
    /// The servers that broke off before they had begun the watch.
    crashes: Crashes,
}

/// The state of a watch at the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Asked {
    /// The watch must be requested.
    No,
    /// The watch is paused until the program has drained its backlog.
    Later,
    /// The watch was requested under this id.
    As(u64),
    /// The watch has started under this id.
    Begun(u64),
}

impl Watching {
    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(crate) fn accept(&mut self, watch: NewWatch) {
        let next = watch.options.from;
        let live = Live {
            watch,
            next,
            lineage: Lineage::default(),
            asked: Asked::No,
            crashes: Crashes::default(),
        };
        self.watches.insert(live.watch.id, live);
    }

    /// Removes a watch and cancels it at the server.
    pub(crate) fn forget(&mut self, id: u64, connection: Option<&mut Connection>) {
        if let Some(live) = self.watches.remove(&id)
            && let Some(asked) = live.asked.id()
        {
            self.asked.remove(&asked);
            if let Some(connection) = connection {
                connection.write(|out| write_cancel(asked, out));
            }
        }
    }

    /// Resumes a paused watch whose backlog is drained.
    pub(crate) fn resume(&mut self, id: u64) {
        if let Some(live) = self.watches.get_mut(&id)
            && live.asked == Asked::Later
        {
            live.asked = Asked::No;
        }
    }

    /// Sends pending watch requests. `seen` is the newest revision that the client knows.
    pub(crate) fn send(&mut self, connection: &mut Connection, seen: Revision) {
        for live in self.watches.values_mut().filter(|live| live.asked == Asked::No) {
            if !connection.has_room() {
                return;
            }
            self.last_id += 1;
            live.asked = Asked::As(self.last_id);
            self.asked.insert(self.last_id, live.watch.id);
            let WatchOptions { keys, filter, prev, .. } = live.watch.options.clone();
            let watch = Watch { keys, from: live.next, seen, filter, prev };
            connection.write(|out| write_watch(self.last_id, &watch, out));
        }
    }

    /// Notes the watches at whose start `server` has broken off. Precedes `on_lost`.
    pub(crate) fn on_broken(&mut self, server: NodeId) {
        let starting = self.watches.values_mut().filter(|live| matches!(live.asked, Asked::As(_)));
        starting.for_each(|live| live.crashes.record(server));
    }

    /// Ends the watches whose start two servers have not survived.
    pub(crate) fn give_up_suspects(&mut self, survivor: Option<NodeId>) {
        self.watches.retain(|_, live| {
            let is_given_up = live.crashes.are_too_many(survivor);
            if is_given_up {
                live.notify(Update::Ended(WatchError::not_taken(Reason::NotRepeated)));
            }
            !is_given_up
        });
    }

    pub(crate) fn on_lost(&mut self) {
        self.asked.clear();
        for live in self.watches.values_mut().filter(|live| live.asked != Asked::Later) {
            live.asked = Asked::No;
        }
    }

    /// Handles a server message for the watch with request id `asked`.
    pub(crate) fn on_message(
        &mut self,
        asked: u64,
        message: WatchMessage,
        connection: &mut Connection,
    ) {
        let Some(id) = self.asked.get(&asked).copied() else { return };
        let Some(live) = self.watches.get_mut(&id) else { return };
        let is_new = !live.lineage.is_known();
        match message {
            // The revisions of another cluster do not continue those that were delivered.
            WatchMessage::Begun { .. } if live.lineage.is_replaced_by(connection) => {
                live.notify(Update::Ended(WatchError::replaced_by(connection.welcome.cluster)));
                self.forget(id, Some(connection));
            }
            WatchMessage::Begun { from } => {
                live.asked = Asked::Begun(asked);
                live.crashes = Crashes::default();
                live.next.get_or_insert(from);
                if is_new {
                    live.notify(Update::Begun(from));
                }
            }
            WatchMessage::Events { through, events } => {
                if live.happened(through, events) {
                    live.asked = live.watch.waiting.let_go();
                    self.asked.remove(&asked);
                    connection.write(|out| write_cancel(asked, out));
                }
            }
            WatchMessage::Ended(ended) => {
                live.notify(Update::Ended(ended.into()));
                self.watches.remove(&id);
                self.asked.remove(&asked);
            }
        }
    }

    /// Advances all started watches to revision `through`.
    pub(crate) fn on_progress(&mut self, through: Revision) {
        for live in self.watches.values_mut() {
            if matches!(live.asked, Asked::Begun(_))
                && live.next.is_some_and(|next| next <= through)
            {
                // A progress notification needs almost no memory and replaces no events.
                live.happened(through, Vec::new());
            }
        }
    }

    pub(crate) fn end(&mut self, why: &WatchError) {
        for live in std::mem::take(&mut self.watches).into_values() {
            live.notify(Update::Ended(why.clone()));
        }
    }
}

impl Live {
    /// Delivers the events up to `through`. Returns true, without delivering, if the backlog is
    /// full.
    fn happened(&mut self, through: Revision, mut events: Vec<Event>) -> bool {
        let Some(next) = self.next else { return false };
        // Servers send no duplicates, but filter them out in any case.
        events.retain(|event| event.revision() >= next);
        let bytes = events.iter().map(Event::size_bytes).sum::<usize>() + 64;
        let waiting = &self.watch.waiting.bytes;
        if waiting.load(Ordering::SeqCst) > MAX_WAITING_BYTES {
            return true;
        }
        waiting.fetch_add(bytes, Ordering::SeqCst);
        self.next = Some(next.max(through.saturating_add(1)));
        self.notify(Update::Happened(Happened { through, events }, bytes));
        false
    }

    fn notify(&self, update: Update) {
        // A dropped watcher sends its own `Unwatch`.
        self.watch.updates.send(update).ok();
    }
}

impl Waiting {
    /// Pauses the watch until the backlog is drained, unless that has just happened.
    fn let_go(&self) -> Asked {
        self.let_go.store(true, Ordering::SeqCst);
        if self.bytes.load(Ordering::SeqCst) == 0 && self.let_go.swap(false, Ordering::SeqCst) {
            Asked::No
        } else {
            Asked::Later
        }
    }
}

impl Asked {
    fn id(self) -> Option<u64> {
        match self {
            Self::As(id) | Self::Begun(id) => Some(id),
            Self::No | Self::Later => None,
        }
    }
}
