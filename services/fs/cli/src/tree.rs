//! Changes of the tree that move no bytes: `mkdir`, `cp`, `mv`, `rm` and `trash --empty`.

use serde_json::json;
use synod_cli::exit::{Exit, Result};
use synod_fs_client::{
    Access, Attribute, Change, Client, Error, Path, Refusal, Status, check_visible,
};
use synod_io::mode;

use crate::args::CpArgs;
use crate::destination::Destination;
use crate::draft;
use crate::pattern::{expand, for_each};
use crate::plan::{NEEDS_DIRECTORY, NEEDS_RECURSIVE, refuse};
use crate::show::done;
use crate::{About, failure, inside};

pub(crate) async fn make_directories(client: &Client, paths: &[Path], json: bool) -> Result<()> {
    let make_one = async |path: &Path| {
        client.make_directory(path).await.about(path)?;
        done(json, &json!({ "path": path }));
        Ok(())
    };
    for_each(paths, make_one, json).await
}

pub(crate) async fn remove(
    client: &Client,
    patterns: &[Path],
    recursive: bool,
    if_exists: bool,
    json: bool,
) -> Result<()> {
    let remove_one = async |path: &Path| {
        let existed = match client.change(path, Change::Delete { recursive }).await {
            Err(Error::Refused(Refusal::NotFound)) if if_exists => false,
            deleted => deleted.about(path).map(|()| true)?,
        };
        done(json, &json!({ "path": path, "existed": existed }));
        Ok(())
    };
    for_each(&expand(client, patterns).await?, remove_one, json).await
}

pub(crate) async fn purge(client: &Client, path: &Path, json: bool) -> Result<()> {
    let existed = match client.change(path, Change::Purge).await {
        Err(Error::Refused(Refusal::NotFound)) => false,
        purged => purged.about(path).map(|()| true)?,
    };
    done(json, &json!({ "path": path, "existed": existed }));
    Ok(())
}

pub(crate) async fn rename(
    client: &Client,
    patterns: &[Path],
    to: &Destination,
    replace: bool,
    json: bool,
) -> Result<()> {
    let rename_one = async |from: &Path| {
        if client.find(from).await.about(from)?.is_some_and(|found| !found.is_directory()) {
            to.check_for_file(client).await?;
        }
        let to = inside(client, to.path.clone(), from.name()).await?;
        if check_visible(from).is_ok() {
            check_visible(&to).about(&to)?;
        }
        let change = Change::Rename { to: to.clone(), replace };
        let both = format!("{from} to {to}");
        match client.change(from, change).await {
            Err(Error::Refused(exists @ Refusal::Exists)) if !replace => {
                let why = format!("{exists}; --force replaces a file");
                return Err(failure(Exit::NotDone, both, why));
            }
            renamed => renamed.about(both)?,
        }
        done(json, &json!({ "from": from, "to": to }));
        Ok(())
    };
    for_each(&sources(client, patterns, &to.path).await?, rename_one, json).await
}

pub(crate) async fn copy(client: &Client, args: &CpArgs, json: bool) -> Result<()> {
    let copy_one = async |from: &Path| {
        let status = client.status(from).await.about(from)?;
        if status.is_directory() && !args.recursive {
            return refuse(from, NEEDS_RECURSIVE);
        }
        if !status.is_directory() {
            args.to.check_for_file(client).await?;
        }
        let to = inside(client, args.to.path.clone(), from.name()).await?;
        check_visible(&to).about(&to)?;
        if to.starts_with(from) {
            return refuse(from, "cannot be copied onto or into itself");
        }
        merge(client, from.clone(), status, to.clone(), !args.no_clobber).await?;
        done(json, &json!({ "from": from, "to": to }));
        Ok(())
    };
    for_each(&sources(client, &args.from, &args.to.path).await?, copy_one, json).await
}

/// Expands the sources of `cp` or `mv`. Several need a directory as their destination.
async fn sources(client: &Client, patterns: &[Path], to: &Path) -> Result<Vec<Path>> {
    let paths = expand(client, patterns).await?;
    if paths.len() > 1
        && !client.find(to).await.about(to)?.is_some_and(|found| found.is_directory())
    {
        return refuse(to, NEEDS_DIRECTORY);
    }
    Ok(paths)
}

/// Copies a file or tree. Where the destination is absent, one snapshot copies all that is below.
async fn merge(
    client: &Client,
    from: Path,
    status: Status,
    to: Path,
    replaces: bool,
) -> Result<()> {
    let mut stack = vec![(from, status, to)];
    while let Some((from, status, to)) = stack.pop() {
        let both = format!("{from} to {to}");
        let existing = client.find(&to).await.about(&to)?;
        match (status.is_directory(), existing.map(|found| found.is_directory())) {
            (_, None) => client.change(&from, Change::Snapshot(to)).await.about(both)?,
            (true, Some(true)) => {
                for (name, status) in client.list(&from).await.about(&from)? {
                    stack.push((
                        from.join(&name).about(&name)?,
                        status,
                        to.join(&name).about(&name)?,
                    ));
                }
            }
            (false, Some(false)) if replaces => replace(client, &from, to).await.about(both)?,
            (false, Some(false)) => {}
            (true, Some(false)) | (false, Some(true)) => {
                let why = "a file and a directory cannot replace each other";
                return Err(failure(Exit::NotDone, both, why));
            }
        }
    }
    Ok(())
}

/// Replaces the file `to` atomically with a copy of `from`, whose mode is no wider than either's.
async fn replace(client: &Client, from: &Path, to: Path) -> std::result::Result<(), Error> {
    let draft = draft::beside(&to)?;
    let replace = async {
        client.change(from, Change::Snapshot(draft.clone())).await?;
        let copied = Access::clone(&client.status(&draft).await?.access);
        let old_mode = client.status(&to).await?.access.mode;
        let mode = mode::of_merged(copied.mode.into(), old_mode.into()) as u16;
        if mode != copied.mode {
            let narrow = Attribute::Access { to: Access { mode, ..copied.clone() }, from: copied };
            client.change(&draft, Change::Set(vec![narrow])).await?;
        }
        client.change(&draft, Change::Rename { to, replace: true }).await
    };
    let replaced = replace.await;
    if replaced.is_err() {
        draft::discard(client, &draft, true).await;
    }
    replaced
}
