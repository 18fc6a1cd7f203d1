//! `synod restore --data-dir`: turns a snapshot or a backup into the data directory of one member.

use std::path::Path;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_kv_core::Store;
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_rights::Rights;

use super::Program;
use super::members::{Founders, Members, Seed};

/// The jump that etcd's guide to disaster recovery suggests. It covers a week at 1,500 writes per
/// second.
const DEFAULT_BUMP: u64 = 1_000_000_000;

/// The member to create.
pub struct Restore<'a> {
    /// The member's directory, which must be missing or empty.
    pub data_dir: &'a Path,
    /// The new cluster.
    pub founders: Founders<'a>,
    /// Number of revisions to skip, so that none is used twice.
    pub bump_revision: Option<u64>,
    pub json: bool,
}

impl Restore<'_> {
    /// Creates the member with the keys and the users that `read` returns.
    pub fn run(
        &self,
        program: &Program,
        read: impl FnOnce() -> Result<(Store, Rights)>,
    ) -> Result<Exit> {
        let dir = self.data_dir;
        let name = self.founders.name;
        let members = Members::of(&self.founders).map_err(super::refused)?;
        // The root of a file system has `lost+found`.
        let mut entries = dir.read_dir().into_iter().flatten().flatten();
        if entries.any(|entry| entry.file_name() != "lost+found") {
            let what = format!("{} is not empty; nothing was changed", dir.display());
            return Err(Failure::new(Exit::Data, what));
        }

        // All members must get the same state, so the jump does not depend on the clock.
        let (mut store, rights) = read()?;
        store.resume_beyond(store.revision() + self.bump_revision.unwrap_or(DEFAULT_BUMP));
        *store.cluster_mut() = ClusterState::default();
        store.cluster_mut().level = FeatureLevel::SUPPORTED;
        let (keys, revision) = (store.keys(), store.revision());
        let has_authentication = rights.enforced_since().is_some();
        let members = members.seeded(Seed::of(store, rights)).save(dir, program);
        let members = members.map_err(|why| Failure::new(Exit::Data, why))?;

        let (cluster, count) = (format!("{:016x}", members.cluster), members.all.len());
        if self.json {
            print_json(&json!({
                "cluster": cluster, "member": members.own_id, "members": count, "keys": keys,
                "revision": revision, "authentication": has_authentication,
            }));
        } else {
            let state = if has_authentication { "enabled" } else { "disabled" };
            outln!("restored {keys} keys at revision {revision}; authentication is {state}");
            outln!(
                "{} is member {name}, one of {count} in the new cluster {cluster}.",
                dir.display()
            );
        }
        Ok(Exit::Done)
    }
}
