//! `synod recover`: starts a new cluster from the survivors of a lost majority.

mod merge;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cluster::config::STORE;
use synod_cluster::directory::{self, Layout};
use synod_hosted_logs::{Choice, LogEnd, Recovery};
use synod_runtime::Identity;
use synod_runtime::force::ForceError;
use synod_runtime::survivor::Survivor;

use crate::args::RecoverArgs;

/// The warning about data loss, printed before and after the recovery.
const DATA_LOSS_WARNING: &str = "Log entries that are in none of the given directories are \
    permanently lost, even acknowledged ones.";

pub fn run(args: &RecoverArgs) -> Result<Exit> {
    recover(args).map_err(|failure| failure.in_json(args.json))
}

fn recover(args: &RecoverArgs) -> Result<Exit> {
    if args.merge.is_some() {
        return merge::run(args);
    }
    let dir = args.dir.display();
    if !args.accept_data_loss {
        return Err(Failure::usage(format!(
            "this makes the node in {dir} a cluster of its own. {DATA_LOSS_WARNING} Do it only if a \
             majority of the members will never come back, and name a copy of every other \
             survivor's directory too. To continue, add --accept-data-loss. Nothing was changed"
        )));
    }

    let dirs = [&args.dir].into_iter().chain(&args.others).map(|dir| stopped_node(dir));
    let dirs = dirs.collect::<Result<Vec<_>>>()?;
    let (identity, choices) = refound(&dirs)?;

    let node = identity.node.0;
    let cluster = format!("{:016x}", identity.cluster.0);
    if args.json {
        let logs: Value = choices.iter().map(as_json).collect();
        print_json(&json!({ "node": node, "cluster": cluster, "logs": logs }));
        return Ok(Exit::Done);
    }
    show(&choices);
    outln!("Node {node} is the only member of a new cluster, {cluster}. {DATA_LOSS_WARNING}");
    show_next_steps(&dirs[0], &cluster);
    Ok(Exit::Done)
}

fn show_next_steps(dir: &Path, cluster: &str) {
    if directory::is_member(dir) {
        outln!("1. Start it with its usual flags. It leads at once.");
        outln!("2. For each other member: run `etcdctl member add`, and start it with an empty");
        outln!("   --data-dir and with --initial-cluster-state=existing.");
        return;
    }
    if dir.canonicalize().is_ok_and(|dir| dir.with_file_name("synod-node.toml").exists()) {
        outln!("1. On every other server: stop it, and move dataDir/synod away.");
        outln!("2. Start this server with `synod zookeeper serve`. It serves at once.");
        outln!("3. Start the others. They copy its data.");
        return;
    }
    outln!("1. In its configuration and in cluster.toml, set: cluster = \"{cluster}\"");
    outln!("2. Start it. It leads at once.");
    outln!(
        "3. On every other surviving node: run `synod repair --force --cluster {cluster} DIR`, set the new"
    );
    outln!(
        "   cluster id and `join = true` in its configuration, start it, and `synod members add` it."
    );
    outln!("   Do this within a week. Its rows and chunks are missing until then.");
}

/// The node's own directory, if `dir` is that or the data directory of an `etcd` member.
pub(crate) fn stopped_node(dir: &Path) -> Result<PathBuf> {
    // Only that program can open a state on disk, which may be ahead of the log.
    if dir.join("service-types").exists() {
        let what = "belongs to a program of synod-sdk, which recovers it with `Node::recover`";
        return Err(Failure::new(
            Exit::Data,
            format!("{} {what}; nothing was changed", dir.display()),
        ));
    }
    let advice = match Layout::of(dir) {
        Some(Layout::Etcd | Layout::EtcdFiles) => {
            "synod never changes those files; start `etcd` on its data directory, with \
             --force-new-cluster if the majority is lost"
        }
        Some(Layout::Cluster) => "name the directory of one node",
        _ => return Ok(directory::node_dir(dir)),
    };
    let layout = Layout::of(dir).expect("it was matched above");
    let what = format!("{} holds {layout}: {advice}; nothing was changed", dir.display());
    Err(Failure::new(Exit::Data, what))
}

/// Makes the node in the first directory a cluster of its own, with the best logs of all.
pub fn refound(dirs: &[PathBuf]) -> Result<(Identity, Vec<Choice>)> {
    // The new log must be as private as the node's own files.
    synod_runtime::private::restrict_umask();
    let failed = |error: ForceError| match error {
        ForceError::Log(_) if dirs.len() > 1 => {
            let advice = "to use what is intact in it, put --merge before the other directories";
            Failure::new(Exit::Data, format!("{error}; {advice}"))
        }
        _ => Failure::new(Exit::Data, error),
    };
    check_dirs(dirs)?;
    let survivors = dirs.iter().map(|dir| Survivor::read(dir).map_err(failed));
    let survivors = survivors.collect::<Result<Vec<_>>>()?;
    let recovery = Recovery::plan(&survivors[0], &survivors[1..]).map_err(failed)?;
    record_others(&survivors)?;
    let identity = recovery.execute().map_err(failed)?;
    adopt(&survivors, &identity)?;
    Ok((identity, recovery.choices))
}

fn check_dirs(dirs: &[PathBuf]) -> Result<()> {
    dirs.iter()
        .try_for_each(|dir| synod_host::check_not_rejected(dir, None))
        .map_err(|why| Failure::new(Exit::Data, format!("{why}; nothing was changed")))?;

    // The lock would refuse a directory that is named twice too, but would blame a running node.
    let mut seen = BTreeSet::new();
    match dirs.iter().find(|dir| dir.canonicalize().is_ok_and(|real| !seen.insert(real))) {
        Some(dir) => {
            Err(Failure::usage(format!("{} is named twice; nothing was changed", dir.display())))
        }
        None => Ok(()),
    }
}

/// Makes the first survivor await the others. Without these records, a backup would lack their rows
/// unnoticed, so they must be durable before the log is switched.
fn record_others(survivors: &[Survivor]) -> Result<()> {
    let path = survivors[0].dir();
    let own = survivors[0].identity().node;
    let others = survivors.iter().map(|survivor| survivor.identity().node);
    for other in others.filter(|node| *node != own) {
        synod_service::survivors::record(path, other).map_err(|error| {
            let what = format!(
                "{}: cannot record node {} as a survivor: {error}; the logs were not changed",
                path.display(),
                other.0
            );
            Failure::new(Exit::Data, what)
        })?;
    }
    Ok(())
}

/// Moves the rows and chunks of the first survivor to its new cluster.
fn adopt(survivors: &[Survivor], identity: &Identity) -> Result<()> {
    let path = survivors[0].dir();
    let dir = path.display();
    synod_host::adopt_identity(path, identity).map_err(|why| {
        Failure::new(Exit::Data, format!("{why}; run `synod recover` again, with {dir} alone"))
    })
}

fn service(choice: &Choice) -> &str {
    choice.service.as_deref().unwrap_or(STORE)
}

fn show(choices: &[Choice]) {
    let end = |end: &LogEnd| format!("{}@{}", end.index, end.epoch);
    let mut rows = table(&["service", "last index@term", "recovered"]);
    for choice in choices {
        let copies =
            choice.copies.iter().map(|copy| format!("node {}: {}", copy.node.0, end(copy)));
        rows.add_row([
            service(choice).to_owned(),
            Vec::from_iter(copies).join(", "),
            end(&choice.recovered),
        ]);
    }
    outln!("{rows}");
}

fn as_json(choice: &Choice) -> Value {
    let end =
        |end: &LogEnd| json!({ "node": end.node.0, "term": end.epoch.0, "index": end.index.0 });
    let copies: Value = choice.copies.iter().map(end).collect();
    json!({ "service": service(choice), "copies": copies, "recovered": end(&choice.recovered) })
}
