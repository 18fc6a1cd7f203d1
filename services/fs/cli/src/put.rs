//! `put`. A file gets its name only when it is complete: together with its contents if it is short
//! and new, and otherwise by a rename.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::json;
use synod_cli::exit::Result;
use synod_cli::note;
use synod_cli::output::{confirm, print_json};
use synod_fs_client::inode::{Kind, Make, Owner, Stat, Update};
use synod_fs_client::{
    Access, Change, Client, Error, Layout, Path, Refusal, check_visible, staging,
};
use tokio::sync::RwLock;
use tokio::time::timeout;

use crate::args::CopyArgs;
use crate::draft::{self, CLEANUP};
use crate::plan::{
    Copied, Item, NEEDS_DIRECTORY, NEEDS_RECURSIVE, PARALLEL, Plan, SAME_NAME, refuse,
};
use crate::resume::{self, Existing};
use crate::show::one_line;
use crate::stream::{blocking, upload};
use crate::times::Times;
use crate::{About, user};

/// The pieces of a lone file that are written at a time. Several files share their syncs anyway.
const OVERLAPPING_PIECES: usize = 3;

/// The sources, each with its path.
struct Roots {
    pairs: Vec<(PathBuf, Path)>,
    /// The [marker](resume::marker), if a folder is copied under a new name.
    marker: Option<Path>,
}

#[derive(Serialize)]
pub(crate) struct Uploaded {
    #[serde(flatten)]
    copied: Copied,
    path: Path,
    /// The number of files that an earlier run has finished.
    skipped: usize,
}

impl Uploaded {
    pub(crate) fn print(&self, json: bool) {
        if json {
            print_json(&json!(self));
        } else {
            confirm(format_args!("written to {}", one_line(self.path.as_str())));
        }
    }
}

/// After a failure, only complete files and their directories remain.
pub(crate) async fn put(
    client: &Client,
    sources: Vec<PathBuf>,
    to: Path,
    flags: CopyArgs,
    layout: Layout,
) -> Result<Uploaded> {
    let Roots { pairs, marker } = destinations(client, sources, &to).await?;
    let roots: Vec<Path> = pairs.iter().map(|(_, path)| path.clone()).collect();
    let path = if let [path] = &roots[..] { path.clone() } else { to };
    let mut plan = plan_put(pairs, flags)?;
    for Item { path, .. } in plan.directories.iter().chain(&plan.files).chain(&plan.symlinks) {
        check_visible(path).about(path)?;
    }
    let existing = Existing::find(client, &plan, &roots).await?;
    let skipped = existing.skip_finished(client, &mut plan, flags).await?;
    if !flags.force {
        for draft in existing.drafts(&plan) {
            draft::discard(client, draft, true).await;
        }
    }
    // The missing parents are created with the first file or directory.
    let (mut created, mut parent) = (BTreeSet::new(), path.parent());
    while parent != Path::root() && client.find(&parent).await == Ok(None) {
        created.insert(parent.clone());
        parent = parent.parent();
    }
    // `put -r . /existing` adds to a directory that is no copy of the folder.
    let is_copy = |item: &Item| {
        marker.is_some() || item.local.file_name().is_some() || !existing.contains(&item.path)
    };
    let copied = async {
        for item @ Item { path, times, .. } in &plan.directories {
            let mode = existing.mode_of_copy(item);
            if !existing.is_directory(path) {
                if !existing.contains(path) {
                    created.insert(path.clone());
                }
                make_directory(client, path, mode, marker.as_ref()).await.about(path)?;
            } else if let Some(times) = times.filter(|_| is_copy(item) && existing.narrows(item)) {
                // The directory may be all that protects the files, so it closes before they arrive.
                times.set(client, path, mode).await.about(path)?;
            }
        }
        make_symlinks(client, &plan, flags).await?;
        upload_files(client, &plan, &existing, flags, layout).await
    };
    let copied = copied.await;
    if copied.is_err() {
        clean_up(client, &created, marker.as_ref()).await;
    }
    let copied = copied?;
    plan.directories.retain(is_copy);
    finish_directories(client, &plan.directories, &existing, marker.as_ref()).await?;
    Ok(Uploaded { copied, path, skipped })
}

/// Pairs each source with its path. As with `cp`, a directory means the entry of the source's name in it.
async fn destinations(client: &Client, sources: Vec<PathBuf>, to: &Path) -> Result<Roots> {
    let found = client.find(to).await.about(to)?;
    let is_directory = found.as_ref().is_some_and(synod_fs_client::Status::is_directory);
    if let [local] = &sources[..]
        && local.is_dir()
        && let Some(marker) = resume::marker(local, to)
        && (found.is_none() || client.find(&marker).await.about(to)?.is_some())
    {
        return Ok(Roots { pairs: vec![(local.clone(), to.clone())], marker: Some(marker) });
    }
    if sources.len() > 1 && !is_directory {
        return refuse(to, NEEDS_DIRECTORY);
    }
    let (mut pairs, mut taken) = (Vec::new(), BTreeSet::new());
    for local in sources {
        let path = match local.file_name().and_then(|name| name.to_str()) {
            Some(name) if is_directory && local.as_os_str() != "-" => to.join(name).about(name)?,
            _ => to.clone(),
        };
        if !taken.insert(path.clone()) {
            return refuse(path, SAME_NAME);
        }
        pairs.push((local, path));
    }
    Ok(Roots { pairs, marker: None })
}

async fn make_directory(
    client: &Client,
    path: &Path,
    mode: u16,
    marker: Option<&Path>,
) -> std::result::Result<(), Error> {
    client.change(path, Change::MakeDirectory(Access::new(&user(), mode))).await?;
    let Some(marker) = marker.filter(|marker| marker.parent() == *path) else { return Ok(()) };
    match client.create(marker, Layout::default()).await {
        Err(Error::Refused(Refusal::Exists)) => Ok(()),
        created => created.map(drop),
    }
}

async fn make_symlinks(client: &Client, plan: &Plan, flags: CopyArgs) -> Result<()> {
    let make_one = async |Item { path, kind, mode, times, .. }: &Item| {
        let mut make = Make::new(path, kind.clone());
        make.update = times.as_ref().map(Times::as_update).unwrap_or_default();
        make.update.mode = Some(*mode as u16);
        (make.update.owner, make.replace) = (Some(Owner { name: user(), id: None }), flags.force);
        client.make(make).await.about(path).map(drop)
    };
    stream::iter(&plan.symlinks).map(Ok).try_for_each_concurrent(PARALLEL, &make_one).await
}

/// Sets the modes and times of directories, which must have all their entries by now.
async fn finish_directories(
    client: &Client,
    directories: &[Item],
    existing: &Existing,
    marker: Option<&Path>,
) -> Result<()> {
    let finish = async |item @ Item { path, times, .. }: &Item| match times {
        Some(times) => times.set(client, path, existing.mode_of_copy(item)).await.about(path),
        None => Ok(()),
    };
    let Some((first, others)) = directories.split_first() else { return Ok(()) };
    stream::iter(others).map(Ok).try_for_each_concurrent(PARALLEL, &finish).await?;
    // Removing the marker changes the time of the first directory.
    if let Some(marker) = marker {
        draft::erase(client, marker).await.about(marker)?;
    }
    finish(first).await
}

/// Removes the new directories that are empty. The marker stays if there is anything to resume.
async fn clean_up(client: &Client, created: &BTreeSet<Path>, marker: Option<&Path>) {
    draft::discard_directories(client, created.iter()).await;
    let Some(marker) = marker else { return };
    let root = marker.parent();
    if created.contains(&root)
        && matches!(timeout(CLEANUP, client.status(&root)).await, Ok(Ok(status)) if status.size == 1)
    {
        draft::discard(client, marker, true).await;
        let above = created.iter().filter(|directory| root.starts_with(directory));
        draft::discard_directories(client, above).await;
    }
}

async fn upload_files(
    client: &Client,
    plan: &Plan,
    existing: &Existing,
    flags: CopyArgs,
    layout: Layout,
) -> Result<Copied> {
    let (unfinished, creating) = (RefCell::new(BTreeSet::new()), Arc::new(RwLock::new(())));
    let pieces = if plan.files.len() == 1 { OVERLAPPING_PIECES } else { 1 };
    let copied = plan.run(async |item @ Item { local, path, times, .. }, progress| {
        let mode = existing.mode_of_copy(item);
        if !existing.contains(path) && upload_whole(client, item, mode, layout).await? {
            progress.inc(item.bytes);
            return Ok(());
        }
        let source: Box<dyn Read + Send> = match local.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(fs::File::open(local).about(local.display())?),
        };
        let draft = draft::beside(path).about(path)?;
        unfinished.borrow_mut().insert(draft.clone());
        let replaced = match flags.force && times.is_none() {
            true => replaced_file(client, path).await.about(path)?,
            false => None,
        };
        let access = match &replaced {
            Some(old) => Access::clone(&old.status.access),
            None => Access::new(&user(), mode),
        };
        // A cancelled creation could take effect after the cleanup, so it always runs to its end.
        let (guard, creator, name) =
            (creating.clone().read_owned().await, client.clone(), draft.clone());
        let creation = tokio::spawn(async move {
            let _guard = guard;
            creator.create_as(&name, layout, access, false).await
        });
        let file = creation.await.expect("creating a file does not panic").about(path)?;
        // A partial write does not matter, because the draft is removed.
        let explain = |error| match error {
            Error::Partial(_, cause) => Err(*cause).about(path),
            error => Err(error).about(path),
        };
        upload(source, file.packing().writer(0).overlapping(pieces), explain, progress).await?;
        // The time is from before the upload, so the copy of a file that has changed since differs.
        if let Some(times) = times {
            times.set(client, &draft, mode).await.about(path)?;
        }
        if let Some(Stat { status, uid, gid, .. }) = replaced {
            let mut update = Update::default();
            update.owner = Some(Owner { name: status.access.owner.clone(), id: uid });
            update.group = Some(Owner { name: status.access.group.clone(), id: gid });
            client.update(&draft, update).await.about(path)?;
        }
        client
            .change(&draft, Change::Rename { to: path.clone(), replace: flags.force })
            .await
            .about(path)?;
        unfinished.borrow_mut().remove(&draft);
        Ok(())
    });
    let copied = copied.await;
    let is_settled = timeout(CLEANUP, creating.write()).await.is_ok();
    let drafts = unfinished.take();
    join_all(drafts.iter().map(|draft| draft::discard(client, draft, is_settled))).await;
    copied
}

/// Makes a short file together with its contents. Returns `false` if it must be uploaded as usual.
async fn upload_whole(client: &Client, item: &Item, mode: u16, layout: Layout) -> Result<bool> {
    let Item { local, path, times, bytes, .. } = item;
    // In a bucket, a new file that only its owner may read can count as a temporary one, and be
    // withheld from the public. A rename ends that.
    if mode & 0o077 == 0 {
        return Ok(false);
    }
    // Pipes and devices have the length 0, so only a file that can be read again gets here.
    if !(1..=staging::MAX_BYTES as u64).contains(bytes) || !client.may_stage().await.about(path)? {
        return Ok(false);
    }
    let file = fs::File::open(local).about(local.display())?;
    let mut contents = Vec::with_capacity(*bytes as usize);
    let read = blocking(move || {
        // A file that has grown beyond the limit is not staged.
        file.take(staging::MAX_BYTES as u64 + 1).read_to_end(&mut contents).map(|_| contents)
    });
    let contents = read.await.about(local.display())?;

    let mut make = Make::new(path, Kind::File);
    make.layout = layout;
    make.update = times.as_ref().map(Times::as_update).unwrap_or_default();
    make.update.mode = Some(mode);
    make.update.owner = Some(Owner { name: user(), id: None });
    match client.make_whole(make, contents.into()).await {
        // A refusal changes nothing. The usual way makes the parents, or reports it.
        Err(Error::Inode(_) | Error::Refused(_)) => Ok(false),
        made => made.map(|()| true).about(path),
    }
}

/// The file at `path`, whose owner and mode its replacement keeps, as with `cp`.
async fn replaced_file(client: &Client, path: &Path) -> std::result::Result<Option<Stat>, Error> {
    match client.stat(path).await {
        Err(Error::Refused(Refusal::NotFound)) => Ok(None),
        stat => stat.map(|stat| (stat.kind == Kind::File).then_some(stat)),
    }
}

/// Follows the symbolic links that the user has named, and no others.
fn plan_put(mut stack: Vec<(PathBuf, Path)>, flags: CopyArgs) -> Result<Plan> {
    let mut plan = Plan::default();
    while let Some((local, path)) = stack.pop() {
        if local.as_os_str() == "-" {
            plan.files.push(Item {
                local,
                path,
                kind: Kind::File,
                bytes: 0,
                mode: 0o644,
                times: None,
            });
            continue;
        }
        let metadata =
            fs::metadata(&local).or_else(|error| refuse(local.display(), &error.to_string()))?;
        let is_kept = flags.recursive && (metadata.is_dir() || metadata.is_file());
        let times = is_kept.then(|| Times::from(&metadata));
        let mode = metadata.mode();
        if !metadata.is_dir() {
            let bytes = metadata.len();
            plan.files.push(Item { local, path, kind: Kind::File, bytes, mode, times });
            continue;
        }
        if !flags.recursive {
            return refuse(local.display(), NEEDS_RECURSIVE);
        }
        for entry in fs::read_dir(&local).about(local.display())? {
            let entry = entry.about(local.display())?;
            let (child, kind) = (entry.path(), entry.file_type().about(local.display())?);
            if !kind.is_dir() && !kind.is_file() && !kind.is_symlink() {
                note!("{} is left out: it is a special file", one_line(child.display()));
                continue;
            }
            let name = entry
                .file_name()
                .into_string()
                .or_else(|_| refuse(child.display(), "its name is not UTF-8"))?;
            let path = path.join(&name).about(&name)?;
            match kind.is_symlink() {
                true => plan.symlinks.push(symlink(&child, path).about(child.display())?),
                false => stack.push((child, path)),
            }
        }
        plan.directories.push(Item { local, path, kind: Kind::Directory, bytes: 0, mode, times });
    }
    Ok(plan)
}

fn symlink(local: &std::path::Path, path: Path) -> io::Result<Item> {
    let times = Some(Times::from(&local.symlink_metadata()?));
    let kind = Kind::Symlink(local.read_link()?.into_os_string().into_vec().into());
    Ok(Item { local: local.into(), path, kind, bytes: 0, mode: 0o777, times })
}
