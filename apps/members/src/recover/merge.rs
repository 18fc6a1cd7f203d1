//! `synod recover --merge`: starts a new cluster from what is intact on the nodes of a damaged
//! majority.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cluster::config::STORE;
use synod_consensus::Index;
use synod_hosted_logs::{AfterLoss, Merge, Merged};
use synod_runtime::Lock;
use synod_runtime::force::ForceError;
use synod_runtime::survivor::Survivor;

use super::{adopt, check_dirs, record_others, show_next_steps, stopped_node};
use crate::args::RecoverArgs;

pub(super) fn run(args: &RecoverArgs) -> Result<Exit> {
    // The new log must be as private as the node's own files.
    synod_runtime::private::restrict_umask();
    let failed = |error: ForceError| Failure::new(Exit::Data, error);
    let others = args.merge.iter().flatten();
    let dirs = [&args.dir].into_iter().chain(others).map(|dir| stopped_node(dir));
    let dirs = dirs.collect::<Result<Vec<_>>>()?;
    check_dirs(&dirs)?;
    let survivors = read(&dirs, args).map_err(failed)?;

    let after_loss = if args.stop_at_loss { AfterLoss::Stop } else { AfterLoss::Continue };
    let merge = Merge::plan(&survivors[0], &survivors[1..], after_loss).map_err(failed)?;
    let losses = Vec::from_iter(merge.merged.iter().flat_map(losses));
    let mut report = report(&survivors, &merge.merged);
    if !args.json {
        show(&survivors, &merge.merged);
    }

    if !losses.is_empty() && !args.accept_data_loss && !args.dry_run {
        return Err(Failure::usage(format!(
            "acknowledged writes may be lost: {}. Name the directory of every member that still has \
             one, or restore a backup. To continue, add --accept-data-loss. Nothing was changed",
            losses.join("; ")
        )));
    }
    if !args.json {
        losses.iter().for_each(|loss| outln!("Lost: {loss}."));
        if losses.is_empty() {
            outln!("Every acknowledged write of these logs has an intact copy.");
        }
    }
    if args.dry_run {
        match args.json {
            true => print_json(&report),
            false => outln!("Nothing was changed."),
        }
        return Ok(if losses.is_empty() { Exit::Done } else { Exit::No });
    }

    record_others(&survivors)?;
    let (identity, aside) = merge.execute().map_err(failed)?;
    adopt(&survivors, &identity)?;
    let node = identity.node.0;
    let cluster = format!("{:016x}", identity.cluster.0);
    if args.json {
        report["cluster"] = cluster.into();
        report["aside"] = aside.display().to_string().into();
        print_json(&report);
        return Ok(Exit::Done);
    }
    outln!("The old log and snapshots are kept in {}; nothing was deleted.", aside.display());
    outln!("Node {node} is the only member of a new cluster, {cluster}.");
    show_next_steps(&dirs[0], &cluster);
    Ok(Exit::Done)
}

/// Reads the directories, and then the logs that `synod repair` has moved aside in them.
fn read(dirs: &[PathBuf], args: &RecoverArgs) -> std::result::Result<Vec<Survivor>, ForceError> {
    let mut survivors = Vec::new();
    for dir in dirs {
        let is_changed = survivors.is_empty() && !args.dry_run;
        let lock = if is_changed { Lock::take_existing(dir) } else { Lock::observe(dir) };
        survivors.push(Survivor::salvage(lock?)?);
    }

    let repaired = survivors.iter().filter(|survivor| survivor.identity().is_repaired());
    let earlier = repaired.filter_map(|survivor| survivor.before_repair().transpose());
    let earlier = earlier.collect::<std::result::Result<Vec<_>, _>>()?;
    survivors.extend(earlier);
    Ok(survivors)
}

fn service(merged: &Merged) -> &str {
    merged.service.as_deref().unwrap_or(STORE)
}

/// One sentence for each thing that the merged log lacks, or may lack.
fn losses(merged: &Merged) -> Vec<String> {
    let Merged { last, lost, left_out, uncertain, .. } = merged;
    let service = service(merged);
    let mut losses = Vec::new();
    if let Some(first) = lost.first() {
        let range = |range: &RangeInclusive<Index>| match range.start() == range.end() {
            true => format!("entry {}", range.start()),
            false => format!("entries {} to {}", range.start(), range.end()),
        };
        let ranges = Vec::from_iter(lost.iter().map(range)).join(", ");
        let mut loss = format!("{service} has no intact and current copy of {ranges}");
        if first.end() < last {
            loss += ", so later commands may get other results than they had (--stop-at-loss \
                     leaves them out)";
        }
        losses.push(loss);
    }
    if *left_out > 0 {
        losses
            .push(format!("{service} ends at entry {last}, without {left_out} later intact ones"));
    }
    if !uncertain.is_empty() {
        let nodes = Vec::from_iter(uncertain.iter().map(|node| node.0.to_string())).join(", ");
        losses.push(format!(
            "{service} may have had entries after {last}, because each of the nodes {nodes} is not \
             given or may have lost its last records"
        ));
    }
    losses
}

fn show(survivors: &[Survivor], merged: &[Merged]) {
    /// A file that was overwritten has a hole for each batch.
    const MAX_HOLES: usize = 5;
    for survivor in survivors {
        let node = survivor.identity().node.0;
        let holes = survivor.holes();
        outln!(
            "Node {node} in {}, unreadable parts of its log: {}",
            survivor.dir().display(),
            holes.len()
        );
        for (file, offset) in holes.iter().take(MAX_HOLES) {
            outln!("  {} at byte {offset}", file.display());
        }
    }

    let mut rows = table(&["service", "intact snapshot up to", "last index"]);
    for log in merged {
        rows.add_row([service(log).to_owned(), log.snapshot.to_string(), log.last.to_string()]);
    }
    outln!("{rows}");
}

fn report(survivors: &[Survivor], merged: &[Merged]) -> Value {
    let holes = survivors.iter().flat_map(Survivor::holes);
    let holes =
        holes.map(|(file, offset)| json!({ "file": file.display().to_string(), "offset": offset }));
    let logs = merged.iter().map(|log| {
        let lost = log.lost.iter().map(|range| json!([range.start().0, range.end().0]));
        json!({
            "service": service(log),
            "snapshot": log.snapshot.0,
            "last": log.last.0,
            "lost": lost.collect::<Value>(),
            "left_out": log.left_out,
            "uncertain_nodes": log.uncertain.iter().map(|node| node.0).collect::<Value>(),
        })
    });
    json!({
        "node": survivors[0].identity().node.0,
        "complete": merged.iter().all(Merged::is_complete),
        "damage": holes.collect::<Value>(),
        "logs": logs.collect::<Value>(),
    })
}
