//! Checks the directories before a start: that ZooKeeper's files are whole at synod's first start, and
//! that ZooKeeper has not run since at every later one.

use std::path::{Path, PathBuf};

use synod_cli::exit::Failure;
use synod_error::{ErrorMessage, bail, message};
use synod_zookeeper_server::files::{Directory, FOLDER, LISTING_FILE};
use synod_zookeeper_server::pending_step;

use super::properties::Properties;
use super::settings::Translation;
use super::{NODE_DIR, unusable, write};

/// Holds the zxid in the name of ZooKeeper's newest file, as it was at the first start.
pub(super) const ORIGIN_FILE: &str = "synod-origin";
/// The file in `dataLogDir` with which an operator allows one start without data.
const INITIALIZE_FILE: &str = "initialize";

/// The settings that decide which directories a server may start on.
pub(super) struct Guards {
    creates_folders: bool,
    creates_database: bool,
    needs_snapshot: bool,
}

impl Guards {
    pub(super) fn take(properties: &mut Properties) -> Self {
        Self {
            creates_folders: properties.switch("datadir.autocreate") != Some(false),
            creates_database: properties.switch("db.autocreate") != Some(false),
            needs_snapshot: !properties.is_on("snapshot.trust.empty"),
        }
    }
}

fn log_dir(translation: &Translation) -> &Path {
    translation.log_dir.as_deref().unwrap_or(&translation.data_dir)
}

/// Lists and checks the files that ZooKeeper has left. Changes nothing.
pub(super) fn check(translation: &Translation, has_run: bool) -> Result<Directory, Failure> {
    let Translation { data_dir, log_dir, .. } = translation;
    let directory = Directory::list(data_dir, log_dir.as_deref()).map_err(unusable)?;
    match has_run {
        true => check_unchanged(data_dir, &directory),
        false => check_folders(translation, &directory)
            .and_then(|()| check_contents(translation, &directory)),
    }
    .map_err(unusable)?;
    Ok(directory)
}

/// Records the files of a first start.
pub(super) fn record(translation: &Translation, directory: &Directory) -> Result<(), Failure> {
    write(&translation.data_dir.join(LISTING_FILE), &directory.listing())?;
    write(&translation.data_dir.join(ORIGIN_FILE), &format!("{:x}\n", directory.newest_name()))?;

    // A file that stayed would also allow the start after the loss of the disk.
    let file = log_dir(translation).join(INITIALIZE_FILE);
    if !translation.guards.creates_database && file.exists() {
        std::fs::remove_file(&file)
            .map_err(|why| unusable(format!("cannot remove {}: {why}", file.display())))?;
    }
    Ok(())
}

/// Finds volumes that are not mounted.
fn check_folders(translation: &Translation, directory: &Directory) -> Result<(), ErrorMessage> {
    let Translation { data_dir, guards, .. } = translation;
    let missing = |dir: &Path| Some(dir.join(FOLDER)).filter(|folder| !folder.exists());
    let mount = |folder: PathBuf, why: &str| {
        Err(message!(
            "{} is missing, {why}: mount its volume, or create it if it never had files",
            folder.display()
        ))
    };

    if !guards.creates_folders {
        if let Some(folder) = missing(data_dir).or(missing(log_dir(translation))) {
            return mount(folder, "and datadir.autocreate is false");
        }
        if data_dir.join(ORIGIN_FILE).exists() {
            bail!(
                "{0}/{NODE_DIR} is missing, and datadir.autocreate is false: put it back, or remove \
                 {0}/{ORIGIN_FILE} to start without it",
                data_dir.display()
            );
        }
    }
    // ZooKeeper creates the folder at each start. It would serve the last snapshot here, and so lose writes.
    match missing(log_dir(translation)) {
        Some(folder) if directory.is_from_server() && !directory.has_log() => {
            mount(folder, "although dataDir has snapshots")
        }
        _ => Ok(()),
    }
}

fn check_contents(translation: &Translation, directory: &Directory) -> Result<(), ErrorMessage> {
    let Translation { data_dir, guards, .. } = translation;
    let initialize = log_dir(translation).join(INITIALIZE_FILE);
    if directory.is_empty() {
        // A server that starts again for its next step may have used up the file.
        let is_allowed = initialize.exists() || pending_step().is_some();
        if guards.creates_database || directory.has_snapshot() || is_allowed {
            return Ok(());
        }
        bail!(
            "{} has no data, and db.autocreate is false: create the file {} if the ensemble is new, or \
             if its other servers run",
            data_dir.display(),
            initialize.display()
        );
    }

    // The node reads the files again if it needs them. Damage should stop its start, not its cluster.
    // A restart for the next step must be quick, or the other servers found an ensemble without this one.
    if pending_step().is_none() {
        directory.read().map_err(ErrorMessage::new)?;
    }
    if guards.needs_snapshot && !directory.has_snapshot() {
        bail!(
            "{} has no snapshot for the transaction logs: put the snapshots back, or set \
             snapshot.trust.empty=true for the files of ZooKeeper 3.4",
            data_dir.display()
        );
    }
    if directory.has_lost_logs() {
        bail!(
            "{} lacks the transaction logs of the snapshots: correct dataLogDir, or keep only the \
             newest snapshot to start without the writes after it",
            log_dir(translation).display()
        );
    }
    Ok(())
}

/// Files may be removed once they are taken over, but a new one holds data that synod lacks.
fn check_unchanged(data_dir: &Path, directory: &Directory) -> Result<(), ErrorMessage> {
    let read = |name| std::fs::read_to_string(data_dir.join(name)).ok();
    let has_new_file = match read(LISTING_FILE) {
        Some(first) => {
            directory.listing().lines().any(|name| !first.lines().any(|old| old == name))
        }
        // Earlier releases recorded only the newest name.
        None => {
            let first =
                read(ORIGIN_FILE).and_then(|zxid| i64::from_str_radix(zxid.trim(), 16).ok());
            directory.newest_name() > first.unwrap_or(0)
        }
    };
    if !has_new_file || directory.is_empty() {
        return Ok(());
    }
    Err(message!(
        "there are files of ZooKeeper that synod did not find at its first start in {0}, so the two have \
         different data. To go on with synod's, move {FOLDER} out of dataDir and dataLogDir. To go on \
         with ZooKeeper's, and lose the writes that synod took, remove {0}/{NODE_DIR} on every server",
        data_dir.display()
    ))
}
