//! `synod recover`: makes one survivor of a lost majority a cluster of its own.

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_hosted_logs::force_raft_alone;
use synod_runtime::Lock;
use synod_runtime::force::ForceError;

use crate::cli::RecoverArgs;
use crate::commands::kinds::Kinds;
use crate::engines::EngineName;

/// The warning about data loss, printed before and after the recovery.
const DATA_LOSS_WARNING: &str = "Writes that only the lost nodes had are permanently lost, even \
    acknowledged ones. The old nodes can join this one only after `synod repair`.";

pub(crate) fn run(args: &RecoverArgs) -> Result<Exit> {
    recover(args).map_err(|failure| failure.in_json(args.json))
}

fn recover(args: &RecoverArgs) -> Result<Exit> {
    if !args.accept_data_loss {
        let what = format!(
            "this makes the node in {} a cluster of its own. {DATA_LOSS_WARNING} Do it only if a \
             majority of the members will never come back, and on the survivor with the longest log \
             (see `synod status`, or `synod repair --dry-run`). To continue, add --accept-data-loss. \
             Nothing was changed",
            args.dir.display()
        );
        return Err(Failure::usage(what));
    }
    let failed = |error: ForceError| Failure::new(Exit::Data, error);
    let lock = Lock::take_existing(&args.dir).map_err(|error| failed(error.into()))?;
    if let Some((service, engine)) = Kinds::of(&lock)?.other_than(EngineName::Raft) {
        let what = format!(
            "{service} in {} runs {engine}, which cannot recover from one survivor; nothing was \
             changed; bring back a majority, or create a new cluster",
            args.dir.display()
        );
        return Err(Failure::new(Exit::Data, what));
    }
    let identity = force_raft_alone(&lock).map_err(failed)?;
    synod_host::adopt_identity(&args.dir, &identity)
        .map_err(|why| Failure::new(Exit::Data, format!("{why}; run this command again")))?;
    let (node, cluster) = (identity.node.0, format!("{:016x}", identity.cluster.0));
    if args.json {
        print_json(&json!({ "node": node, "cluster": cluster }));
        return Ok(Exit::Done);
    }
    outln!("Node {node} is the only member of a new cluster, {cluster}. {DATA_LOSS_WARNING}");
    outln!("1. In its configuration and in cluster.toml, set: cluster = \"{cluster}\"");
    outln!("2. Start it. It leads at once.");
    outln!(
        "3. On every other surviving node: run `synod repair --force --cluster {cluster} DIR`, set the new"
    );
    outln!(
        "   cluster id and `join = true` in its configuration, start it, and `synod members add` it."
    );
    Ok(Exit::Done)
}
