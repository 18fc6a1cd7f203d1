//! `put` and `get`. The whole tree is checked before anything is copied, and each file is written under
//! another name and renamed when it is complete.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::{ProgressBar, ProgressStyle};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_files::wire::random;
use synod_files::{Change, Client, Error, Layout, Path};
use tokio::time::timeout;

use crate::args::How;
use crate::show::one_line;
use crate::stream::{blocking, upload};
use crate::{About, failure, inside};

/// Small files wait for syncs most of the time, so several are copied at once.
const PARALLEL: usize = 8;
/// How long a `put` that has failed may take to remove its unfinished files.
const CLEANUP: Duration = Duration::from_secs(3);

/// What is to be copied, each with its local name and its path.
#[derive(Default)]
struct Plan {
    directories: Vec<(PathBuf, Path)>,
    files: Vec<(PathBuf, Path)>,
    bytes: u64,
}

impl Plan {
    /// Copies each file, until one fails or the user interrupts.
    async fn run(
        &self,
        copy: impl AsyncFn(&(PathBuf, Path), &ProgressBar) -> Result<()>,
    ) -> Result<()> {
        let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes}, {bytes_per_sec}");
        let progress =
            ProgressBar::new(self.bytes).with_style(style.expect("the template is valid"));
        let (files, mut stop) = (stream::iter(&self.files).map(Ok), Stop::listen()?);
        let copied = tokio::select! {
            copied = files.try_for_each_concurrent(PARALLEL, |file| copy(file, &progress)) => copied,
            () = stop.asked() => Err(Failure::new(Exit::NotDone, "interrupted; complete files are kept")),
        };
        progress.finish_and_clear();
        copied
    }
}

fn refuse<T>(subject: impl std::fmt::Display, why: &str) -> Result<T> {
    Err(failure(Exit::Usage, subject, format!("{why}; nothing was changed")))
}

const NEEDS_RECURSIVE: &str = "is a directory, which -r copies";
const NEEDS_FORCE: &str = "already exists, and --force replaces only a file";

pub(crate) async fn put(
    client: &Client,
    local: PathBuf,
    to: Path,
    how: How,
    layout: Layout,
) -> Result<()> {
    let plan = if local.as_os_str() == "-" {
        Plan { files: vec![(local, to)], ..Plan::default() }
    } else {
        let to = inside(client, to, local.file_name().and_then(|name| name.to_str())).await?;
        plan_put(local, to, how)?
    };
    for (_, path) in &plan.files {
        if client.find(path).await.about(path)?.is_some_and(|it| it.is_directory() || !how.force) {
            return refuse(path, NEEDS_FORCE);
        }
    }
    for (_, path) in &plan.directories {
        client.make_directory(path).await.about(path)?;
    }
    let unfinished = RefCell::new(BTreeSet::new());
    let copied = plan.run(async |(local, path), progress| {
        let source: Box<dyn Read + Send> = match local.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(fs::File::open(local).about(local.display())?),
        };
        let draft = path.parent().join(&format!(".put-{:016x}", random())).about(path)?;
        unfinished.borrow_mut().insert(draft.clone());
        let file = client.create(&draft, layout).await.about(path)?;
        // Whatever was written goes with the draft.
        let explain = |error| match error {
            Error::Partial(_, cause) => Err(*cause).about(path),
            error => Err(error).about(path),
        };
        upload(source, file.writer(0), explain, progress).await?;
        client
            .change(&draft, Change::Rename { to: path.clone(), replace: how.force })
            .await
            .about(path)?;
        unfinished.borrow_mut().remove(&draft);
        Ok(())
    });
    let copied = copied.await;
    let cleanup = async {
        for draft in unfinished.take() {
            for change in [Change::Delete { recursive: false }, Change::Purge] {
                // It may never have been made. The failure to report is that of the copy.
                client.change(&draft, change).await.ok();
            }
        }
    };
    if timeout(CLEANUP, cleanup).await.is_err() {
        note!("unfinished files named .put-* may be left");
    }
    copied
}

fn plan_put(local: PathBuf, to: Path, how: How) -> Result<Plan> {
    let (mut plan, mut stack) = (Plan::default(), vec![(local, to)]);
    while let Some((local, path)) = stack.pop() {
        let metadata =
            fs::metadata(&local).or_else(|error| refuse(local.display(), &error.to_string()))?;
        if !metadata.is_dir() {
            plan.bytes += metadata.len();
            plan.files.push((local, path));
            continue;
        }
        if !how.recursive {
            return refuse(local.display(), NEEDS_RECURSIVE);
        }
        for entry in fs::read_dir(&local).about(local.display())? {
            let entry = entry.about(local.display())?;
            let (child, kind) = (entry.path(), entry.file_type().about(local.display())?);
            if !kind.is_dir() && !kind.is_file() {
                note!(
                    "{} is left out: it is neither a plain file nor a folder",
                    one_line(child.display())
                );
                continue;
            }
            let name = entry
                .file_name()
                .into_string()
                .or_else(|_| refuse(child.display(), "its name is not UTF-8"))?;
            stack.push((child, path.join(&name).about(&name)?));
        }
        plan.directories.push((local, path));
    }
    Ok(plan)
}

pub(crate) async fn get(client: &Client, from: Path, mut to: PathBuf, how: How) -> Result<()> {
    if to.is_dir() {
        to.extend(from.name());
    }
    let plan = plan_get(client, from, to, how).await?;
    for (local, _) in &plan.directories {
        fs::create_dir_all(local).about(local.display())?;
    }
    let copied = plan.run(async |(local, path), progress| {
        let mut reader = client.open(path).await.about(path)?.reader(0..u64::MAX);
        let mut draft = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(local.parent().unwrap_or(local))
            .about(local.display())?
            .into_parts();
        while let Some(piece) = reader.next().await.about(path)? {
            progress.inc(piece.len() as u64);
            // The name stays here, so that an interruption removes the file at once.
            let mut file = draft.0;
            draft.0 = blocking(move || file.write_all(&piece).map(|()| file))
                .await
                .about(local.display())?;
        }
        draft.1.persist(local).map_err(io::Error::from).about(local.display())
    });
    copied.await
}

async fn plan_get(client: &Client, from: Path, to: PathBuf, how: How) -> Result<Plan> {
    let status = client.status(&from).await.about(&from)?;
    let (mut plan, mut stack) = (Plan::default(), vec![(to, from, status)]);
    while let Some((local, path, status)) = stack.pop() {
        if !status.is_directory() {
            if local.symlink_metadata().is_ok_and(|it| !it.is_file() || !how.force) {
                return refuse(local.display(), NEEDS_FORCE);
            }
            plan.bytes = plan.bytes.saturating_add(status.size);
            plan.files.push((local, path));
            continue;
        }
        if !how.recursive {
            return refuse(path, NEEDS_RECURSIVE);
        }
        for (name, status) in client.list(&path).await.about(&path)? {
            // Joining checks the name, so it cannot lead out of the local folder.
            let child = path.join(&name).about(&name)?;
            stack.push((local.join(name), child, status));
        }
        plan.directories.push((local, path));
    }
    Ok(plan)
}
