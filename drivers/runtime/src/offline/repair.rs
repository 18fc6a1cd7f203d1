//! Repairs a node whose log or snapshots are damaged. The node returns as a newcomer, since it may
//! have lost its promises.
//!
//! [`examine`] checks a directory as a start would, and changes nothing. [`give_up`] moves the data
//! aside without deleting it, and gives the directory a new incarnation. Peers refuse that
//! incarnation, and count it in no quorum, until a membership change names it: see
//! [`Contact`](synod_consensus::Contact).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use synod_codec::Hash;
use synod_engine::{Blob, ClusterId, GroupId, Incarnation, SmallMap};
use synod_io::file::{create_dir_durably, sync_dir};
use synod_wal::{Cut, Entry, Log, OpenError};

use crate::api::bounds::HostedLog;
use crate::blobs::file::Flaw;
use crate::core::log::{Replay, Replayed, Replaying};
use crate::private::give_to_owner_of;
use crate::storage::{commit_marks, group_kinds};
use crate::volumes::{Volume, VolumeFault, Volumes, files_in};
use crate::{FaultKind, Identity, IdentityError, Lock, SoundLog};

#[derive(Debug)]
pub struct Checkup {
    pub identity: Identity,
    /// The number of live records in the log; 0 if it cannot be read.
    pub records: usize,
    /// A torn end of the log, which the next start would cut: no damage.
    pub torn: Option<Cut>,
    /// All damage that prevents the use of the directory.
    pub damage: Vec<Damage>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    pub file: PathBuf,
    /// The byte offset in the file, if known.
    pub offset: Option<u64>,
    pub why: String,
}

/// The log of a group, of whatever kind, as [`examine_mixed`] needs it.
pub struct AnyLog(Box<dyn Replay>);

impl AnyLog {
    pub fn new<L: HostedLog>(config: L::Config) -> Self {
        Self(Box::new(Replaying(L::new(config))))
    }
}

impl From<SoundLog> for AnyLog {
    fn from(log: SoundLog) -> Self {
        Self(log.0)
    }
}

/// The result of `give_up`.
#[derive(Debug)]
pub struct Renewed {
    pub identity: Identity,
    /// The directory with the old log and snapshots; `None` if there were none.
    pub aside: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory's identity is unreadable, or another process uses it. Nothing was changed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be read, which need not be damage. Nothing was changed.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// Another I/O error. Files already moved aside stay there; try again.
    #[error("{path}: {error}; nothing was deleted")]
    Io { path: PathBuf, error: io::Error },
}

impl RepairError {
    /// Classifies the failure. `None` if the release does not fit the directory.
    pub fn kind(&self) -> Option<FaultKind> {
        match self {
            Self::Identity(error) => error.kind(),
            Self::Log(error) => error.kind(),
            Self::Io { error, .. } => Some(FaultKind::of(error)),
        }
    }
}

impl From<VolumeFault> for RepairError {
    fn from(fault: VolumeFault) -> Self {
        Self::Io { path: fault.path().to_owned(), error: fault.into() }
    }
}

/// Checks the locked directory: reads its log, replays the records, and verifies the checksum of
/// every snapshot that they name. `engine` configures the engine of each group.
/// Fails with [`RepairError`]. Damage is reported in the result instead. Nothing was changed.
pub fn examine<L: HostedLog>(
    lock: &Lock,
    engine: impl Fn(&Identity, GroupId) -> L::Config,
) -> Result<Checkup, RepairError> {
    examine_mixed(lock, &|identity, group| AnyLog::new::<L>(engine(identity, group)))
}

/// Like [`examine`], where `log_of` gives the log of each group.
/// Fails with [`RepairError`]. Damage is reported in the result instead. Nothing was changed.
pub fn examine_mixed(
    lock: &Lock,
    log_of: &dyn Fn(&Identity, GroupId) -> AnyLog,
) -> Result<Checkup, RepairError> {
    let identity = lock.read()?.ok_or_else(|| IdentityError::missing(lock.dir()))?;
    Volumes::new(lock.dir(), Vec::new()).check(&identity)?;

    let log = lock.dir().join("log");
    let blobs = lock.dir().join("blobs");
    let mut checkup = Checkup { identity, records: 0, torn: None, damage: Vec::new() };
    let examined = lock.check_log_owner(&checkup.identity);
    let horizon = commit_marks::horizon(lock.dir());
    let mut recovered = match examined.and_then(|()| Log::examine_up_to(&log, horizon)) {
        Ok(Some(recovered)) => recovered,
        Ok(None) if checkup.identity.had_log() => {
            let why = "it is empty or gone, though this node had a log".into();
            checkup.damage.push(Damage { file: log, offset: None, why });
            return Ok(checkup);
        }
        Ok(None) => return Ok(checkup),
        Err(OpenError::Damaged { file, offset, why }) => {
            checkup.damage.push(Damage { file, offset: Some(offset), why });
            return Ok(checkup);
        }
        Err(error) if error.kind() == Some(FaultKind::Damaged) => {
            checkup.damage.push(Damage { file: log, offset: None, why: error.to_string() });
            return Ok(checkup);
        }
        Err(error) => return Err(error.into()),
    };
    checkup.records = recovered.entries.len();
    checkup.torn = recovered.cut;
    match group_kinds::Kinds::read(lock.dir()) {
        Ok(kinds) => recovered.entries.retain(|entry| kinds.is_log(entry.group)),
        Err(error) if error.kind() == Some(FaultKind::Inaccessible) => return Err(error.into()),
        Err(_) => {}
    }

    let needed = replay(&log, &recovered.entries, &|group| log_of(&checkup.identity, group));
    let needed = needed.map_err(|damage| checkup.damage.push(damage)).unwrap_or_default();
    for blob in needed.into_values() {
        let file = blobs.join(format!("{:016x}", blob.id));
        let Err(error) = check(&file, blob) else { continue };
        match FaultKind::of(&error) {
            FaultKind::Inaccessible => return Err(RepairError::Io { path: file, error }),
            FaultKind::Absent => Volume::blobs(lock.dir()).prove_present(lock.dir())?,
            FaultKind::Damaged => {}
        }
        checkup.damage.push(Damage { file, offset: None, why: error.to_string() });
    }
    Ok(checkup)
}

/// Whether an undamaged directory looks as if it was emptied and then started again: the node takes itself for a
/// founder and has met or awaited peers, but holds no snapshot, knows of no commit, and has hardly more records than founding
/// writes. Peers that knew the earlier directory refuse such a node. A founder that never saw a leader looks the same.
pub fn looks_emptied(lock: &Lock, Checkup { identity, records, .. }: &Checkup) -> bool {
    const FOUNDING_RECORDS: usize = 4;
    let groups = lock.groups().map_or(0, |groups| groups.len()).max(1);
    let marks = commit_marks::read(lock.dir(), identity.incarnation);
    !identity.incarnation.is_newcomer()
        && (identity.has_met_peers() || crate::Founding::was_pending(lock.dir()))
        && *records <= FOUNDING_RECORDS * groups
        && marks.values().all(|(committed, _)| committed.0 == 0)
        && Volume::blobs(lock.dir()).has_data().is_ok_and(|has_data| !has_data)
}

/// The blobs that the logs need after these records.
fn replay(
    folder: &Path,
    entries: &[Entry],
    log: &dyn Fn(GroupId) -> AnyLog,
) -> Result<BTreeMap<u64, Blob>, Damage> {
    let mut groups: SmallMap<GroupId, (_, BTreeMap<u64, Blob>)> = SmallMap::new();
    for entry in entries {
        let new = || (log(entry.group), BTreeMap::new());
        let (AnyLog(log), needed) = groups.entry(entry.group).or_insert_with(new);
        let Replayed { is_checkpoint, blob } = log.replay(&entry.payload).map_err(|error| {
            let why = format!("record {} of {}: {error}", entry.position, entry.group);
            Damage { file: folder.to_owned(), offset: None, why }
        })?;
        if is_checkpoint {
            needed.clear();
        }
        needed.extend(blob.map(|blob| (blob.id, blob)));
    }
    Ok(groups.into_values().flat_map(|(_, needed)| needed).collect())
}

/// Verifies the file's size and checksum.
pub(crate) fn check(path: &Path, blob: Blob) -> io::Result<()> {
    check_paced(File::open(path)?, blob, &mut |_| true)
}

/// Like [`check`]. `pace` gets the bytes of each read, and may end the check without a finding.
pub(crate) fn check_paced(
    mut file: File,
    blob: Blob,
    pace: &mut dyn FnMut(u64) -> bool,
) -> io::Result<()> {
    let mut hash = Hash::default();
    let mut size = 0;
    let mut piece = vec![0; 64 << 10];
    loop {
        match file.read(&mut piece)? {
            0 => break,
            read if !pace(read as u64) => return Ok(()),
            read => {
                hash.update(&piece[..read]);
                size += read as u64;
            }
        }
    }
    if size != blob.size_bytes {
        return Err(Flaw::Size { found: size, written: blob.size_bytes }.into());
    }
    if hash.finish() != blob.checksum {
        return Err(Flaw::Checksum.into());
    }
    Ok(())
}

/// Moves the locked directory's log, snapshots and list of groups into its subdirectory
/// `damaged-N`. The node keeps its id, gets a newcomer's incarnation, and belongs to no group. Its
/// cluster stays unless `cluster` is given. A missing volume counts as replaced.
///
/// After a failure half-way the node does not start, since its log is gone. Run the repair again.
/// Fails with [`RepairError`]; nothing was deleted.
pub fn give_up(lock: &Lock, cluster: Option<ClusterId>) -> Result<Renewed, RepairError> {
    let aside = next_aside(lock.dir());
    renew(lock, &aside, Incarnation::newcomer(synod_io::random::u64()), cluster)
}

/// Like [`give_up`], into `aside` and with an `incarnation` that has never run. Safe to repeat
/// after a failure.
/// Fails with [`RepairError`]; nothing was deleted.
pub fn give_up_as(lock: &Lock, aside: &Path, incarnation: Incarnation) -> Result<(), RepairError> {
    renew(lock, aside, incarnation, None).map(drop)
}

fn renew(
    lock: &Lock,
    aside: &Path,
    incarnation: Incarnation,
    cluster: Option<ClusterId>,
) -> Result<Renewed, RepairError> {
    let dir = lock.dir();
    let mut identity = lock.read()?.ok_or_else(|| IdentityError::missing(dir))?;
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |error| RepairError::Io { path, error }
    };
    let has_files = ["log", "blobs", group_kinds::FILE].iter().any(|name| dir.join(name).exists());

    // The markers stay behind. They show that the emptied folders are the node's volumes.
    let volumes = Volumes::new(dir, Vec::new());
    volumes.iter().try_for_each(|volume| volumes.replace(volume, &identity))?;
    if has_files {
        create_dir_durably(aside).map_err(failed(aside))?;

        // A damaged identity is read from its copy, which leaves with the log.
        if Identity::of_log(dir).as_ref() == Some(&identity) {
            identity.write(dir).ok();
        }
        // A repair must also work on a disk that has no room for these.
        keep_identity(dir, aside).ok();
        for volume in volumes.iter() {
            move_files(volume.path(), &aside.join(volume.name())).map_err(failed(volume.path()))?;
        }
        let groups = dir.join(group_kinds::FILE);
        if groups.exists() {
            fs::rename(&groups, aside.join(group_kinds::FILE)).map_err(failed(&groups))?;
        }
        for changed in [aside, dir] {
            sync_dir(changed).map_err(failed(changed))?;
        }
    }

    // Last: with the old incarnation and no log the node does not start.
    if let Some(cluster) = cluster {
        // The other cluster may have another founding. Volumes with data still name this one.
        crate::Founding::forget(dir).map_err(failed(dir))?;
        identity = identity.refounded(cluster);
    }
    let identity = identity.repaired(incarnation);
    identity.write(dir).map_err(failed(&dir.join("identity.toml")))?;
    for file in ["identity.toml", "log/identity.toml.copy"].map(|name| dir.join(name)) {
        give_to_owner_of(&dir.join("log"), &file).map_err(failed(&file))?;
    }
    Ok(Renewed { identity, aside: has_files.then(|| aside.to_owned()) })
}

/// Moves the files of `folder` to `kept`. The folder itself may be a mount point, and stays.
fn move_files(folder: &Path, kept: &Path) -> io::Result<()> {
    create_dir_durably(kept)?;

    // The oldest segment goes first, so that the rest is never taken for a whole log. The copies of
    // files that outlast an incarnation stay.
    let stays = |name: &str| ["founding.toml.copy", "volumes.toml.copy"].contains(&name);
    for name in files_in(folder)?.iter().filter(|name| !stays(name)) {
        let rename = || fs::rename(folder.join(name), kept.join(name));
        match rename() {
            // A copy would need room, and would fail on an unreadable sector. The files stay on
            // their disk, and `kept` becomes a link to them.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                let inner = format!("damaged-{:016x}", synod_io::random::u64());
                create_dir_durably(&folder.join(&inner))?;
                fs::remove_dir(kept)?;
                let target = Path::new("..").join(folder.file_name().unwrap_or_default());
                std::os::unix::fs::symlink(target.join(inner), kept)?;
                rename()?;
            }
            renamed => renamed?,
        }
    }
    sync_dir(kept)?;
    sync_dir(folder)
}

fn last_aside_number(dir: &Path) -> u64 {
    let names = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.strip_prefix("damaged-")?.parse().ok()).fold(0, u64::max)
}

/// The newest subdirectory with old files. It does not exist if there is none.
pub(crate) fn last_aside(dir: &Path) -> PathBuf {
    dir.join(format!("damaged-{}", last_aside_number(dir)))
}

/// The name of the next such subdirectory.
pub(crate) fn next_aside(dir: &Path) -> PathBuf {
    dir.join(format!("damaged-{}", last_aside_number(dir).saturating_add(1)))
}

/// Puts the identity and the commit marks beside the old files, so that a merge can still use them.
pub(crate) fn keep_identity(dir: &Path, aside: &Path) -> io::Result<()> {
    link_or_copy(&dir.join("identity.toml"), &aside.join("identity.toml"))?;
    link_or_copy(&commit_marks::file(dir), &commit_marks::file(aside))
}

/// Gives a file a second name, which takes no space, or else copies it. A missing file is skipped.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    // An existing name may be a link from an earlier attempt, which a copy would truncate.
    if !from.exists() || to.exists() || fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}
