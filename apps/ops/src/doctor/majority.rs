//! The advice for a cluster without a majority, whose nodes may be down because of damage.
//!
//! A damaged node does not start, so it cannot report anything. The directories of stopped nodes on
//! this machine are therefore examined.

use std::fs;
use std::path::{Path, PathBuf};

use synod_cli::target::Target;
use synod_cluster::config::Node;
use synod_cluster::discovery::local_dir;
use synod_engine::{GroupId, SmallMap};
use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_hosted_logs::create_log;
use synod_log::Part;
use synod_runtime::repair::{AnyLog, Damage, examine_mixed};
use synod_runtime::{FaultKind, Lock};

use crate::survey::Survey;

/// The folder of the node's file in the packages and the manual.
const SYSTEM_FOLDER: &str = "/etc/synod";

/// The advice for nodes that wait for a volume.
pub(super) const MOUNT: &str = "mount the missing volume or put it back, and the node serves again; \
    its log names the folder, and the command for a disk that is lost for good";

/// The advice for nodes that run, and fail the TLS handshake.
pub(super) const TLS_FAULT: &str = "a node runs, but a certificate is refused; correct this command's \
    or the node's, whose faults `synod node --check` names on its machine";

/// The nodes whose files are on this machine.
#[derive(Default)]
pub(super) struct LocalNodes {
    nodes: SmallMap<u64, LocalNode>,
    /// The number of nodes that their files list.
    listed: usize,
    /// Whether one of them lacks a volume.
    lacks_volume: bool,
}

struct LocalNode {
    dir: PathBuf,
    /// The first damage in a stopped node.
    damage: Option<Damage>,
    /// A repaired node is no member, and so cannot start the new cluster.
    is_repaired: bool,
}

/// Whether so many voters do not answer that the others are no majority.
pub(super) fn is_down(survey: &Survey) -> bool {
    let voters = survey.members.iter().filter(|member| member.seat != "learner");
    let up = voters.clone().filter(|member| survey.node(member.node).is_some());
    2 * up.count() <= voters.count()
}

impl LocalNodes {
    /// Examines the nodes of `target` whose files are beside `cluster_file`, or in a usual place.
    pub(super) fn find(target: &Target, cluster_file: Option<&Path>) -> Self {
        let beside = cluster_file.and_then(|file| Some(file.canonicalize().ok()?.parent()?.into()));
        let folders =
            [beside, local_dir().ok().flatten(), Some(SYSTEM_FOLDER.into())].into_iter().flatten();
        let files = folders.flat_map(|folder| fs::read_dir(folder).into_iter().flatten().flatten());
        let files = files.filter(|file| {
            let name = file.file_name();
            name.to_str().is_some_and(|name| name.starts_with("node") && name.ends_with(".toml"))
        });

        let mut local = Self::default();
        for node in files.filter_map(|file| Node::read(&file.path()).ok()) {
            let mut addresses =
                node.nodes.iter().flat_map(|listed| listed.http.iter().chain([&listed.client]));
            let is_of_target = match &target.cluster {
                Some(cluster) => cluster.cluster == node.cluster,
                None => addresses.any(|address| target.addresses.contains(address)),
            };
            local.lacks_volume |= is_of_target
                && synod_host::check_volumes(&node)
                    .is_err_and(|fault| fault.kind() == FaultKind::Absent);
            if is_of_target && node.dir.join("identity.toml").exists() {
                local.listed = local.listed.max(node.nodes.len());
                local.nodes.entry(node.id).or_insert_with(|| LocalNode::examine(node.dir));
            }
        }
        local
    }

    /// The damage in the directory of `node`, if any was found.
    pub(super) fn damage_of(&self, node: u64) -> Option<String> {
        let Damage { file, why, .. } = self.nodes.get(&node)?.damage.as_ref()?;
        Some(format!("{} is damaged: {why}", file.display()))
    }

    pub(super) fn damage(&self) -> impl Iterator<Item = String> {
        self.nodes.keys().filter_map(|node| self.damage_of(*node))
    }

    /// The advice for a cluster without a majority. The `arbiters` store no log.
    pub(super) fn advice(&self, arbiters: &[u64]) -> String {
        let mut nodes = Vec::from_iter(self.nodes.iter().filter(|(id, _)| !arbiters.contains(id)));
        nodes.sort_by_key(|(_, node)| node.is_repaired);
        let dirs = Vec::from_iter(nodes.iter().map(|(_, node)| node.dir.display().to_string()));
        let command = match dirs.as_slice() {
            [first, others @ ..] if !others.is_empty() && self.nodes.len() >= self.listed => {
                format!("run `synod recover {first} --merge {}`", others.join(" "))
            }
            _ => "copy their directories to one machine, run `synod recover DIR --merge \
                  OTHER_DIR...` there"
                .to_owned(),
        };
        let procedure = format!("stop all nodes, {command}, and follow the steps that it prints");

        let damaged = self.damage().count();
        if damaged > 0 && 2 * damaged >= self.listed {
            return format!(
                "no undamaged majority is left, so repairing or replacing single nodes cannot work: {procedure}"
            );
        }
        // A recovery cannot be undone, so it is not advised for intact nodes.
        if self.lacks_volume {
            return MOUNT.into();
        }
        if damaged == 0
            && self.nodes.len() >= self.listed.max(1)
            && self.nodes.values().all(|node| !node.is_repaired)
        {
            return "a majority must be up and connected, and no damage was found: start the nodes; \
                    one that does not start logs the reason".into();
        }
        format!(
            "a majority must be up and connected. First put back any missing volume, and correct what \
             the nodes' last messages name. If damaged logs or snapshots keep it from starting, \
             {procedure}. If it is lost for good, run `synod recover` on a survivor, or `synod \
             restore` a backup"
        )
    }
}

impl LocalNode {
    fn examine(dir: PathBuf) -> Self {
        let mut node = Self { dir, damage: None, is_repaired: false };
        // The files of a running node change while they are read, and would look damaged.
        let Ok(lock) = Lock::observe(&node.dir) else { return node };
        // The examination can take seconds, and must not keep the node from starting.
        lock.release();

        let kinds = lock.groups().unwrap_or_default();
        let checkup = examine_mixed(&lock, &|identity, group: GroupId| {
            let named = kinds.get(&group).and_then(|kind| EngineName::named(&kind.log));
            let engine = named.or_else(|| EngineName::read(identity.engine.as_deref()));
            let part = Part { node: identity.node, initial_voters: None, incarnation: None };
            AnyLog::from(create_log(engine.unwrap_or_default(), part, &LogSettings::default()))
        });
        if let Ok(checkup) = checkup {
            node.is_repaired = checkup.identity.is_repaired();
            node.damage = checkup.damage.into_iter().next();
        }
        node
    }
}
