//! The second step of a restore. `--into` writes the data that is outside the log to a running cluster,
//! and `--abandon` gives that up.
//!
//! The backup is read twice, so that nothing of a damaged one is written.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::target::Target;
use synod_cli::{note, outln};
use synod_client::Operator;
use synod_engine::SmallSet;
use synod_http::backup::external::Source;
use synod_lifecycle::ClusterCommand;

use crate::args::{RestoreArgs, node_timeout};
use crate::folder::Contents;
use crate::restore::backup_id;
use crate::saved::{self, Reader, Saved};
use crate::survey::Survey;

/// Maximum number of refused items that are named.
const MAX_NAMED: u64 = 100;

pub(crate) async fn run(args: &RestoreArgs, cluster: &str) -> Result<Exit> {
    let refused = |why: &str| format!("{why}; nothing was changed");
    let file = &match args.file().is_dir() {
        true => choose(args.file(), &Survey::of(&args.target(cluster)?).await?)?,
        false => args.file().to_owned(),
    };
    if file.as_os_str() == "-" || file.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::usage(refused("--into reads FILE twice, so it takes no pipe")));
    }
    let saved = saved::read(file, drop)?;
    if saved.copies.is_empty() {
        let why = "this backup has no data outside the log, and all else is restored with --dir";
        return Err(Failure::usage(refused(why)));
    }
    let target = args.target(cluster)?;
    let survey = Survey::of(&target).await?;
    if let Some(only) = &args.only {
        if !unrestored(&survey).is_empty() {
            let why =
                "the cluster's restore is unfinished: leave out --only, or end it with --abandon";
            return Err(Failure::new(Exit::NotDone, refused(why)));
        }
        return crate::partial::run(args, only, (file, &saved), (&target, &survey)).await;
    }
    let unrestored = unrestored(&survey);
    for copy in &saved.copies {
        let name = copy.name;
        let why = if !survey.services().contains(name) {
            format!("this cluster has no {name}")
        } else if args.overwrite || is_awaited_by_all(&survey, name) {
            // An unrestored service has served no client, so it holds only what an earlier attempt wrote.
            continue;
        } else {
            match copy.connect(&target, &survey).is_empty().await {
                Ok(true) => continue,
                Ok(false) => format!("{name} is not empty, and only --overwrite writes there"),
                Err(why) => format!("{name}: {why}"),
            }
        };
        return Err(Failure::new(Exit::NotDone, refused(&why)));
    }
    let id = backup_id(&saved.manifest.cluster, saved.manifest.taken_ms);
    // `--overwrite` is no consent to this, because it speaks only of equal names.
    if first_step(&survey).is_some_and(|first| first != id) {
        let why = format!(
            "the cluster was created from another backup, so its services would be of different \
             times; name that backup, or accept the mix by running `synod restore --abandon \
             {cluster}` first"
        );
        return Err(Failure::new(Exit::NotDone, refused(&why)));
    }
    write_back(file, &saved, &target, &survey).await?;
    let written = saved.copies.iter().map(|copy| copy.name);
    for name in written.filter(|name| unrestored.contains(name)) {
        finish(&target, &survey, name).await.map_err(|failure| {
            let what = format!(
                "all data is written, but the cluster still counts {name} as unrestored: {}; \
                 `synod restore --abandon {cluster}` clears that and keeps the data",
                failure.what
            );
            Failure::new(Exit::Unknown, what)
        })?;
    }
    match args.json {
        true => print_json(&saved.as_json()),
        false => {
            outln!("{}", saved.head("written"));
            saved.copied().for_each(|line| outln!("{line}"));
        }
    }
    saved.missing_lines().for_each(|line| note!("{line}"));
    Ok(if saved.missing.is_empty() { Exit::Done } else { Exit::Unknown })
}

/// The id of the backup with which an unfinished restore has begun.
fn first_step(survey: &Survey) -> Option<&str> {
    let mut unfinished = survey.nodes.iter().filter(|node| !node.status.unrestored.is_empty());
    unfinished.find_map(|node| node.status.restored_from.as_deref())
}

/// The backup in a folder that continues the cluster's restore. The folder may have newer ones by now.
fn choose(dir: &Path, survey: &Survey) -> Result<PathBuf> {
    let Some(id) = first_step(survey) else { return saved::choose(dir, saved::Purpose::Restore) };
    let refused = |why: &str| {
        Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", dir.display()))
    };
    let backups = Contents::read(dir).map_err(|error| refused(&error.to_string()))?.backups;
    let chosen = backups
        .into_iter()
        .find(|backup| backup_id(&backup.summary.cluster, backup.summary.taken_ms) == id)
        .ok_or_else(|| refused("the backup that this cluster was created from is not there; restore anew, or name a list"))?;
    note!("reading {}", chosen.path.display());
    Ok(chosen.path)
}

async fn write_back(file: &Path, saved: &Saved, target: &Target, survey: &Survey) -> Result<()> {
    let is_awaited = !unrestored(survey).is_empty();
    let in_part = |why| {
        let flag = if is_awaited { "" } else { " with --overwrite" };
        let what = format!("{why}; some data may have been written: repeat the command{flag}");
        Failure::new(Exit::Unknown, what)
    };
    let (mut reader, refusals) = (Reader::open(file)?, Cell::new(0));
    let refused = |name: &str, why: &str| {
        if refusals.replace(refusals.get() + 1) < MAX_NAMED {
            note!("{name:?} is refused: {why}");
        }
    };
    for (index, copy) in (saved.manifest.services.len()..).zip(&saved.copies) {
        let missing = saved.missing.iter().filter(|missing| missing.service == copy.name);
        let missing = missing.map(|missing| missing.name.as_str()).collect();
        let source = Source { chunks: &mut reader.chunks_of(index), missing, refused: &refused };
        let written = copy.connect_for_restore(target, survey).write_back(source).await;
        written.map_err(|why| in_part(format!("{}: {why}", copy.name)))?;
    }
    reader.end().map_err(|why| in_part(format!("{}: {why}", file.display())))?;
    let advice = if is_awaited {
        "; clients are refused until the command succeeds, or --abandon ends the restore"
    } else {
        ""
    };
    match refusals.get() {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Unknown,
            format!("all data is written, except for {count} refused{advice}"),
        )),
    }
}

/// Ends an unfinished restore without writing or deleting any data.
pub(crate) async fn abandon(args: &RestoreArgs, cluster: &str) -> Result<Exit> {
    let target = args.target(cluster)?;
    let survey = Survey::of(&target).await?;
    let names = Vec::from_iter(unrestored(&survey));
    for name in &names {
        finish(&target, &survey, name).await?;
    }
    if args.json {
        print_json(&json!({ "abandoned": names }));
    } else if names.is_empty() {
        outln!("no restore is unfinished; nothing was changed");
    } else {
        outln!("abandoned the restore of {}", names.join(" and "));
        note!(
            "Clients are served, and backups work again. Keep the old backup apart: a new one lacks what was not restored."
        );
    }
    Ok(Exit::Done)
}

/// Whether every node counts the service as unrestored. A node that is cut off may still do so long
/// after the others have begun to serve clients.
fn is_awaited_by_all(survey: &Survey, service: &str) -> bool {
    let mut hosts = survey.nodes.iter().filter(|node| node.status.services.contains_key(service));
    hosts.all(|node| node.status.unrestored.iter().any(|name| name == service))
}

/// The services that any node counts as unrestored.
fn unrestored(survey: &Survey) -> SmallSet<&str> {
    survey.nodes.iter().flat_map(|node| &node.status.unrestored).map(String::as_str).collect()
}

async fn finish(target: &Target, survey: &Survey, service: &str) -> Result<()> {
    let addresses: Vec<_> = match target.cluster {
        Some(_) => target.addresses.clone(),
        // The typed addresses are those of HTTP.
        None => survey.members.iter().filter_map(|member| member.client.clone()).collect(),
    };
    let operator = Operator::new(addresses, target.options.clone());
    let operator = operator.until(Instant::now() + node_timeout(target));
    Ok(operator.change_cluster(ClusterCommand::FinishRestore(service.into())).await?)
}

#[cfg(test)]
mod tests {
    use synod_http::status::ServiceStatus;

    use super::*;
    use crate::survey::Node;

    #[test]
    fn a_node_that_has_missed_the_end_of_the_restore_permits_no_overwriting() {
        let mut node = Node::default();
        node.status.services.insert("fs".into(), ServiceStatus::default());
        node.status.unrestored.push("fs".into());
        let mut survey = Survey::default();
        survey.nodes.resize(3, node);
        assert!(is_awaited_by_all(&survey, "fs"));

        survey.nodes[0].status.unrestored.clear();
        assert!(!is_awaited_by_all(&survey, "fs"));
    }
}
