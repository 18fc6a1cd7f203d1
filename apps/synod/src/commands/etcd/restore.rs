//! `synod restore --data-dir`: turns a snapshot or a backup into the data directory of one member.

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_ops::RestoreArgs;

use super::members::{Founders, Members, Seed};

/// The jump that etcd's guide to disaster recovery suggests. It covers a week at 1,500 writes per
/// second.
const DEFAULT_BUMP: u64 = 1_000_000_000;

pub(crate) fn run(args: &RestoreArgs) -> Result<Exit> {
    let member = args.member().expect("the caller has checked this");
    let dir = member.data_dir.as_deref().expect("a member has a directory");
    let name = member.name.as_deref().unwrap_or("default");
    let members = Members::of(&Founders {
        name,
        cluster: member.initial_cluster.as_deref(),
        token: member.initial_cluster_token.as_deref(),
        advertised: member.initial_advertise_peer_urls.as_deref(),
    });
    let members = members.map_err(super::refused)?;
    // The root of a file system has `lost+found`.
    let mut entries = dir.read_dir().into_iter().flatten().flatten();
    if entries.any(|entry| entry.file_name() != "lost+found") {
        let what = format!("{} is not empty; nothing was changed", dir.display());
        return Err(Failure::new(Exit::Data, what));
    }

    // All members must get the same state, so the jump does not depend on the clock.
    let (mut store, rights) = synod_ops::read_for_member(args)?;
    store.resume_beyond(store.revision() + member.bump_revision.unwrap_or(DEFAULT_BUMP));
    *store.cluster_mut() = ClusterState::default();
    store.cluster_mut().level = FeatureLevel::SUPPORTED;
    let (keys, revision) = (store.keys(), store.revision());
    let has_authentication = rights.enforced_since().is_some();
    let members = members.seeded(Seed::of(store, rights)).save(dir);
    let members = members.map_err(|why| Failure::new(Exit::Data, why))?;

    let (cluster, count) = (format!("{:016x}", members.cluster), members.all.len());
    if args.is_json() {
        print_json(&json!({
            "cluster": cluster, "member": members.own_id, "members": count, "keys": keys,
            "revision": revision, "authentication": has_authentication,
        }));
    } else {
        let state = if has_authentication { "enabled" } else { "disabled" };
        outln!("restored {keys} keys at revision {revision}; authentication is {state}");
        outln!("{} is member {name}, one of {count} in the new cluster {cluster}.", dir.display());
    }
    Ok(Exit::Done)
}
