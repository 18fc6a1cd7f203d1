//! `get`. Each file is written under another name and renamed when it is complete. A lost file does not
//! keep the others from being copied.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use indicatif::ProgressBar;
use synod_cli::exit::{Failure, Result};
use synod_cli::note;
use synod_files::{Client, Error, LossDetector, Path, Refusal, SNAPSHOTS};

use crate::About;
use crate::args::CopyArgs;
use crate::pattern::{expand, for_each};
use crate::plan::{
    NEEDS_DIRECTORY, NEEDS_FORCE, NEEDS_RECURSIVE, NOT_A_FILE, Plan, SAME_NAME, refuse,
};
use crate::show::{done, one_line};
use crate::stream::{blocking, cat};

/// Maximum number of files in the final error. Every file is also named when it fails.
const MAX_NAMED: usize = 20;

pub(crate) async fn get(
    client: &Client,
    from: Path,
    to: PathBuf,
    flags: CopyArgs,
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
    for (local, _) in &plan.directories {
        fs::create_dir_all(local).about(local.display())?;
    }
    let (detector, failed) = (LossDetector::new(client), RefCell::new(Vec::new()));
    let copied = plan.run(async |(local, path), progress| {
        let downloaded = download(client, &detector, path, local, progress).await;
        let Err(error) = downloaded.about(local.display())? else { return Ok(()) };
        // The user may have deleted the file since it was listed.
        let is_gone = error == Error::Refused(Refusal::NotFound);
        let goes_on = plan.files.len() > 1 && (is_gone || detector.is_loss(&error).await);
        match Err(error).about(path) {
            Err(failure) if goes_on => {
                progress.suspend(|| note!("{}", failure.what));
                failed.borrow_mut().push((one_line(path), failure.exit));
                Ok(())
            }
            failure => failure,
        }
    });
    let mut summary = copied.await?;
    summary["local"] = to.to_string_lossy().into();
    let mut failed = failed.into_inner();
    failed.sort_by(|a, b| a.0.cmp(&b.0));
    let Some(&(_, exit)) = failed.first() else {
        done(json, &summary);
        return Ok(());
    };
    let names: Vec<_> = failed.iter().take(MAX_NAMED).map(|(name, _)| name.as_str()).collect();
    let more = if failed.len() > MAX_NAMED { ", ..." } else { "" };
    let (count, total, names) = (failed.len(), plan.files.len(), names.join(", "));
    let what =
        format!("{count} of {total} files cannot be read: {names}{more}; the others were copied");
    Err(Failure::new(exit, what))
}

/// Copies one file. The outer error is local, and the inner one is the file system's.
async fn download(
    client: &Client,
    detector: &LossDetector,
    path: &Path,
    local: &std::path::Path,
    progress: &ProgressBar,
) -> io::Result<std::result::Result<(), Error>> {
    let open = async {
        let file = client.open(path).await?;
        detector.check(&file, 0..u64::MAX).await.map(|()| file.reader(0..u64::MAX))
    };
    let mut reader = match open.await {
        Ok(reader) => reader,
        Err(error) => return Ok(Err(error)),
    };
    // The draft's name stays in this task, so that an interruption removes the file at once.
    let (mut file, draft) = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(local.parent().unwrap_or(local))?
        .into_parts();
    loop {
        let piece = match reader.next().await {
            Ok(Some(piece)) => piece,
            Ok(None) => return Ok(Ok(draft.persist(local)?)),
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
        let status = client.status(&from).await.about(&from)?;
        stack.push((local, from, status));
    }
    while let Some((local, path, status)) = stack.pop() {
        if !status.is_directory() {
            match local.symlink_metadata() {
                Ok(found) if !found.is_file() => return refuse(local.display(), NOT_A_FILE),
                Ok(_) if !flags.force => return refuse(local.display(), NEEDS_FORCE),
                Ok(_) | Err(_) => {}
            }
            plan.bytes = plan.bytes.saturating_add(status.size);
            plan.files.push((local, path));
            continue;
        }
        if !flags.recursive {
            return refuse(path, NEEDS_RECURSIVE);
        }
        for (name, status) in client.list(&path).await.about(&path)? {
            // Joining checks the name, so it cannot lead out of the local folder.
            let child = path.join(&name).about(&name)?;
            stack.push((local.join(name), child, status));
        }
        if let Ok(hidden) = path.join(SNAPSHOTS)
            && let Some(status) = client.find(&hidden).await.about(&hidden)?
            && (!status.is_directory() || status.size > 0)
        {
            note!("{} is left out: name it in a `get -r` of its own", one_line(hidden));
        }
        plan.directories.push((local, path));
    }
    Ok(plan)
}
