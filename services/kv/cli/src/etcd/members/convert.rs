//! Creates a member's node from the files of etcd, or from a backup. Those files are only read.
//!
//! Members that are known to have the same data start with it at once. The members of a cluster
//! that has run start empty, and agree on the data afterwards: see [`prepare_adoption`].

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_cluster::config::LimitSettings;
use synod_cluster::directory::MEMBER_NODE_DIR;
use synod_codec::Hash;
use synod_consensus::{Epoch, Index, Membership, StateMachine};
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_engines::EngineName;
use synod_error::{ErrorMessage, bail};
use synod_kv_core::Store;
use synod_kv_etcd::files::{self, Directory};
use synod_kv_etcd::prepare_adoption;
use synod_lifecycle::FeatureLevel;
use synod_rights::{AUTH, KV, Rights};
use synod_runtime::restore::Restored;
use synod_runtime::{Frozen, NodeConfig};

use super::super::Program;
use super::super::flags::{Flags, Url};
use super::{DEFAULT_PEER_URL, Member, Members, Work, unwritten};

/// The folder in which the node is built. It gets its name once the list of members is durable.
const UNFINISHED: &str = "synod-unfinished";
/// The index of the first snapshot. Leases name the index of their last renewal, and the new log
/// should not repeat those of the conversion.
const FIRST_INDEX: Index = Index(1 << 32);

/// The first state of a node.
pub(in super::super) struct Seed {
    store: Store,
    rights: Rights,
    /// The directory whose data is taken over after the start, and its `--wal-dir`.
    adopted: Option<(Directory, Option<PathBuf>)>,
}

impl Seed {
    pub(in super::super) fn of(store: Store, rights: Rights) -> Self {
        Self { store, rights, adopted: None }
    }
}

impl Members {
    /// The members in the files of etcd in `data_dir`.
    pub(super) fn convert(
        flags: &Flags,
        name: &str,
        data_dir: &Path,
    ) -> Result<Self, ErrorMessage> {
        let wal_dir = flags.text("wal-dir").map(PathBuf::from);
        let origin = files::fingerprint(data_dir).map_err(ErrorMessage::new)?;
        let directory = files::read_directory(data_dir, wal_dir.as_deref());
        let mut directory = directory.map_err(ErrorMessage::new)?;
        let forbids_v2 = flags.text("v2-deprecation").is_some_and(|stage| stage == "write-only");
        if forbids_v2 && directory.has_v2_keys() {
            bail!("etcd's files have keys of the v2 API, which --v2-deprecation forbids");
        }
        directory.contents.notes.iter().for_each(|note| tracing::warn!("{note}"));
        let (keys, revision) =
            (directory.contents.store.keys(), directory.contents.store.revision());
        tracing::info!(keys, revision, "read etcd's data, whose files stay unchanged");

        if flags.is_on("force-new-cluster") {
            let own_id = directory.own_id;
            directory.members.retain(|id, _| *id == own_id);
            directory.members.entry(own_id).or_default().is_learner = false;
            super::warn_of_forced_cluster();
        }
        let mut members = Self { origin, ..Self::voters_of(&directory, flags)? };
        name.clone_into(&mut members.own_mut().name);

        if directory.is_restored || members.all.len() == 1 {
            let files::Contents { store, rights, .. } = directory.contents;
            return Ok(members.seeded(Seed::of(store, rights)));
        }
        if directory.contents.is_corrupt {
            bail!(
                "etcd has raised the alarm CORRUPT, so its members may differ; restore an \
                 earlier snapshot, or start an intact member with --force-new-cluster"
            );
        }
        // Every member of this cluster runs a program that can adopt, so none holds the level back.
        let mut store = Store::new();
        store.cluster_mut().level = FeatureLevel::SUPPORTED;
        let adopted = Some((directory, wal_dir));
        Ok(members.seeded(Seed { store, rights: Rights::default(), adopted }))
    }

    fn voters_of(directory: &Directory, flags: &Flags) -> Result<Self, ErrorMessage> {
        // Members that disagree on the voters must not count each other, so they get different ids.
        let mut cluster = Hash::default();
        cluster.update(&directory.cluster.to_le_bytes());
        let mut members = Self::default();
        let is_alone = directory.members.values().filter(|member| !member.is_learner).count() == 1;
        for (etcd_id, member) in &directory.members {
            if member.is_learner {
                tracing::warn!("the learner {etcd_id:x} is left out; add it again");
                continue;
            }
            // Leaving it out is unsafe: this member may merely have missed its start.
            if member.name.is_empty() {
                tracing::warn!(
                    "the member {etcd_id:x} has never started, and cannot join; remove it, and add it again"
                );
            }
            let stored = member.peer_urls.first().and_then(|url| Url::parse(url));
            let peer_url = if is_alone { url_of_only_member(stored, flags)? } else { stored };
            let peer_url = peer_url
                .ok_or_else(|| format!("member {etcd_id:x} has no peer URL with http or https"))?;
            let id = members.all.len() as u64 + 1;
            members.all.push(Member { id, name: member.name.clone(), peer_url });
            cluster.update(&etcd_id.to_le_bytes());
            if *etcd_id == directory.own_id {
                members.own_id = id;
            }
        }
        if members.own_id == 0 {
            bail!(
                "the data directory is that of a learner or of a removed member; add the \
                        member again with an empty one, or use --force-new-cluster"
            );
        }
        Ok(Self { cluster: cluster.finish(), ..members })
    }

    /// Lets the node start with `seed`.
    pub(in super::super) fn seeded(self, seed: Seed) -> Self {
        // Members that were restored from different snapshots would diverge, so they must not meet.
        let mut cluster = Hash::default();
        cluster.update(&self.cluster.to_le_bytes());
        if seed.adopted.is_none() {
            let chunks = Store::chunks(&seed.store).chain(Rights::chunks(&seed.rights));
            chunks.for_each(|chunk| cluster.update(&chunk));
        }
        let work = Work::Create(Box::new(seed));
        Self { cluster: cluster.finish(), is_seeded: true, work, ..self }
    }

    /// Builds the node's directory beside its place.
    pub(super) fn create(
        &self,
        data_dir: &Path,
        seed: &Seed,
        program: &Program,
    ) -> Result<(), ErrorMessage> {
        let dir = data_dir.join(UNFINISHED);
        // No list of members exists yet, so such a node has never run.
        if dir.exists() {
            std::fs::remove_dir_all(&dir).map_err(unwritten(&dir))?;
        }
        let engine = EngineName::default();
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let (node, cluster) = (NodeId(self.own_id), ClusterId(self.cluster));
        let config = NodeConfig {
            limits: LimitSettings::default().runtime(),
            engine: engine.written(),
            ..NodeConfig::new(node, cluster, &dir, nowhere, SmallMap::new())
        };

        let states = [
            (KV, Frozen::of(&seed.store, FIRST_INDEX, Epoch(1))),
            (AUTH, Frozen::of(&seed.rights, FIRST_INDEX, Epoch(1))),
        ];
        let groups = states.each_ref().map(|(service, state)| {
            let group = (program.group_of)(service).expect("the etcd API needs both");
            Restored { group, service, state }
        });
        let founders = self.all.iter().map(|member| NodeId(member.id)).collect();
        let founders = Arc::new(Membership::founded_by(&founders));
        synod_hosted_logs::restore_founder(engine, &config, &founders, &groups)
            .map_err(ErrorMessage::new)?;
        let Some((directory, wal_dir)) = &seed.adopted else { return Ok(()) };
        prepare_adoption(&dir, directory, wal_dir.as_deref()).map_err(unwritten(&dir))
    }
}

/// etcd never dials its only member, so the stored URL is often wrong. Kubernetes' guide restores
/// without naming one, and starts the member with its real address.
fn url_of_only_member(stored: Option<Url>, flags: &Flags) -> Result<Option<Url>, ErrorMessage> {
    let first = |name| flags.urls(name).map(|urls| urls.into_iter().flatten().next());
    let named = stored.clone().filter(|url| url.to_string() != DEFAULT_PEER_URL);
    Ok(first("initial-advertise-peer-urls")?.or(named).or(first("listen-peer-urls")?).or(stored))
}

/// Whether a node was built and not put into its place yet.
pub(super) fn is_unfinished(data_dir: &Path) -> bool {
    data_dir.join(UNFINISHED).exists() && !data_dir.join(MEMBER_NODE_DIR).exists()
}

/// Puts a node that was built into its place. Call it once the list of members is durable.
pub(super) fn finish(data_dir: &Path) -> Result<(), ErrorMessage> {
    if !is_unfinished(data_dir) {
        return Ok(());
    }
    let dir = data_dir.join(MEMBER_NODE_DIR);
    synod_io::file::rename_durably(&data_dir.join(UNFINISHED), &dir).map_err(unwritten(&dir))
}
