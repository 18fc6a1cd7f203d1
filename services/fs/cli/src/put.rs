//! `put`. Each file is written under another name and renamed when it is complete.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synod_cli::exit::Result;
use synod_cli::note;
use synod_files::{Change, Client, Error, Layout, Path, Refusal, check_visible};
use synod_io::random;
use tokio::sync::RwLock;
use tokio::time::timeout;

use crate::args::CopyArgs;
use crate::plan::{NEEDS_FORCE, NEEDS_RECURSIVE, Plan, refuse};
use crate::show::one_line;
use crate::stream::upload;
use crate::{About, inside};

/// Timeout for removing an unfinished file after a failure.
const CLEANUP: Duration = Duration::from_secs(5);

pub(crate) async fn put(
    client: &Client,
    local: PathBuf,
    to: Path,
    flags: CopyArgs,
    layout: Layout,
) -> Result<()> {
    let plan = if local.as_os_str() == "-" {
        Plan { files: vec![(local, to)], ..Plan::default() }
    } else {
        let to = inside(client, to, local.file_name().and_then(|name| name.to_str())).await?;
        plan_put(local, to, flags)?
    };
    for (_, path) in plan.directories.iter().chain(&plan.files) {
        check_visible(path).about(path)?;
    }
    for (_, path) in &plan.files {
        if client
            .find(path)
            .await
            .about(path)?
            .is_some_and(|found| found.is_directory() || !flags.force)
        {
            return refuse(path, NEEDS_FORCE);
        }
    }
    for (_, path) in &plan.directories {
        client.make_directory(path).await.about(path)?;
    }
    let (unfinished, creating) = (RefCell::new(BTreeSet::new()), Arc::new(RwLock::new(())));
    let copied = plan.run(async |(local, path), progress| {
        let source: Box<dyn Read + Send> = match local.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(fs::File::open(local).about(local.display())?),
        };
        let draft = path.parent().join(&format!(".put-{:016x}", random::u64())).about(path)?;
        unfinished.borrow_mut().insert(draft.clone());
        // A cancelled creation could take effect after the cleanup, so it always runs to its end.
        let (guard, creator, name) =
            (creating.clone().read_owned().await, client.clone(), draft.clone());
        let creation = tokio::spawn(async move {
            let _guard = guard;
            creator.create(&name, layout).await
        });
        let file = creation.await.expect("creating a file does not panic").about(path)?;
        // A partial write does not matter, because the draft is removed.
        let explain = |error| match error {
            Error::Partial(_, cause) => Err(*cause).about(path),
            error => Err(error).about(path),
        };
        upload(source, file.writer(0), explain, progress).await?;
        client
            .change(&draft, Change::Rename { to: path.clone(), replace: flags.force })
            .await
            .about(path)?;
        unfinished.borrow_mut().remove(&draft);
        Ok(())
    });
    let copied = copied.await;
    let is_settled = timeout(CLEANUP, creating.write()).await.is_ok();
    let cleanup = async |draft: Path| {
        if timeout(CLEANUP, discard(client, &draft)).await != Ok(Ok(())) || !is_settled {
            note!("the unfinished file {} may be left", one_line(draft));
        }
    };
    join_all(unfinished.take().into_iter().map(cleanup)).await;
    copied
}

/// Permanently removes a draft, if it exists.
async fn discard(client: &Client, draft: &Path) -> std::result::Result<(), Error> {
    for change in [Change::Delete { recursive: false }, Change::Purge] {
        match client.change(draft, change).await {
            Ok(()) | Err(Error::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn plan_put(local: PathBuf, to: Path, flags: CopyArgs) -> Result<Plan> {
    let (mut plan, mut stack) = (Plan::default(), vec![(local, to)]);
    while let Some((local, path)) = stack.pop() {
        let metadata =
            fs::metadata(&local).or_else(|error| refuse(local.display(), &error.to_string()))?;
        if !metadata.is_dir() {
            plan.bytes += metadata.len();
            plan.files.push((local, path));
            continue;
        }
        if !flags.recursive {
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
