//! The master's conduct on full disks: writes wait while space is being reclaimed, and then fail.
//!
//! Logged chunks take more of a disk than a pack does, because each snapshot repeats them. A pack of
//! them is therefore written even to full members. Otherwise dissolving a pack could cost more space
//! than it frees, for ever.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use synod_consensus::Refusal;
use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::Handle;
use synod_fs_namespace::disks::{DiskQuery, is_disk};
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::{Command, Error, InodeId, Namespace, Query, Response};
use synod_io::sync::lock;

use crate::master::Master;
use crate::space::Allowance;

/// Time that chunk servers get to delete freed chunks before a write is refused.
const RECLAIM_TIME: Duration = Duration::from_secs(5);
/// Time for which writes wait after the first refusal. The leader begins to reclaim only when a
/// heartbeat has reported the full disk.
const NOTICE_TIME: Duration = Duration::from_secs(2);
/// Pause after a forced pack has failed. Writes get their refusal meanwhile, and the trash is emptied.
const FORCE_PAUSE: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(crate) struct Pressure {
    /// Set when space runs out, until no pack is worth dissolving.
    pub(crate) wants_space: AtomicBool,
    /// Whether the leader's last search has found a pack that it can dissolve for space.
    pub(crate) has_dead_packs: AtomicBool,
    /// The draft of the pack that the leader is writing.
    pack: Mutex<Option<(InodeId, Allowance)>>,
    /// The time at which a forced pack last failed.
    failed_at: Mutex<Option<Instant>>,
    /// The last [`Namespace::nameless_count`].
    nameless_count: AtomicUsize,
    /// The last time at which space was being freed.
    reclaiming_at: Mutex<Option<Instant>>,
    /// The times of the first and the last of the recent writes that found no room.
    shortage: Mutex<Option<(Instant, Instant)>>,
}

/// Clients repeat a declined request until their timeout.
fn wait() -> Declined {
    Declined::Refused("the disks are full, and space is being reclaimed".into())
}

impl Pressure {
    /// Notices files that have left the state. A write may arrive before their chunks leave the disks.
    pub(crate) fn observe(&self, nameless_count: usize) {
        if nameless_count < self.nameless_count.swap(nameless_count, Relaxed) {
            *lock(&self.reclaiming_at) = Some(Instant::now());
        }
    }

    /// Records a write that found no room. Returns whether the shortage has only just begun.
    fn note_shortage(&self) -> bool {
        let now = Instant::now();
        let mut shortage = lock(&self.shortage);
        let ongoing = shortage.filter(|(_, last)| now - *last < NOTICE_TIME);
        let since = ongoing.map_or(now, |(since, _)| since);
        *shortage = Some((since, now));
        now - since < NOTICE_TIME
    }

    /// Whether a write has just found no room. A heartbeat can miss a short lack of it.
    pub(crate) fn has_shortage(&self) -> bool {
        lock(&self.shortage).is_some_and(|(_, last)| last.elapsed() < NOTICE_TIME)
    }

    pub(crate) fn may_force_pack(&self) -> bool {
        lock(&self.failed_at).is_none_or(|at| at.elapsed() > FORCE_PAUSE)
    }

    /// Runs `write`, which fills the `draft` of a pack. An overdraft *forces* the pack on full members.
    pub(crate) async fn write_pack<T, E>(
        &self,
        draft: InodeId,
        allowance: Allowance,
        write: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        *lock(&self.pack) = Some((draft, allowance));
        let written = write.await;
        *lock(&self.failed_at) = (self.is_forcing() && written.is_err()).then(Instant::now);
        *lock(&self.pack) = None;
        written
    }

    fn is_forcing(&self) -> bool {
        matches!(*lock(&self.pack), Some((_, Allowance::Overdraft)))
    }

    /// Whether the command asks for the lease of the pack that is being written.
    pub(crate) fn is_for_pack(&self, command: &Command) -> bool {
        let Command::Lease(request) = command else { return false };
        lock(&self.pack).is_some_and(|(draft, _)| draft == request.file)
    }

    /// Marks a member's report as not full, while a pack is forced. The state grants no lease
    /// on full servers.
    pub(crate) fn open_for_pack(&self, query: &mut Query) {
        if let Query::Disk(DiskQuery::Report(report)) = query
            && !is_disk(report.id)
            && self.is_forcing()
        {
            report.heartbeat.server.is_full = false;
        }
    }

    /// Keeps other writes from the room that is opened for a pack.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), Declined> {
        let is_write = match command {
            Command::Lease(_) => !self.is_for_pack(command),
            Command::Inode(_, _, op) => op.contents_bytes() > 0 || matches!(op, Op::Stage(_)),
            _ => false,
        };
        if is_write && self.is_forcing() { Err(wait()) } else { Ok(()) }
    }
}

impl Master {
    /// The answer to a command for which the disks have no room.
    pub(crate) async fn refuse_as_full(&self, command: &Command) -> Result<Response, Declined> {
        // The packer must not wait for the space that it is to reclaim. Its next pack is forced.
        if self.pressure.is_for_pack(command) && !self.pressure.is_forcing() {
            return Ok(Err(Error::Full));
        }

        let pressure = &self.pressure;
        let is_new = pressure.note_shortage();
        let facts = |state: &Namespace| {
            (state.is_freeing(), state.has_logged_bulk(), state.nameless_count())
        };
        let (is_freeing, has_logged_bulk, nameless_count) =
            self.group.look(facts).await.ok_or_else(wait)?;
        pressure.observe(nameless_count);

        // Logged chunks are charged for two snapshots, so packing them returns half of their space.
        let can_pack =
            has_logged_bulk && pressure.may_force_pack() && !self.group.memory().is_disk_low();
        let has_work = self.leads() && (can_pack || pressure.has_dead_packs.load(Relaxed));
        if is_freeing || has_work || pressure.is_forcing() {
            *lock(&pressure.reclaiming_at) = Some(Instant::now());
        }
        let is_reclaiming =
            lock(&pressure.reclaiming_at).is_some_and(|at| at.elapsed() < RECLAIM_TIME);
        if is_new || is_reclaiming { Err(wait()) } else { Ok(Err(Error::Full)) }
    }

    /// The answer to a command that the log refuses for lack of space.
    pub(crate) async fn refuse_on_low_disk(
        &self,
        command: &Command,
        refusal: Refusal,
    ) -> Result<Response, Declined> {
        // A refusal means that nothing was changed, but an earlier attempt may have taken effect.
        self.catch_up().await?;
        let asked = command.clone();
        let facts = move |state: &Namespace| (state.earlier_response(&asked), state.takes_chunks());
        match self.group.look(facts).await {
            Some((Some(response), _)) => Ok(response),
            Some((None, false)) => self.refuse_as_full(command).await,
            // Other nodes have room, and one of them may take the command.
            Some((None, true)) | None => Err(Declined::Refused(refusal.to_string())),
        }
    }

    /// Whether this chunk is a pack that may use the room that is set aside for snapshots.
    pub(crate) async fn may_overdraw(&self, handle: Handle) -> bool {
        !self.group.memory().is_disk_low()
            && self.catch_up().await.is_ok()
            && self.group.look(move |state| state.is_new_pack(handle)).await == Some(true)
    }
}
