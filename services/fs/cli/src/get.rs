//! `get`. Each file is written under another name and renamed when it is on the disk. A lost file does not
//! keep the others from being copied.
//!
//! Nothing is written through a symbolic link below the destination: the plan refuses those that
//! exist where a directory or file belongs, and new ones are made after all files.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, Permissions};
use std::io::ErrorKind::{InvalidInput, PermissionDenied};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;

use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::json;
use synod_cli::exit::{Failure, Result};
use synod_cli::note;
use synod_fs_client::inode::Kind;
use synod_fs_client::{Client, Error, LossDetector, Path, Refusal, SNAPSHOTS};
use synod_io::file::sync_dir;
use synod_io::mode::take_over;
use synod_io::socket::own_uid;
use tempfile::NamedTempFile;

use crate::About;
use crate::args::CopyArgs;
use crate::entry::{self, in_words};
use crate::pattern::{expand, for_each};
use crate::plan::{
    Copied, Item, NEEDS_DIRECTORY, NEEDS_FORCE, NEEDS_RECURSIVE, NOT_A_FILE, Plan, SAME_NAME,
    refuse,
};
use crate::show::{done, one_line};
use crate::stream::{blocking, cat};
use crate::times::Times;

#[derive(Serialize)]
struct Downloaded {
    #[serde(flatten)]
    copied: Copied,
    local: String,
}

/// Maximum number of files in the final error. Every file is also named when it fails.
const MAX_NAMED: usize = 20;
/// On a directory, this bit grants no rights, but chooses the group of new entries.
const SET_GROUP_ID: u32 = 0o2000;
const GROUP_OR_OTHERS_ENTER: u32 = 0o011;

pub(crate) async fn get(
    client: &Client,
    from: Path,
    to: PathBuf,
    flags: CopyArgs,
    is_synced: bool,
    json: bool,
) -> Result<()> {
    let sources = expand(client, &[from]).await?;
    if to.as_os_str() == "-" {
        let print = async |from: &Path| {
            if client.status(from).await.about(from)?.is_directory() {
                return refuse(from, "is a directory, and standard output takes only a file");
            }
            cat(client, from, 0..u64::MAX, json).await
        };
        return for_each(&sources, print, json).await;
    }
    let plan = plan(client, sources, &to, flags).await?;
    for item in &plan.directories {
        make_directory(item).about(item.local.display())?;
    }
    let (detector, failed) = (LossDetector::new(client), RefCell::new(Vec::new()));
    let copied = plan.run(async |item, progress| {
        let Item { local, path, .. } = item;
        let downloaded = download(client, &detector, item, is_synced, progress).await;
        let Err(error) = downloaded.about(local.display())? else { return Ok(()) };
        // The user may have deleted or rewritten the file since it was listed.
        let has_changed = matches!(
            error,
            Error::Refused(Refusal::NotFound) | Error::Truncated | Error::Overwritten
        );
        let goes_on = plan.files.len() > 1 && (has_changed || detector.is_loss(&error).await);
        match Err(error).about(path) {
            Err(failure) if goes_on => {
                progress.suspend(|| note!("{}", failure.what));
                failed.borrow_mut().push((one_line(path), failure.exit));
                Ok(())
            }
            failure => failure,
        }
    });
    let copied = copied.await?;
    for item in &plan.symlinks {
        make_symlink(item).about(item.local.display())?;
    }
    if is_synced {
        sync_names(&plan)?;
    }
    // A directory's new mode may deny access to its subdirectories.
    for item in plan.directories.iter().rev().filter(|item| item.times.is_some()) {
        keep_times(item, &item.local);
        warn(item, set_directory_mode(item, 0));
    }
    let mut failed = failed.into_inner();
    failed.sort_by(|a, b| a.0.cmp(&b.0));
    let Some(&(_, exit)) = failed.first() else {
        done(json, &json!(Downloaded { copied, local: to.to_string_lossy().into() }));
        return Ok(());
    };
    let names: Vec<_> = failed.iter().take(MAX_NAMED).map(|(name, _)| name.as_str()).collect();
    let more = if failed.len() > MAX_NAMED { ", ..." } else { "" };
    let (count, total, names) = (failed.len(), plan.files.len(), names.join(", "));
    let what =
        format!("{count} of {total} files cannot be read: {names}{more}; the others were copied");
    Err(Failure::new(exit, what))
}

fn sync_contents(file: &fs::File) -> io::Result<()> {
    match file.sync_all() {
        // The file system has no syncs.
        Err(error) if error.kind() == InvalidInput => Ok(()),
        synced => synced,
    }
}

/// Makes the new names durable, because the user may delete the sources next.
fn sync_names(plan: &Plan) -> Result<()> {
    let items = plan.directories.iter().chain(&plan.files).chain(&plan.symlinks);
    let folders = BTreeSet::from_iter(items.filter_map(|item| item.local.parent()));
    for folder in folders {
        // The parent of a bare name is empty.
        let folder = folder.join(".");
        match sync_dir(&folder) {
            // A drop folder cannot be opened, and some network file systems sync no folders.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput) => {}
            synced => synced.about(folder.display())?,
        }
    }
    Ok(())
}

/// Makes a directory that its owner can fill, and that others can see no more of than the original.
fn make_directory(item: &Item) -> io::Result<()> {
    // The folder that the user has named keeps its mode.
    if item.times.is_none() {
        return Ok(());
    }
    if item.local.is_dir() {
        // The directory may be all that protects the files, so it closes before they arrive.
        let closed = set_directory_mode(item, 0o700);
        let present = fs::metadata(&item.local)?;
        let stays_open = present.mode() & GROUP_OR_OTHERS_ENTER & !item.mode != 0;
        // In the user's own directory, a failure means that the file system has no modes.
        if closed.is_err() && stays_open && present.uid() != own_uid() {
            let why = "belongs to another user, and would show the files to users whom the source keeps out; copy to another place";
            return Err(io::Error::new(PermissionDenied, why));
        }
        warn(item, closed);
        return Ok(());
    }
    item.local.parent().map(fs::create_dir_all).transpose()?;
    DirBuilder::new().recursive(true).mode(item.mode_of_copy(None) | 0o700).create(&item.local)
}

/// Narrows the mode of an existing directory to that of its source, but gives it the rights `added`.
fn set_directory_mode(item: &Item, added: u32) -> io::Result<()> {
    let present = fs::metadata(&item.local)?.mode() & 0o7777;
    let mode = item.mode_of_copy(Some(present)) | present & SET_GROUP_ID | added;
    // Only the owner may set the mode, even to the same value.
    if mode == present {
        return Ok(());
    }
    fs::set_permissions(&item.local, Permissions::from_mode(mode))
}

fn make_symlink(item: &Item) -> io::Result<()> {
    let Item { local, kind: Kind::Symlink(target), .. } = item else { return Ok(()) };
    let draft = tempfile::Builder::new().make_in(local.parent().unwrap_or(local), |name| {
        symlink(OsStr::from_bytes(target), name)
    })?;
    keep_times(item, draft.path());
    Ok(draft.into_temp_path().persist(local)?)
}

fn keep_times(item: &Item, copy: &std::path::Path) {
    if let Some(times) = item.times {
        warn(item, times.set_locally(copy));
    }
}

/// Some local file systems have no modes or times, so a failure to set them is only a warning.
fn warn(item: &Item, result: io::Result<()>) {
    if let Err(error) = result {
        note!("{}: cannot set the mode and times: {error}", one_line(item.local.display()));
    }
}

/// Creates the file that gets the name of `item` later. It has its final owner and mode before any
/// byte is written.
fn create_draft(item: &Item) -> io::Result<NamedTempFile> {
    let folder = item.local.parent().unwrap_or(&item.local);
    let create = |mode| {
        tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder)
    };
    let Ok(old) = item.local.symlink_metadata() else { return create(item.mode_of_copy(None)) };
    let mode = item.mode_of_copy(Some(old.mode()));

    // In a folder like /tmp, any user could create the name first, and so get a private file.
    if old.uid() != own_uid() && fs::metadata(folder.join("."))?.mode() & 0o002 != 0 {
        return create(mode & item.mode_of_copy(None));
    }
    let draft = create(mode & 0o600)?;
    warn(item, take_over(draft.as_file(), old.uid(), old.gid(), mode));
    Ok(draft)
}

/// Copies one file. The outer error is local, and the inner one is the file system's.
async fn download(
    client: &Client,
    detector: &LossDetector,
    item: &Item,
    is_synced: bool,
    progress: &ProgressBar,
) -> io::Result<std::result::Result<(), Error>> {
    let Item { local, path, .. } = item;
    let open = async {
        let file = client.file(path, &client.stat(path).await?)?.pinned(u64::MAX).await;
        detector.check(&file, 0..u64::MAX).await.map(|()| file.unmixed().reader(0..u64::MAX))
    };
    let mut reader = match open.await {
        Ok(reader) => reader,
        Err(error) => return Ok(Err(error)),
    };
    // The draft's name stays in this task, so that an interruption removes the file at once.
    let (mut file, draft) = create_draft(item)?.into_parts();
    loop {
        let piece = match reader.next().await {
            Ok(Some(piece)) => piece,
            Ok(None) => {
                keep_times(item, &draft);
                // Without the sync, a power cut could leave an empty file in place of the old one.
                if is_synced {
                    blocking(move || sync_contents(&file)).await?;
                }
                return Ok(Ok(draft.persist(local)?));
            }
            Err(error) => return Ok(Err(error)),
        };
        progress.inc(piece.len() as u64);
        file = blocking(move || file.write_all(&piece).map(|()| file)).await?;
    }
}

async fn plan(
    client: &Client,
    sources: Vec<Path>,
    to: &std::path::Path,
    flags: CopyArgs,
) -> Result<Plan> {
    if sources.len() > 1 && !to.is_dir() {
        return refuse(to.display(), NEEDS_DIRECTORY);
    }
    let (mut plan, mut stack, mut taken) = (Plan::default(), Vec::new(), BTreeSet::new());
    for from in sources {
        let mut local = to.to_owned();
        local.extend(from.name().filter(|_| to.is_dir()));
        if !taken.insert(local.clone()) {
            return refuse(local.display(), SAME_NAME);
        }
        let entry = entry::at(client, &from).await?;
        match entry.kind {
            Kind::File => {}
            Kind::Directory | Kind::Symlink(_) if flags.recursive => {}
            Kind::Directory => return refuse(from, NEEDS_RECURSIVE),
            Kind::Symlink(_) => {
                return refuse(from, &format!("is {}, which -r copies", in_words(&entry.kind)));
            }
            kind => return refuse(from, &format!("is {}, which has no contents", in_words(&kind))),
        }
        stack.push((local, from, entry));
    }
    while let Some((local, path, entry)) = stack.pop() {
        // The root is copied into the folder that the user has named, which keeps its attributes.
        let is_named_folder = local == to && to.is_dir();
        let times = (flags.recursive && !is_named_folder).then(|| Times::from(&entry));
        let mode = entry.mode.into();
        let item =
            Item { local, path, bytes: entry.status.length(), kind: entry.kind, mode, times };
        if !is_named_folder {
            check_destination(&item, flags)?;
        }
        match &item.kind {
            Kind::File => plan.files.push(item),
            Kind::Symlink(_) => plan.symlinks.push(item),
            Kind::Directory => {
                for (name, entry) in entry::list(client, &item.path).await? {
                    // Joining checks the name, so it cannot lead out of the local folder.
                    let child = item.path.join(&name).about(&name)?;
                    stack.push((item.local.join(name), child, entry));
                }
                note_snapshots(client, &item.path).await?;
                plan.directories.push(item);
            }
            kind => note!("{} is left out: it is {}", one_line(&item.path), in_words(kind)),
        }
    }
    Ok(plan)
}

/// Checks what has the local name of `item` now.
fn check_destination(item: &Item, flags: CopyArgs) -> Result<()> {
    let Ok(found) = item.local.symlink_metadata() else { return Ok(()) };
    let why = match item.kind {
        Kind::Directory if found.is_symlink() => "is a symbolic link, which `get` does not follow",
        Kind::File if !found.is_file() => NOT_A_FILE,
        Kind::Symlink(_) if !found.is_file() && !found.is_symlink() => NOT_A_FILE,
        Kind::File | Kind::Symlink(_) if !flags.force => NEEDS_FORCE,
        _ => return Ok(()),
    };
    refuse(item.local.display(), why)
}

async fn note_snapshots(client: &Client, directory: &Path) -> Result<()> {
    if let Ok(hidden) = directory.join(SNAPSHOTS)
        && let Some(status) = client.find(&hidden).await.about(&hidden)?
        && (!status.is_directory() || status.size > 0)
    {
        note!("{} is left out: name it in a `get -r` of its own", one_line(hidden));
    }
    Ok(())
}
