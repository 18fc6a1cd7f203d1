//! One cluster with every service goes through all routine operations and loses nothing unannounced.
//!
//! After each step the test reads all data back, looks for the app's processes and asks `doctor`.

pub(crate) mod app;
pub(crate) mod data;
pub(crate) mod records;
pub(crate) mod site;
pub(crate) mod small_disk;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Instant;

use self::app::{App, Processes};
use self::data::{Clients, Data, Losses, SINGLE};
use self::records::Records;
use self::site::{SILENCE, Site, ensure, eventually};
use self::small_disk::SmallDisk;
use crate::cluster::Cluster;

/// The services whose data [`Data`] or [`Records`] writes and checks.
pub(crate) const SERVICES: [&str; 12] = [
    "kv",
    "queue",
    "store",
    "fs",
    "s3",
    "tasks",
    "etcd",
    "auth",
    "cache",
    "redis",
    "jobs",
    "zookeeper",
];

/// The part of the [conformance test](crate::conformance) that asks about operations.
pub(crate) async fn run() {
    let mut scenario = Scenario::begin().await;
    scenario.verify("synod up").await;
    scenario.restart_each_node().await;
    scenario.verify("rolling restart").await;
    scenario.restart_without_pauses().await;
    scenario.verify("restarts without pauses").await;
    let added = scenario.add_node().await;
    scenario.verify("adding a node").await;
    scenario.drain_and_remove(added).await;
    scenario.verify("draining").await;
    for node in 1..=3 {
        scenario.replace(node).await;
        scenario.verify("replacing a node").await;
    }
    let (node, disk) = scenario.lose_a_disk().await;
    scenario.verify("losing a disk").await;
    scenario.fill_a_disk(node, &disk).await;
    scenario.verify("a full disk").await;
    scenario.back_up_and_restore().await;
    scenario.verify("backup and restore").await;
    scenario.recover().await;
    scenario.verify("recover").await;
    scenario.add_node().await;
    scenario.add_node().await;
    scenario.verify("growing again").await;
}

struct Scenario {
    site: Site,
    data: Data,
    records: Records,
    app: App,
    /// The app's processes after the previous step, except those that this step may end.
    protected: Processes,
    began: Instant,
}

impl Scenario {
    /// Writes data to a cluster of `synod up`, then runs its nodes from their files.
    async fn begin() -> Self {
        let began = Instant::now();
        let mut site = Site::up();
        let data = Data::create(&site).await;
        let records = Records::create(&site).await;
        let hello = site.attempt("tasks run --name hello --wait --timeout-ms 60000 -- echo hello");
        assert_eq!(hello.await.out, "hello\n");
        assert_eq!(site.down().code, Some(0));
        site.cluster.run_all();
        site.cluster.ready().await;
        let app = App::start(&site).await;
        Self { site, data, records, app, protected: Processes::new(), began }
    }

    /// Checks the data, the app and `doctor`, and writes more data for the next step.
    async fn verify(&mut self, step: &str) {
        let clients = Clients::connect(&self.site).await;
        self.data.check(&clients).await;
        self.records.verify(&self.site, step).await;
        let processes = self.app.running(&self.site).await;
        let is_kept = self.protected.keys().all(|pid| processes.contains_key(pid));
        assert!(is_kept, "{step} ended a task: {:?} became {processes:?}", self.protected);
        self.protected = processes;
        self.data.write(&clients).await;
        self.site.wait_until_rows_are_placed().await;
        self.site.doctor_finds_nothing().await;
        eprintln!("{:>4} s: verified {step}", self.began.elapsed().as_secs());
    }

    /// Allows the tasks of `node` to move.
    fn release_tasks(&mut self, node: usize) {
        self.protected.retain(|_, place| *place != node);
    }

    fn exchange_members(&mut self, leaving: Option<usize>, joining: Option<usize>) {
        let staying = self.site.members.iter().copied().filter(|node| Some(*node) != leaving);
        self.site.set_members(staying.chain(joining).collect());
    }

    /// The chunk files in the members' directories.
    fn chunk_files(&self) -> BTreeSet<PathBuf> {
        let dirs = self.site.members.iter().map(|node| self.site.dir(*node).join("chunks"));
        let entries = dirs.flat_map(|dir| dir.read_dir().unwrap());
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    async fn restart_each_node(&mut self) {
        let clients = Clients::connect(&self.site).await;
        let ring =
            async |site: &Site| site.json("store status --wait").await["ring"]["next"].take();
        let ring_before = ring(&self.site).await;
        let before = self.data.placement(&clients).await;
        let files_before = self.chunk_files();
        for node in 1..=3 {
            self.site.stop(node).await;
            self.site.doctor_finds(&[&format!("node {node}"), "restart"]).await;
            if node == 1 {
                let held = self.data.placement(&clients).await;
                // An unplanned absence of this length would have started repairs.
                tokio::time::sleep(SILENCE * 3 / 2).await;
                let later = self.data.placement(&clients).await;
                let mut chunks = held.values().flatten().zip(later.values().flatten());
                let is_kept = chunks.all(|(held, later)| !held.contains(&node) || held == later);
                assert!(is_kept, "a planned restart began repairs: {held:?} became {later:?}");
            }
            self.site.tolerate_late_agents(node);
            self.site.cluster.run(node);
            self.site.cluster.ready().await;
            self.site.doctor_finds_nothing().await;
        }
        assert_eq!(ring_before, ring(&self.site).await, "a planned restart moved rows");

        // New chunks are placed at random, and may move for balance at any time. No other move is allowed.
        eventually(async || {
            let after = self.data.placement(&clients).await;

            // Small S3 objects are repacked into a new chunk some time after they were written.
            let was_chunk =
                |file: &PathBuf| files_before.iter().any(|old| old.file_name() == file.file_name());
            let has_copied = self.chunk_files().difference(&files_before).any(was_chunk);
            let is_same = after == before && !has_copied;
            ensure(is_same || Data::imbalance(&after) < Data::imbalance(&before), || {
                format!("a planned restart moved chunks: {before:?} became {after:?}")
            })
        })
        .await;
    }

    async fn add_node(&mut self) -> usize {
        let node = self.site.start_newcomer().await;
        self.site.synod(&format!("members add {}", self.site.address(node))).await;
        self.exchange_members(None, Some(node));
        node
    }

    /// Stops each node as soon as the previous one is ready, as an orchestrator does.
    async fn restart_without_pauses(&mut self) {
        for node in 1..=3 {
            self.site.stop(node).await;
            self.site.cluster.run(node);
            self.site.cluster.ready().await;
        }
    }

    /// Writes until `node` has the only copy of a row and of a chunk. Returns all such data.
    async fn give_last_copies_to(&mut self, node: usize) -> Losses {
        let clients = Clients::connect(&self.site).await;
        eventually(async || {
            self.data.write(&clients).await;
            // Files are placed at random, so this can take many attempts. Rows are slow to look up.
            let files = self.data.files_held_only_by(&self.site, &[node]).await;
            ensure(!files.is_empty(), || format!("node {node} has no last copy of a chunk"))?;
            let held = self.data.held_only_by(&self.site, &[node]).await;
            ensure(!held.rows.is_empty() && !held.files.is_empty(), || format!("{held:?}"))
                .map(|()| held)
        })
        .await
    }

    async fn drain_and_remove(&mut self, node: usize) {
        self.give_last_copies_to(node).await;
        self.release_tasks(node);
        self.site.synod(&format!("members drain {node}")).await;
        assert!(!self.app.processes().values().any(|place| *place == node));
        self.site.doctor_finds(&[&format!("node {node}"), "drain"]).await;

        // A drained node gets no new data, and nothing depends on it.
        let clients = Clients::connect(&self.site).await;
        self.data.write(&clients).await;
        let placement = self.data.placement(&clients).await;
        assert!(!placement.values().flatten().any(|holders| holders.contains(&node)));
        self.site.destroy(node).await;
        self.data.check(&clients).await;
        self.site.synod(&format!("members remove {node}")).await;
        self.exchange_members(Some(node), None);
    }

    /// Replaces a running node, and destroys it as soon as the command returns.
    async fn replace(&mut self, node: usize) {
        self.release_tasks(node);
        let successor = self.site.start_newcomer().await;
        self.site.synod(&format!("members replace {node} {}", self.site.address(successor))).await;
        self.site.destroy(node).await;
        self.exchange_members(Some(node), Some(successor));
    }

    /// A node that runs a task loses its disk, and comes back under its id with an empty, small one.
    async fn lose_a_disk(&mut self) -> (usize, SmallDisk) {
        let node = *self.protected.values().next().unwrap();
        let mut losses = self.give_last_copies_to(node).await;
        self.release_tasks(node);
        self.site.destroy(node).await;
        self.site.doctor_finds(&["problem", &format!("node {node}")]).await;
        self.site.doctor_finds(&["problem", SINGLE]).await;
        // Chunks could move for balance until the node died.
        losses.files = self.data.files_held_only_by(&self.site, &[node]).await;
        self.site.doctor_finds(&["problem", &losses.files[0]]).await;

        self.site.write_settings(node);
        self.site.tolerate_late_agents(node);
        let disk = SmallDisk::start_node(&mut self.site, node);
        self.site.wait_until_listening(node).await;
        let replace = format!("members replace {node} {}", self.site.address(node));
        for command in [&format!("members remove {node}"), &replace] {
            let refused = self.site.attempt(&format!("{command} --timeout-ms 60000")).await;
            let mut names = losses.files.iter().map(String::as_str).chain([SINGLE]);
            assert!(
                refused.code == Some(3)
                    && names.all(|name| refused.err.contains(name))
                    && refused.err.contains("--accept-data-loss"),
                "{command} would lose {losses:?}: {refused:?}"
            );
        }
        self.site.synod(&format!("{replace} --accept-data-loss")).await;
        self.give_up(losses).await;
        (node, disk)
    }

    /// Checks that `doctor` still names the lost files, then deletes them.
    async fn give_up(&mut self, losses: Losses) {
        self.site.doctor_finds(&["problem", &losses.files[0]]).await;
        self.data.give_up(&self.site, losses).await;
    }

    async fn fill_a_disk(&mut self, node: usize, disk: &SmallDisk) {
        disk.fill(&mut self.site).await;
        self.site.doctor_finds(&["problem", &format!("node {node}"), "refuses"]).await;
        // The other nodes serve. Rows whose only copy is on the full disk may be unreadable for now.
        self.data.write_replicated(&Clients::connect(&self.site).await).await;
        disk.free(&mut self.site).await;
        self.site.cluster.ready().await;
    }

    /// Moves the story to a new cluster that is restored from a backup.
    async fn back_up_and_restore(&mut self) {
        let backups = tempfile::tempdir().unwrap();
        let file = backups.path().join("nightly");
        let backup = format!("backup {}", file.display());
        self.site.synod(&backup).await;
        let saved = std::fs::read(&file).unwrap();
        // The backup does not have this data, so the new cluster must not have it either.
        self.data.clone().write(&Clients::connect(&self.site).await).await;

        let dir = tempfile::tempdir().unwrap();
        let restore = format!("restore {} --dir {} --port 0", file.display(), dir.path().display());
        self.site.attempt(&restore).await.expect_code(0);
        self.site = Site::new(Cluster::adopt(dir));
        self.protected.clear();
        self.site.cluster.run_all();
        self.site.cluster.led().await;

        self.site.doctor_finds(&["problem", "restore"]).await;
        let refused = self.site.attempt(&backup).await;
        assert!(refused.code == Some(3) && refused.err.contains("restore"), "{refused:?}");
        assert!(std::fs::read(&file).unwrap() == saved, "the good backup was overwritten");

        let refused = self.site.attempt("tasks resume").await;
        assert!(refused.code != Some(0) && refused.err.contains("restore"), "{refused:?}");

        self.site.synod(&format!("restore {} --into cluster.toml", file.display())).await;
        self.site.synod("tasks resume").await;
    }

    /// Two of three nodes are permanently lost. The survivor keeps all data on its disk.
    async fn recover(&mut self) {
        self.give_last_copies_to(1).await;
        self.give_last_copies_to(2).await;
        self.wait_until_replicated().await;
        // Chunks may move for balance at any time, so nothing slow may follow this lookup.
        let losses = self.data.held_only_by(&self.site, &[2, 3]).await;
        self.site.destroy(2).await;
        self.site.destroy(3).await;
        self.site.doctor_finds(&["problem", "has no leader"]).await;
        self.site.stop(1).await;
        self.protected.clear();

        let recovered = self.site.attempt("recover node1 --accept-data-loss --json").await;
        assert_eq!(recovered.code, Some(0), "{recovered:?}");
        let answer: serde_json::Value = serde_json::from_str(&recovered.out).unwrap();
        let (old, new) = (self.site.cluster.id, answer["cluster"].as_str().unwrap());
        self.site.edit(1, |text| text.replace(&format!("{old:016x}"), new));
        self.site.cluster.id = u64::from_str_radix(new, 16).unwrap();
        self.site.set_members([1].into());
        self.site.tolerate_late_agents(1);
        self.site.cluster.run(1);
        self.site.cluster.ready().await;
        self.give_up(losses).await;
    }

    /// Waits until every node has every write, not only a majority.
    async fn wait_until_replicated(&self) {
        self.site.synod("store scan --r all").await;
        eventually(async || {
            let status = self.site.synod("status --json").await;
            let nodes = status.lines().map(|line| serde_json::from_str(line).unwrap());
            let positions = BTreeSet::from_iter(nodes.map(|node: serde_json::Value| {
                let services = node["services"].as_array().into_iter().flatten();
                Vec::from_iter(services.map(|service| service["applied"].as_u64()))
            }));
            ensure(positions.len() == 1, || status)
        })
        .await;
        eventually(async || {
            let status = self.site.json("store status --wait").await;
            let nodes = status["nodes"].as_array().unwrap().iter();
            let keys: u64 = nodes.filter_map(|node| node["holdings"]["keys"].as_u64()).sum();
            ensure(keys == self.data.row_copies(), || status.to_string())
        })
        .await;
    }
}
