//! Creates a founding member's directory from the states in a backup, and reads a stopped node's
//! records for one.
//!
//! The directory looks as if the node had just installed a snapshot, so startup needs no special
//! case. Its identity does not record that a log was begun. Groups that are not restored are
//! therefore founded at the first start, as in any new cluster.

use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use serde::Serialize;
use synod_engine::{Blob, GroupId, Record, SmallMap, SmallSet};
use synod_io::file::create_dir_durably;
use synod_wal::{Kind, Log, Preparation};

use crate::api::groups::Groups;
use crate::blobs::{Store, file};
use crate::resources::disk::Room;
use crate::startup::recovery::log_options;
use crate::storage::group_kinds::Kinds;
use crate::{Founding, Frozen, Lock, NodeConfig, StartError};

/// A group and its initial state.
pub struct Restored<'a> {
    pub group: GroupId,
    pub service: &'a str,
    pub state: &'a Frozen,
}

/// Durably creates the directory of `config`, which must not exist, with these groups on the log
/// `log_name`. `checkpoint` builds a group's first record from the blob with its state.
/// Fails with [`StartError`]. The partly written directory is useless: remove it.
pub fn restore<R: Record + Serialize>(
    config: &NodeConfig,
    log_name: &str,
    restored: &[Restored<'_>],
    checkpoint: impl Fn(&Frozen, Blob) -> R,
) -> Result<(), StartError> {
    restore_encoded(config, log_name, restored, &|state, blob, out| {
        synod_codec::encode(&checkpoint(state, blob), out);
    })
}

/// The part of [`restore`] that does not depend on the log. `encode` appends a group's first record.
fn restore_encoded(
    config: &NodeConfig,
    log_name: &str,
    restored: &[Restored<'_>],
    encode: &dyn Fn(&Frozen, Blob, &mut Vec<u8>),
) -> Result<(), StartError> {
    let dir = &config.dir;
    let groups = Groups::new(restored.iter().map(|restored| restored.group).collect());
    let groups = groups.ok_or(StartError::Groups)?;

    // This fails if the directory exists, so a restore never overwrites a node.
    std::fs::create_dir(dir).map_err(failed(dir))?;
    let lock = Lock::take(dir)?;
    lock.identity(config.cluster, config.node, config.engine, false)?;
    // A restore is the operator's command to found a cluster.
    Founding::request_restored(dir).map_err(failed(dir))?;

    let log_dir = dir.join("log");
    let blobs = dir.join("blobs");
    let room = Room::new(config.free_space.clone(), &config.limits);
    let (store, _) = Store::open(&blobs, room, |_| false).map_err(failed(&blobs))?;
    create_dir_durably(&log_dir).map_err(failed(&log_dir))?;
    let disk = config.log_disk.open(&log_dir).map_err(failed(&log_dir))?;
    let (mut log, _) = Log::open_on(disk, log_options(&config.limits), Preparation::Background)?;

    let mut kinds = Kinds::read(dir)?;
    let mut batch = log.batch();
    for Restored { group, service, state } in restored {
        kinds
            .name(*group, service, log_name)
            .map_err(io::Error::other)
            .map_err(failed(&log_dir))?;

        // The blob is durable before the record that names it.
        let written = file::write(&store, state, &AtomicBool::new(false));
        let (blob, _) = written.map_err(failed(&blobs))?;
        let kind = Kind::Checkpoint { keeps: 0 };
        let appended = batch.append_with(*group, kind, |out| encode(state, blob, out));
        appended.map_err(io::Error::other).map_err(failed(&log_dir))?;
    }

    kinds.settle(&groups, &SmallSet::new()).map_err(failed(dir))?;
    log.sync(&mut batch).map_err(io::Error::other).map_err(failed(&log_dir))
}

/// The live records of each group in the locked directory, in order. Changes nothing.
/// Fails if the log is unreadable or damaged.
pub fn stored_records(lock: &Lock) -> Result<SmallMap<GroupId, Vec<Vec<u8>>>, StartError> {
    let mut groups = SmallMap::<_, Vec<_>>::new();
    let found = Log::examine(&lock.dir().join("log"))?;
    for entry in found.into_iter().flat_map(|found| found.entries) {
        groups.entry(entry.group).or_default().push(entry.payload);
    }
    Ok(groups)
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> StartError {
    let path = path.to_owned();
    move |error| StartError::Io { path, error }
}
