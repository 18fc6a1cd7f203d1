//! `put`. Each file is written under another name and renamed when it is complete.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::{Value, json};
use synod_cli::exit::Result;
use synod_cli::note;
use synod_files::{Change, Client, Error, Layout, Path, check_visible};
use tokio::sync::RwLock;
use tokio::time::timeout;

use crate::About;
use crate::args::CopyArgs;
use crate::draft::{self, CLEANUP};
use crate::plan::{
    NEEDS_DIRECTORY, NEEDS_FORCE, NEEDS_RECURSIVE, NOT_A_FILE, Plan, SAME_NAME, refuse,
};
use crate::show::one_line;
use crate::stream::upload;

/// Returns a summary for JSON output. After a failure, only complete files and their directories remain.
pub(crate) async fn put(
    client: &Client,
    sources: Vec<PathBuf>,
    to: Path,
    flags: CopyArgs,
    layout: Layout,
) -> Result<Value> {
    let roots = destinations(client, sources, &to).await?;
    let path = if let [(_, path)] = &roots[..] { path.clone() } else { to };
    let plan = plan_put(roots, flags)?;
    for (_, path) in plan.directories.iter().chain(&plan.files) {
        check_visible(path).about(path)?;
    }
    for (_, path) in &plan.files {
        match client.find(path).await.about(path)? {
            Some(found) if found.is_directory() => return refuse(path, NOT_A_FILE),
            Some(_) if !flags.force => return refuse(path, NEEDS_FORCE),
            Some(_) | None => {}
        }
    }
    // The missing parents are created with the first file or directory.
    let (mut created, mut parent) = (BTreeSet::new(), path.parent());
    while parent != Path::root() && client.find(&parent).await == Ok(None) {
        created.insert(parent.clone());
        parent = parent.parent();
    }
    let copied = async {
        for (_, path) in &plan.directories {
            if created.contains(&path.parent()) || client.find(path).await.about(path)?.is_none() {
                created.insert(path.clone());
            }
            client.make_directory(path).await.about(path)?;
        }
        upload_files(client, &plan, flags, layout).await
    };
    let copied = copied.await;
    if copied.is_err() {
        draft::discard_directories(client, created.iter()).await;
    }
    let mut summary = copied?;
    summary["path"] = json!(path);
    Ok(summary)
}

/// Pairs each source with its path. As with `cp`, a directory means the entry of the source's name in it.
async fn destinations(
    client: &Client,
    sources: Vec<PathBuf>,
    to: &Path,
) -> Result<Vec<(PathBuf, Path)>> {
    let is_directory = client.find(to).await.about(to)?.is_some_and(|found| found.is_directory());
    if sources.len() > 1 && !is_directory {
        return refuse(to, NEEDS_DIRECTORY);
    }
    let (mut roots, mut taken) = (Vec::new(), BTreeSet::new());
    for local in sources {
        let path = match local.file_name().and_then(|name| name.to_str()) {
            Some(name) if is_directory && local.as_os_str() != "-" => to.join(name).about(name)?,
            _ => to.clone(),
        };
        if !taken.insert(path.clone()) {
            return refuse(path, SAME_NAME);
        }
        roots.push((local, path));
    }
    Ok(roots)
}

async fn upload_files(
    client: &Client,
    plan: &Plan,
    flags: CopyArgs,
    layout: Layout,
) -> Result<Value> {
    let (unfinished, creating) = (RefCell::new(BTreeSet::new()), Arc::new(RwLock::new(())));
    let copied = plan.run(async |(local, path), progress| {
        let source: Box<dyn Read + Send> = match local.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(fs::File::open(local).about(local.display())?),
        };
        let draft = draft::beside(path).about(path)?;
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
    let drafts = unfinished.take();
    join_all(drafts.iter().map(|draft| draft::discard(client, draft, is_settled))).await;
    copied
}

fn plan_put(mut stack: Vec<(PathBuf, Path)>, flags: CopyArgs) -> Result<Plan> {
    let mut plan = Plan::default();
    while let Some((local, path)) = stack.pop() {
        if local.as_os_str() == "-" {
            plan.files.push((local, path));
            continue;
        }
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
