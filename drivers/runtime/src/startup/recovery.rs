//! Recovery at startup: replays each group's records, and opens the log and the blobs that its
//! records name.
//!
//! Next: [`crate::startup::assembly`], which builds a node from the result.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use synod_consensus::{Index, Status};
use synod_engine::{Blob, GroupId, Incarnation, SmallMap};
use synod_io::file::create_dir_durably;
use synod_wal::{Entry, Log, Options, Preparation};
use tracing::{info, warn};

use crate::api::groups::{GroupSlot, Groups};
use crate::blobs::{Store, ledger::Ledger};
use crate::core::log::{Replay, Replayed};
use crate::resources::disk::Room;
use crate::resources::log_disk::BudgetedDisk;
use crate::storage::commit_marks;
use crate::storage::group_kinds::Kinds;
use crate::{FaultKind, Limits, NodeConfig, StartError, volumes};

/// All groups as the previous run left them, and the open log.
pub(crate) struct Recovery {
    /// The groups, in index order.
    pub(crate) groups: Vec<Recovered>,
    pub(crate) log: Log,
    pub(crate) store: Store,
    /// The saved commit marks of groups that are switched off.
    pub(crate) marks: SmallMap<GroupId, (Index, u64)>,
}

/// A group as the previous run left it.
#[derive(Default)]
pub(crate) struct Recovered {
    pub(crate) ledger: Ledger,
    needed: SmallMap<u64, Blob>,
    /// The position of its last record.
    pub(crate) position: u64,
    /// Whether the previous run may have had a higher commit index than the engine starts with.
    pub(crate) is_behind: bool,
    /// The position of the record before the first that the engine counts.
    before: Option<u64>,
}

impl Recovery {
    /// Replays the directory's log into the new `logs`, one for each of `groups`.
    pub(crate) fn of(
        config: &NodeConfig,
        groups: &Groups,
        logs: &mut [&mut dyn Replay],
        incarnation: Incarnation,
        kinds: &mut Kinds,
    ) -> Result<Self, StartError> {
        let dir = config.dir.join("log");
        let io = |path: &PathBuf| {
            let path = path.clone();
            move |error: io::Error| StartError::Io { path, error }
        };
        create_dir_durably(&dir).map_err(io(&dir))?;
        crate::private::protect(&dir);
        let disk = config.log_disk.open(&dir).map_err(io(&dir))?;
        let disk =
            Arc::new(BudgetedDisk { disk, budget: config.budget().cloned().unwrap_or_default() });
        let options = log_options(&config.limits);
        let horizon = commit_marks::horizon(&config.dir);
        let (log, recovered) = Log::open_up_to(disk, options, Preparation::Background, horizon)?;
        report_changes(&log, recovered.cut.as_ref());

        let replay = |why: String| StartError::Replay { dir: dir.clone(), why };
        let mut hosted: Vec<_> = logs.iter().map(|_| Recovered::default()).collect();
        let records = recovered.entries.len();
        // Consume the records one by one, so that they are not in memory twice.
        for entry in recovered.entries {
            let Some(GroupSlot(slot)) = groups.slot(entry.group) else {
                let group = entry.group;

                // The group is switched off. Its records stay in the log for a later start.
                if kinds.service(group).is_some() {
                    continue;
                }
                return Err(replay(format!("it holds records of {group}, which is not hosted")));
            };
            let replayed = logs[slot].replay(&entry.payload).map_err(|why| {
                replay(format!("record {} of {}: {why}", entry.position, entry.group))
            })?;
            hosted[slot].note(&entry, &replayed);
        }

        // The log no longer holds the entries that a snapshot replaced, so the node cannot start
        // without it. Only a log that finds all its snapshots proves that the others are obsolete.
        for group in &hosted {
            group.needed.values().try_for_each(|blob| check(config, *blob))?;
        }

        // Opening the store removes every blob that is not kept. Groups that are switched off were
        // not replayed, so `kinds` first records the blobs that may be theirs.
        let dir = config.dir.join("blobs");
        let needed = |id| hosted.iter().any(|group| group.needed.contains_key(&id));
        let spare = Store::list(&dir).map_err(io(&dir))?.into_iter().filter(|id| !needed(*id));
        kinds.settle(groups, &spare.collect()).map_err(io(&config.dir))?;
        let room = Room::new(config.free_space.clone(), &config.limits);
        let is_kept = |id| needed(id) || kinds.keeps(id);
        let (store, claims) = Store::open(&dir, room, is_kept).map_err(io(&dir))?;
        for claim in claims {
            let needing = hosted.iter_mut().filter(|group| group.needed.contains_key(&claim.id()));
            needing.for_each(|group| group.ledger.learned(claim.clone()));
            if kinds.keeps(claim.id()) {
                claim.keep();
            }
        }

        let mut marks = commit_marks::read(&config.dir, incarnation);
        for ((group, log_of_group), name) in hosted.iter_mut().zip(logs).zip(groups.iter()) {
            group.position = log.position(name);
            group.before.get_or_insert(group.position);
            group.recall(*log_of_group, marks.remove(&name));
        }
        info!(records, groups = groups.len(), "replayed");
        Ok(Self { groups: hosted, log, store, marks })
    }
}

/// Logs what recovery has changed at the end of the log.
fn report_changes(log: &Log, cut: Option<&synod_wal::Cut>) {
    if let Some(cut) = cut {
        let file = cut.file.display();
        info!("the torn end of the log was cut: {file} from byte {}", cut.offset);
    }
    for (file, offset) in log.corrected() {
        warn!("corrected a damaged batch in {} at byte {offset}; check the disk", file.display());
    }
}

impl Recovered {
    /// The position in the log of the record before the first that the engine counts.
    pub(crate) fn before(&self) -> u64 {
        self.before.unwrap_or(0)
    }

    /// Gives the log its saved commit index, if the log still reaches the position of the mark.
    fn recall(&mut self, log: &mut dyn Replay, mark: Option<(Index, u64)>) {
        let Some(Status { last, commit, .. }) = log.status() else { return };

        // A mark may be saved before its records are durable. If they were lost, the log may hold
        // other entries at the marked indexes, which must not be applied.
        match mark.filter(|(_, position)| *position <= self.position) {
            Some((committed, _)) => log.recall(committed),
            // The previous run may have applied any of the entries above `commit`.
            None => self.is_behind = last > commit,
        }
    }

    fn note(&mut self, entry: &Entry, &Replayed { is_checkpoint, blob }: &Replayed) {
        self.before.get_or_insert(entry.position - 1);

        // A checkpoint replaces the blobs of all earlier records.
        if is_checkpoint {
            self.needed.clear();
        }
        self.needed.extend(blob.map(|blob| (blob.id, blob)));
    }
}

/// Checks that a blob named by a record exists and has its size. The checksum is verified when it
/// is read.
fn check(config: &NodeConfig, blob: Blob) -> Result<(), StartError> {
    let dir = config.dir.join("blobs");
    let path = dir.join(format!("{:016x}", blob.id));
    let why = match std::fs::File::open(&path).and_then(|file| file.metadata()) {
        Ok(found) if found.len() == blob.size_bytes => return Ok(()),
        Ok(found) => format!("it has {} bytes", found.len()),
        Err(error) => match FaultKind::of(&error) {
            FaultKind::Inaccessible => return Err(StartError::Io { path, error }),
            FaultKind::Damaged => error.to_string(),
            FaultKind::Absent => {
                volumes::expect_blobs(config)?;
                "it is missing".into()
            }
        },
    };
    Err(StartError::Damaged { dir, blob, why })
}

pub(crate) fn log_options(limits: &Limits) -> Options {
    Options {
        segment_bytes: limits.log_segment_bytes,
        // The margin leaves room for the headers of the segment and the batch.
        max_batch_bytes: limits.log_segment_bytes.saturating_sub(64 << 10),
        max_record_bytes: limits.max_record_bytes(),
        max_spare_segments: limits.log_spare_segments,
        copy_above_bytes: limits.log_trim_above_bytes,
        reserve_bytes: limits.ample_bytes(),
        ..Options::default()
    }
}
