//! The file system's answers to operator commands.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_fs_namespace::disks::{DiskState, Kept, is_disk};
use synod_fs_namespace::{Affected, Drain, Namespace, Reports, Survey};
use synod_http::backup::external::ExternalData;
use synod_http::{AnnouncedPort, Lifecycle, Page, Setup};
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Problem};

use crate::master::Master;
use crate::owner::Owner;
use crate::server::Node;
use crate::stalls::STUCK_TIME;
use crate::standing::Standing;
use crate::{Config, Store};

/// Time that a drain waits for the first heartbeat of a new member.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of nodes, and of disks, that a message names.
const MAX_NAMED: usize = 20;

pub(crate) struct FileLifecycle {
    node: Arc<Node>,
    master: Arc<Master>,
    /// Members without a chunk server, and the time at which a drain first waited for each.
    unregistered: Mutex<SmallMap<NodeId, Instant>>,
}

impl Lifecycle for FileLifecycle {
    fn check(setup: &Setup<'_>) -> Result<(), String> {
        if setup.lacks_http {
            let why =
                "the file system is served on the HTTP port: give this [[node]] an http address";
            return Err(why.into());
        }
        let owner = Owner { cluster: setup.cluster, node: setup.node };
        Ok(Store::check(&Config::read(setup.dir)?, owner)?)
    }

    fn adopt_identity(dir: &Path, cluster: ClusterId, node: NodeId) -> Result<(), String> {
        let chunks = Config::read(dir)?.dir;
        let adopt = || match Owner::read(&chunks)? {
            Some(_) => Owner { cluster, node }.write(&chunks),
            None => Ok(()),
        };
        adopt().map_err(|error| format!("{}: {error}", chunks.display()))
    }

    fn external_data() -> Option<ExternalData> {
        Some(crate::backup::EXTERNAL_DATA)
    }

    async fn health(&self) -> Health {
        let mut health = Health::default();
        health.problems.extend(self.local_problem().await);
        health.problems.extend(self.node.disk.store().damage().problem(self.node.id.0));
        let id = self.node.id.0;
        let access = self.node.disk.run(move |store| Ok(store.damage().access_problem(id)));
        health.problems.extend(access.await.ok().flatten());
        if let Ok(survey) = self.master.survey().await {
            add_unaccounted(&mut health, &self.master.unaccounted.list());
            add_chunk_health(&mut health, &survey);
            add_server_health(&mut health, &survey);
            add_disk_health(&mut health, &survey, &lock(&self.master.stalls).stuck());
        }
        if let Ok((_, reports)) = self.master.inspect().await {
            add_duplicates(&mut health, &reports);
        }
        let outdated = self.master.callers.outdated_disks();
        if !outdated.is_empty() {
            health.problems.push(Problem::error(
                "disks_lack_revocations",
                format!("the revocation list of {} is older than the leader's", nodes(&outdated)),
                "copy revoked.pem to the storage node, and name it with --revoked",
            ));
        }
        health
    }

    async fn departure(&self, node: NodeId) -> Option<Departure> {
        let master = &self.master;
        if master.members() == 0 {
            // This node has joined a cluster without a file system, or is still catching up.
            return None;
        }
        let (state, reports) = master.inspect().await.ok()?;
        let starting = self.starting_member(&state, node);
        let drain = spawn_blocking(move || state.drain(&reports, node)).await.ok()??;
        Some(departure(node, &drain, starting))
    }

    async fn follow(&self, cluster: &ClusterState) {
        *lock(&self.master.cluster_state) = Some(cluster.clone());
    }

    async fn disk_usage(&self) -> DiskUsage {
        // Chunks on another disk take nothing from the other services.
        if !self.node.disk.store().shares_disk {
            return DiskUsage::default();
        }
        let reported = || DiskUsage::new(self.node.standing.get().used_bytes, 0);
        self.master.disk_usage(self.node.id).await.unwrap_or_else(reported)
    }

    async fn reclaim(&self) {
        // The leader empties the trash early when heartbeats report a full disk.
        self.master.pressure.wants_space.fetch_or(self.node.disk.store().shares_disk, Relaxed);
        self.node.auditor.hurry();
    }

    async fn outside_ports(&self) -> Vec<AnnouncedPort> {
        let Ok(space) = self.node.client.space().await else { return Vec::new() };
        // The leader reports the disks that are down or restarting.
        let running = space.servers.into_iter().filter(|(_, disk)| {
            disk.is_disk && disk.server.is_up && disk.state != DiskState::Restarting
        });
        running
            .map(|(id, disk)| {
                AnnouncedPort::for_nodes(&format!("disk {}", id.0), disk.server.address)
                    .also_for_clients()
                    .with_tls()
            })
            .collect()
    }

    fn page(&self) -> Option<Page> {
        let modules = &[
            ("fs-buckets.js", include_str!("fs-buckets.js")),
            ("fs-listing.js", include_str!("fs-listing.js")),
            ("fs-views.js", include_str!("fs-views.js")),
        ];
        Some(Page::new("Files", include_str!("page.js")).with_modules(modules))
    }
}

impl FileLifecycle {
    pub(crate) fn new(node: Arc<Node>, master: Arc<Master>) -> Self {
        Self { node, master, unregistered: Mutex::default() }
    }

    /// A member that was added a moment ago, and should get its share of the `leaving` node's chunks.
    fn starting_member(&self, state: &Namespace, leaving: NodeId) -> Option<NodeId> {
        let mut since = lock(&self.unregistered);
        since.retain(|id, _| !state.has_server(*id));
        let mut members = self.master.http_members();
        members.find(|id| {
            *id != leaving
                && !state.has_server(*id)
                && since.entry(*id).or_insert_with(Instant::now).elapsed() < START_TIMEOUT
        })
    }

    async fn local_problem(&self) -> Option<Problem> {
        let (node, dir) = (self.node.id.0, self.node.config.dir.clone());
        let place = format!("the chunk directory of node {node}, {},", dir.display());
        let probe = self.node.disk.run(move |store| {
            store.probe().map(|()| (store.space.is_full(), store.space.reserve.lacks_inodes(&dir)))
        });
        match probe.await {
            // The node reports that for all its volumes.
            Err(_) if self.node.disk.store().require_answering_disk().is_err() => None,
            Err(fault) if self.node.disk.store().is_unproven() => Some(Problem::error(
                "chunk_directory_failed",
                format!("{place} cannot be used: {fault}"),
                "its chunks are kept; start the node with the data directory that belongs to them, \
                 or give it another chunk directory",
            )),
            Err(fault) => Some(Problem::error(
                "chunk_directory_failed",
                format!("{place} cannot be used: {fault}"),
                "mount or replace the disk, and restart the node; its log names the command for a new disk",
            )),
            Ok((false, _)) if self.node.standing.is_at_capacity() => Some(Problem::warning(
                "chunk_disk_full",
                format!("{place} takes no chunks: it has reached its capacity"),
                "delete files, add a disk, or raise `capacity_bytes` in fs.toml",
            )),
            Ok((false, _)) => None,
            // A member that offers no space is not expected to take chunks.
            Ok(_) if self.node.config.capacity_bytes == Some(0) => None,
            Ok((true, lacks_inodes)) => Some(Problem::warning(
                "chunk_disk_full",
                match lacks_inodes {
                    true => {
                        format!("{place} takes no chunks: its disk has no free inodes for them")
                    }
                    false => format!("{place} takes no chunks: its disk has no room for one"),
                },
                self.advice_on_full_disk(lacks_inodes),
            )),
        }
    }

    fn advice_on_full_disk(&self, lacks_inodes: bool) -> String {
        let Standing { used_bytes, capacity_bytes, .. } = *self.node.standing.get();
        if lacks_inodes || used_bytes > capacity_bytes / 2 {
            return "delete files, abort open uploads or add a node; the trash is emptied by itself".into();
        }
        format!(
            "files take {} MiB there, and the log, other services or other programs the rest, as \
             `synod status` shows; delete files or free that space, or enlarge the disk",
            used_bytes >> 20
        )
    }
}

fn naming(problem: Problem, affected: &Affected) -> Problem {
    problem.affecting(affected.files, &affected.paths)
}

fn chunks(count: u64) -> String {
    format!("{count} chunk{}", if count == 1 { "" } else { "s" })
}

/// Names chunk servers, such as "node 2 and disks 1000001, 1000002".
fn nodes(ids: &[NodeId]) -> String {
    let (disks, members): (Vec<_>, Vec<_>) = ids.iter().partition(|id| is_disk(**id));
    let name = |noun: &str, ids: &[&NodeId]| {
        let shown: Vec<_> = ids.iter().take(MAX_NAMED).map(|id| id.0.to_string()).collect();
        let more = match ids.len() - shown.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let plural = if ids.len() == 1 { "" } else { "s" };
        (!ids.is_empty()).then(|| format!("{noun}{plural} {}{more}", shown.join(", ")))
    };
    let names: Vec<_> = name("node", &members).into_iter().chain(name("disk", &disks)).collect();
    names.join(" and ")
}

fn add_chunk_health(health: &mut Health, survey: &Survey) {
    let Survey { lost, under_replicated: short, .. } = survey;
    if lost.chunks > 0 {
        let problem = Problem::error(
            "chunks_lost",
            format!("no running node has an intact copy of {}", chunks(lost.chunks)),
            "start the nodes that are down, or give their chunk directories to a storage node; \
             if the disks are gone or damaged, move the files that `synod fs check` calls lost into \
             a new folder, and restore them from a backup; `synod fs rm -r FOLDER` and then \
             `synod fs trash --empty FOLDER` give up their readable parts, and end this error",
        );
        health.problems.push(naming(problem, lost));
    }
    if short.chunks > 0 {
        let problem = Problem::warning(
            "chunks_under_replicated",
            format!("there are too few copies of {}", chunks(short.chunks)),
            "repair runs by itself if enough nodes are up and have room; see `synod fs health`",
        );
        health.problems.push(naming(problem, short));
    }
    health.gauge("chunks", "Chunks of all files, including the trash.", survey.health.chunks);
    health.gauge("chunks_lost", "Chunks with bytes that no running node has.", lost.chunks);
    health.gauge("chunks_under_replicated", "Other chunks with too few copies.", short.chunks);
    health.gauge("files_lost", "Files with bytes that no running node has.", lost.files);
}

fn add_unaccounted(health: &mut Health, servers: &SmallMap<NodeId, Kept>) {
    let count = servers.values().map(|kept| kept.chunks).fold(0, u64::saturating_add);
    if count > 0 {
        let holders = nodes(&Vec::from_iter(servers.keys().copied()));
        health.problems.push(Problem::warning(
            "chunks_unaccounted",
            format!("the master has no record of {} on {holders}", chunks(count)),
            "they are kept; if the members run on old copies of their data directories, put the \
             current ones back; if those are lost, `synod fs release --accept-data-loss` frees the space",
        ));
    }
    health.gauge("chunks_unaccounted", "Kept copies that the master has no record of.", count);
}

fn add_server_health(health: &mut Health, survey: &Survey) {
    let servers = survey.health.servers.iter().filter(|(id, _)| !survey.draining.contains(id));
    let (up, down): (Vec<_>, Vec<_>) = servers.partition(|(_, node)| node.server.is_up);
    let with_room = up.iter().filter(|(_, node)| !node.server.is_full).count();
    let failed = down.iter().map(|(id, _)| **id).filter(|id| !survey.restarting.contains(id));
    let failed: Vec<_> = failed.filter(|id| !is_disk(*id)).collect();
    if !failed.is_empty() {
        health.problems.push(Problem::warning(
            "chunk_servers_down",
            format!("the leader gets no heartbeats from the chunk server of {}", nodes(&failed)),
            "if the node is down, start it, or remove it with `synod members remove`; if this lasts \
             while it runs, check its HTTP port",
        ));
    }
    if with_room < up.len().min(2) || up.is_empty() && !survey.draining.is_empty() {
        health.problems.push(Problem::error(
            "no_space",
            "files cannot be written: too few chunk servers have room",
            "`synod fs df` shows whether files take the space; free some, add a node or a disk, or end \
             a drain with `synod fs disks resume ID`",
        ));
    }
    let full = up.len() - with_room;
    health.gauge("chunk_servers_down", "Chunk servers that send no heartbeats.", down.len() as u64);
    health.gauge("chunk_servers_full", "Chunk servers that take no chunks.", full as u64);
}

fn add_disk_health(health: &mut Health, survey: &Survey, stuck: &[NodeId]) {
    let disks = || survey.health.servers.iter().filter(|(id, _)| is_disk(**id));
    let (mut down, mut full) = (Vec::new(), Vec::new());
    for (id, disk) in disks().filter(|(id, _)| !survey.draining.contains(id)) {
        if !disk.server.is_up && !survey.restarting.contains(id) {
            down.push(*id);
        } else if disk.server.is_up && disk.server.is_full {
            full.push(*id);
        }
    }
    let stuck: Vec<_> = stuck.iter().copied().filter(|id| survey.draining.contains(id)).collect();
    if !down.is_empty() {
        health.problems.push(Problem::warning(
            "disks_down",
            format!("the leader gets no heartbeats from {}", nodes(&down)),
            "`synod fs disks` shows the address; start the storage node and read its log, or give \
             the disk up with `synod fs disks remove ID`",
        ));
    }
    if !full.is_empty() {
        health.problems.push(Problem::warning(
            "disks_full",
            format!("there is no room for chunks on {}", nodes(&full)),
            "delete files, add a disk, or raise --capacity; see `synod fs df`",
        ));
    }
    if !stuck.is_empty() {
        health.problems.push(Problem::warning(
            "disk_drain_stuck",
            format!("no chunk has left {} for {} s", nodes(&stuck), STUCK_TIME.as_secs()),
            "add disks with room, and start those that are down; `synod fs disks drain ID` shows \
             what is left, and `synod fs disks resume ID` ends the drain",
        ));
    }
    let draining = disks().filter(|(id, _)| survey.draining.contains(id)).count();
    health.gauge("disks", "Disks of storage nodes.", disks().count() as u64);
    health.gauge("disks_down", "Disks that are unexpectedly silent.", down.len() as u64);
    health.gauge("disks_full", "Disks that take no chunks.", full.len() as u64);
    health.gauge("disks_draining", "Disks that are drained or draining.", draining as u64);
}

fn add_duplicates(health: &mut Health, reports: &Reports) {
    health.problems.extend(reports.duplicates().map(|(disk, address)| {
        Problem::warning(
            "disk_duplicated",
            format!(
                "a copy of disk {} was refused in the last 10 minutes; it claimed the address {address}",
                disk.0
            ),
            "delete the copied directory, and join its machine again",
        )
    }));
}

fn departure(node: NodeId, drain: &Drain, starting: Option<NodeId>) -> Departure {
    let mut progress = format!("{} to move", chunks(drain.chunks));
    if drain.chunks > 0 {
        for (ids, state) in [(&drain.down, "down"), (&drain.full, "full")] {
            if !ids.is_empty() {
                progress += &format!("; {state}: {}", nodes(ids));
            }
        }
    }
    if let Some(NodeId(id)) = starting {
        progress += &format!("; the chunk server of node {id} has not reported yet");
    }
    let loss = Problem::error(
        "only_copies",
        format!("node {} has the only copy of {}", node.0, chunks(drain.only_copies.chunks)),
        "start the node and drain it, or put its chunk directory into another node",
    );
    let losses = (drain.only_copies.chunks > 0).then(|| naming(loss, &drain.only_copies));
    let pending = drain.chunks + u64::from(drain.takes_chunks || starting.is_some());
    Departure::new(pending, progress, losses.into_iter().collect())
}
