//! The thread that owns the replica. It runs one batch after the other, and maintains the tables.

mod repair;
mod syncer;

use std::panic::AssertUnwindSafe;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use synod_engine::TaskId;
use synod_io::panic::tolerate;
use synod_lifecycle::DiskUsage;
use synod_lifecycle::FeatureLevel;
use synod_runtime::EngineHandle;
use synod_store_core::{Backlog, Batch, Config, Disk, DiskIncarnation, Fault, Replica, Store};

use crate::scrub::Scrub;
use crate::server::{Mail, Rings};
use crate::space::{Allowance, Compactions, Volume};
use crate::tables::{Failure, Finding, Reclaimer, Tables, swap};
use syncer::{Ran, Syncer};

/// Time after which tables that failed on a full disk or an unreadable file are opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(2);
/// Interval between steps of maintenance, which also publish the [`Condition`].
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between those steps while no batch arrives and maintenance has nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The worker is busy if it has waited for a batch for less than this.
const BUSY_WAIT: Duration = Duration::from_millis(1);

// `Mail::advise` fills in `{salvage}`.
pub(crate) const BROKEN_ADVICE: &str = "fix the cause and restart the node; if that is impossible, \
    run {salvage}: the node then keeps its readable rows, and copies the others. If that fails, stop \
    it and move all but volume.toml out of its store directory, but only while all other nodes serve";
pub(crate) const DAMAGED_ADVICE: &str = "the node keeps its readable rows and copies the others by \
    itself, which needs room for a second copy; on a single node, or with a keyspace of N = 1, run \
    {salvage}, which gives up the unreadable rows and those that they may have replaced, \
    possibly all; the old files are kept";
pub(crate) const UNREADABLE_ADVICE: &str = "nothing was changed; bring the file back, or correct its \
    owner and permissions, and the store resumes by itself; if it is lost for good, run {salvage}, \
    which gives up the unreadable rows and those that they may have replaced, \
    possibly all; the old files are kept";
const RETURNED_ADVICE: &str = "no row was deleted; to save them, stop the node, and run `synod backup \
    FILE --from DIR`; then put back the volume that has replaced this one, or run {salvage}: the node \
    then sets these files aside, and copies the current rows from the others";
pub(crate) const FULL_ADVICE: &str = "free space on that disk, delete keys, or add a node; writes \
    resume by themselves";

/// The state of this node's disk, for the monitor and for health reports.
#[derive(Clone, Default, Debug)]
pub(crate) struct Condition {
    /// The reason why the replica is out of service, and advice.
    pub(crate) failure: Option<(String, &'static str)>,
    pub(crate) is_full: bool,
    pub(crate) is_stalled: bool,
    pub(crate) usage: DiskUsage,
}

pub(crate) struct Worker {
    config: Config,
    volume: Volume,
    mail: Mail,
    replica: Option<Replica<Tables>>,
    /// The time from which a missing replica is opened; `None` after a lasting failure.
    open_at: Option<Instant>,
    reclaimer: Reclaimer,
    /// `None` until the first attempt to open these files.
    scrub: Option<Scrub>,
    finding: Finding,
    /// While set, a damaged replica stays open but runs no batch.
    withdrawn_until: Option<Instant>,
    /// The time before which a rebuild that has failed is not repeated.
    rebuild_at: Instant,
    /// Whether the directory has held a database during this run.
    has_seen_database: bool,
}

impl Worker {
    pub(crate) fn new(config: Config, volume: Volume, mail: Mail) -> Self {
        let (open_at, reclaimer) = (Some(Instant::now()), Reclaimer::default());
        let kept = swap::kept(&volume.store_dir());
        mail.lock().damage.kept = kept;
        let finding = Finding::Intact;
        Self {
            config,
            volume,
            mail,
            replica: None,
            open_at,
            reclaimer,
            scrub: None,
            finding,
            withdrawn_until: None,
            rebuild_at: Instant::now(),
            has_seen_database: false,
        }
    }

    /// Works until the engine is gone. A failing disk takes only this node's copies out of service:
    /// the node still coordinates calls and hosts its other services.
    pub(crate) fn run(
        mut self,
        batches: &Receiver<(TaskId, Batch)>,
        engine: &EngineHandle<Store>,
        rings: &Rings,
    ) {
        if tolerate(AssertUnwindSafe(|| self.work(batches, engine))).is_err() {
            // Closing the tables could write half-changed state. The next start recovers them as
            // after a crash.
            std::mem::forget(self);
            rings.stop_after_panic();
        }
    }

    fn work(&mut self, batches: &Receiver<(TaskId, Batch)>, engine: &EngineHandle<Store>) {
        let syncer = Syncer::start(engine).expect("a node that starts can spawn a thread");
        let mut maintained_at = Instant::now();
        let mut interval = Duration::ZERO;
        let mut has_worked = false;
        loop {
            let idle_since = Instant::now();
            match batches.recv_timeout(interval.saturating_sub(maintained_at.elapsed())) {
                Ok((id, batch)) => {
                    let ran = self
                        .run_batch(batch, idle_since.elapsed())
                        .map_err(|fault| self.fail(&fault));
                    syncer.finish(id, ran.unwrap_or_default());
                    has_worked = true;
                    interval = interval.min(MAINTENANCE_INTERVAL);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if maintained_at.elapsed() >= interval {
                self.maintain()
                    .and_then(|()| self.repair())
                    .unwrap_or_else(|fault| self.fail(&fault));
                maintained_at = Instant::now();
                let is_busy = std::mem::take(&mut has_worked)
                    || self.reclaimer.is_active()
                    || self.finding != Finding::Intact
                    || self.mail.lock().condition.is_full;
                interval = if is_busy { MAINTENANCE_INTERVAL } else { IDLE_INTERVAL };
            }
        }
    }

    fn run_batch(&mut self, batch: Batch, waited: Duration) -> Result<Ran, Failure> {
        self.mail.lock().damage.has_unfilled_gaps = batch.has_unfilled_gaps();

        // Without a result, the engine sends rows to the other owners until a batch succeeds.
        if self.mail.lock().has_fault || self.withdrawn_until.is_some() {
            return Ok(Ran::default());
        }
        if self.open_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.check_volume()?;
            self.salvage_if_renamed()?;
            let fresh = DiskIncarnation(synod_io::random::u64());
            // The size of the next compaction is not known yet. Maintenance corrects this guess.
            let is_full = self.allowance().space.room_bytes == 0
                || self.mail.lock().condition.failure.is_some();
            let compactions = if is_full { Compactions::Paused } else { Compactions::Running };
            let tables = Tables::open_with(&self.volume.store_dir(), compactions)?;
            self.has_seen_database = true;
            self.replica = Some(Replica::open(self.config, tables, fresh)?);
            // Opening may have completed a swap, or found a file back in its place.
            let kept = swap::kept(&self.volume.store_dir());
            self.mail.lock().damage.kept = kept;
            if matches!(self.finding, Finding::Unreadable(_)) {
                self.record(Finding::Intact);
            }
        }
        let space = self.allowance().space;
        let Some(replica) = &mut self.replica else { return Ok(Ran::default()) };
        replica.set_space(space);

        // Aliases and a prefilled journal change the store's files, so they wait for the upgrade.
        let level = self.mail.lock().cluster.as_ref().map(|cluster| cluster.level);
        let has_level = level >= Some(FeatureLevel::FOUNDING);
        replica.disk_mut().allow_prefill(has_level);

        // Under load, the processors limit a fast disk. Batches that end with their own sync are larger,
        // and wake one thread less.
        let is_short_of_cpu = waited < BUSY_WAIT && replica.disk_mut().syncs_fast();
        if is_short_of_cpu || !has_level {
            return Ok(Ran { done: Some(replica.run(batch)?), sync: None });
        }
        let done = Some(replica.run_unsynced(batch)?);
        Ok(Ran { done, sync: replica.disk_mut().begin_sync()? })
    }

    /// Fails if the database has vanished. A new one would end up below the volume's mount point.
    fn check_volume(&mut self) -> Result<(), Failure> {
        let dir = self.volume.store_dir();
        let has_database = !swap::entries(&dir).map_err(Failure::writing(&dir))?.is_empty();
        if self.has_seen_database && !has_database {
            return Err(Failure::Absent(format!("{}: all files are missing", dir.display())));
        }
        self.has_seen_database = has_database;
        Ok(())
    }

    fn allowance(&mut self) -> Allowance {
        let tables = self.replica.as_mut().map(Replica::disk_mut);
        self.volume.allowance(tables.map_or(0, |tables| tables.background_bytes()))
    }

    fn maintain(&mut self) -> Result<(), Failure> {
        let allowance = self.allowance();
        let Some(replica) = &mut self.replica else { return Ok(()) };
        let (live_bytes, tables) = (replica.live_bytes(), replica.disk_mut());
        if let Some(live_bytes) = live_bytes {
            self.reclaimer
                .step(tables, live_bytes, allowance, &|bytes| self.volume.release(bytes))?;
        }
        let garbage_bytes = live_bytes.map_or(0, |live| self.reclaimer.garbage_bytes(tables, live));
        let condition = Condition {
            failure: None,
            is_full: allowance.space.room_bytes == 0,
            is_stalled: tables.backlog() == Backlog::Stalled,
            usage: DiskUsage::new(tables.used_bytes(), garbage_bytes),
        };
        self.mail.lock().condition = condition;
        Ok(())
    }

    fn fail(&mut self, fault: &Failure) {
        let (may_pass, advice) = match fault {
            Failure::Damaged(what) => {
                self.record(Finding::Damage(what.clone()));
                (false, DAMAGED_ADVICE)
            }
            Failure::Absent(_) | Failure::Inaccessible(_) => (true, UNREADABLE_ADVICE),
            Failure::Fault(Fault::Full) => (true, FULL_ADVICE),
            Failure::Fault(Fault::Returned) => (false, RETURNED_ADVICE),
            // A background failure does not report a full disk as its cause.
            _ if self.volume.allowance(0).space.room_bytes == 0 => (true, FULL_ADVICE),
            Failure::Fault(_) | Failure::Io(_) => {
                // A background failure does not report damage either. The scrub finds that.
                self.scrub.iter().for_each(Scrub::hurry);
                (false, BROKEN_ADVICE)
            }
        };
        let what = format!("cannot use {}: {fault}", self.volume.store_dir().display());
        let before = self.mail.lock().condition.failure.replace((what.clone(), advice));
        if before.is_none_or(|(before, _)| before != what) {
            tracing::error!("the store {what}; {}", self.mail.advise(advice));
        }
        std::mem::take(&mut self.reclaimer).finish();
        self.replica = None;
        // After any other failed sync, reads may show data that is not on the disk.
        self.open_at = may_pass.then(|| Instant::now() + REOPEN_AFTER);
    }
}
