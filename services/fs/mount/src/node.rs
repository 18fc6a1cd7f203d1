//! An inode that the kernel knows, with the mount's view of its attributes.

use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use synod_fs_client::InodeId;
use synod_fs_client::inode::{Name, Stat};
use synod_io::sync::lock;

use crate::writer::Data;

pub(crate) struct Node {
    pub(crate) id: InodeId,
    view: Mutex<View>,
    /// Held while the file is changed, so that changes reach the cluster in order.
    pub(crate) data: Arc<tokio::sync::Mutex<Data>>,
    /// The number of times that buffered changes were lost.
    pub(crate) losses: AtomicU32,
}

pub(crate) struct View {
    /// The master's attributes, with the buffered changes.
    pub(crate) stat: Stat,
    /// Whether changes are buffered. The master's attributes are then older than `stat`.
    pub(crate) is_dirty: bool,
    /// Whether the kernel has got the times of the last buffered write, which must then not change.
    pub(crate) are_times_shown: bool,
    /// The name that the kernel has cached from a listing, until a lookup replaces it.
    pub(crate) listed_as: Option<Name>,
    /// The directory and name of the SQLite database whose shared memory this file may be.
    pub(crate) shared_memory_of: Option<(InodeId, String)>,
    /// The session's incarnation at the first lock since the file was opened.
    pub(crate) locked_in: Option<u64>,
    /// Whether a lock was taken without the master since `stat` was requested.
    pub(crate) is_outdated: bool,
    /// The time at which `stat` was requested; `None` if it may be out of date.
    asked_at: Option<Instant>,
    /// The end of this mount's last change. Answers to earlier requests may lack that change.
    changed_at: Instant,
}

impl Node {
    pub(crate) fn new(stat: Stat, asked_at: Instant) -> Arc<Self> {
        let id = stat.status.id;
        let view = View {
            stat,
            is_dirty: false,
            are_times_shown: false,
            listed_as: None,
            shared_memory_of: None,
            locked_in: None,
            is_outdated: false,
            asked_at: Some(asked_at),
            changed_at: asked_at,
        };
        Arc::new(Self {
            id,
            view: Mutex::new(view),
            data: Arc::default(),
            losses: AtomicU32::new(0),
        })
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, View> {
        lock(&self.view)
    }
}

impl View {
    /// Takes the answer to a query that was sent at `asked_at`, unless it is outdated.
    pub(crate) fn learn(&mut self, stat: Stat, asked_at: Instant) {
        if self.is_latest(asked_at) {
            self.take(stat, asked_at);
            self.is_outdated &= self.is_dirty;
        }
    }

    /// Whether the answer to a query that was sent at `asked_at` has all that this mount knows.
    pub(crate) fn is_latest(&self, asked_at: Instant) -> bool {
        asked_at >= self.changed_at && Some(asked_at) >= self.asked_at
    }

    /// Takes the outcome of a command that was sent at `asked_at`.
    pub(crate) fn learn_change(&mut self, stat: Stat, asked_at: Instant) {
        let is_latest = asked_at >= self.changed_at;
        self.take(stat, asked_at);
        self.changed_at = Instant::now();
        // The master may have applied two overlapping commands in either order.
        self.asked_at = self.asked_at.filter(|_| is_latest);
    }

    /// Records a change whose resulting attributes are unknown.
    pub(crate) fn invalidate(&mut self) {
        (self.asked_at, self.changed_at) = (None, Instant::now());
    }

    /// Like `invalidate`. Buffered changes do not make the attributes current again.
    pub(crate) fn outdate(&mut self) {
        self.invalidate();
        self.is_outdated = true;
    }

    /// The time for which the attributes may still be used.
    pub(crate) fn time_left(&self, cache_time: Duration) -> Duration {
        self.asked_at.map_or(Duration::ZERO, |at| cache_time.saturating_sub(at.elapsed()))
    }

    fn take(&mut self, stat: Stat, asked_at: Instant) {
        if self.is_dirty {
            (self.stat.links, self.stat.has_attributes) = (stat.links, stat.has_attributes);
            self.stat.changed = self.stat.changed.max(stat.changed);
        } else {
            (self.stat, self.asked_at) = (stat, Some(asked_at));
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_fs_client::inode::{Kind, Make};

    use super::*;

    /// The attributes of an empty file.
    pub(crate) fn stat(id: u64) -> Stat {
        crate::tree::first_stat(
            InodeId(id),
            &Make::new(Name::In(InodeId(1), "a".into()), Kind::File),
        )
    }

    pub(crate) fn node(id: u64) -> Arc<Node> {
        Node::new(stat(id), Instant::now())
    }
}
