//! Backups of the services whose data lies outside the log, and of the cluster manager.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use serde_json::json;
use synod_fs_client::{Access, Attribute, Change, Layout, Path, Status};
use synod_store_client::{Conflicts, Keyspace, View};

use super::{TIMEOUT, json_output, words};
use crate::cluster::{Cluster, Ran, until};
use crate::serving::get;
use crate::store::surely;

pub(super) const SERVICES: &str = r#"services = ["kv", "store", "fs"]"#;
/// An offset so large that copying the zeros before it would never finish.
const BEYOND_A_HOLE: u64 = 1 << 40;

pub(super) struct Both {
    pub(super) cluster: Cluster,
    pub(super) store: synod_store_client::Client,
    pub(super) files: synod_fs_client::Client,
}

impl Both {
    pub(super) async fn start(nodes: usize) -> Self {
        Self::of(Cluster::start_with(nodes, SERVICES).await).await
    }

    pub(super) async fn of(cluster: Cluster) -> Self {
        let nodes = cluster.https.len();
        let store = synod_store_client::Client::new(&cluster.https).within(TIMEOUT);
        let mut options = synod_fs_client::Options::default();
        options.timeout_ms = 60_000;
        let both =
            Self { files: synod_fs_client::Client::new(&cluster.https, options), store, cluster };
        both.store.until(View::is_settled).await.unwrap();
        let are_there = async || (both.files.servers().await.ok()?.len() == nodes).then_some(());
        until("all chunk servers are known", are_there).await;
        both
    }

    pub(super) async fn synod(&self, command: &str) -> Ran {
        self.cluster.synod_aside(&words(&format!("{command} --timeout-ms 60000"))).await
    }

    /// Replaces the cluster by one that is restored from `backup`.
    pub(super) async fn restored(self, backup: &str) -> Self {
        self.restored_with(backup, "--default-settings --json").await
    }

    pub(super) async fn restored_with(mut self, backup: &str, flags: &str) -> Self {
        self.cluster.kill_all();
        let backup = self.cluster.path(backup).display().to_string();
        let dir = tempfile::tempdir().unwrap();
        let options = format!("--dir {} --port 0 {flags}", dir.path().display());
        json_output(&self.synod(&format!("restore {backup} {options}")).await);
        let mut cluster = Cluster::adopt(dir);
        cluster.run_all();
        cluster.led().await;
        let restore = format!("restore {backup} --into cluster.toml --json --timeout-ms 60000");
        json_output(&cluster.synod_aside(&words(&restore)).await);
        Self::of(cluster).await
    }

    pub(super) async fn fill(&self) {
        for (name, conflicts) in
            [("clock", Conflicts::LastWriterWins), ("idle", Conflicts::Siblings)]
        {
            let keyspace = Keyspace { name: name.into(), n: 3, conflicts };
            surely(async || self.store.create(&keyspace).await).await;
        }
        // More than a page.
        for key in 0..20 {
            surely(async || self.store.put(vec![0xff, key], vec![key; 40_000]).await).await;
        }
        surely(async || self.store.delete(vec![0xff, 0]).await).await;
        surely(async || self.store.keyspace("clock").put("empty", "").await).await;
        let read = self.store.get("cart").await.unwrap();
        for sibling in ["milk", "tea"] {
            surely(async || self.store.replace(&read, sibling).await).await;
        }

        let create =
            async |name: &str, layout| self.files.create(&path(name), layout).await.unwrap();
        let (usual, small) = (Layout::default(), Layout { copies: 2, chunk_bytes: 64 << 10 });
        let large: Vec<u8> = (0..5 << 20).map(|at: u32| (at % 251) as u8).collect();
        create("/a/b/large", usual).await.write(0, large).await.unwrap();
        create("/a/sparse", usual).await.write(BEYOND_A_HOLE, "end").await.unwrap();
        create("/records", small).await.append(&[[7; 15_000]; 6]).await.unwrap();
        create("/a/\u{e9}\n", usual).await;
        let access = Access { acl: "user:bo:r--".into(), ..Access::new("ann", 0o700) };
        self.files.change(&path("/a/void"), Change::MakeDirectory(access)).await.unwrap();
        let times = vec![Attribute::Modified(1), Attribute::Accessed(2)];
        self.files.change(&path("/a/b"), Change::Set(times)).await.unwrap();
    }

    pub(super) async fn rows(&self) -> Vec<(Keyspace, BTreeMap<Bytes, Vec<Bytes>>)> {
        let mut all = Vec::new();
        for keyspace in self.store.status().await.unwrap().ring.keyspaces.clone() {
            let (mut rows, mut cursor) = (BTreeMap::new(), Some(0));
            while let Some(at) = cursor {
                let page = self.store.keyspace(&keyspace.name).scan("", at).await.unwrap();
                rows.extend(page.entries.into_iter().map(|entry| (entry.key, entry.values)));
                cursor = page.cursor;
            }
            rows.values_mut().for_each(|values: &mut Vec<_>| values.sort());
            all.push((keyspace, rows));
        }
        all
    }

    /// Everything below the root: each status without its id, and the last bytes of each file.
    pub(super) async fn tree(&self) -> BTreeMap<Path, (Status, Vec<u8>)> {
        let (mut tree, mut stack) = (BTreeMap::new(), vec![Path::root()]);
        let id = self.files.status(&Path::root()).await.unwrap().id;
        while let Some(directory) = stack.pop() {
            for (name, status) in self.files.list(&directory).await.unwrap() {
                let (path, mut bytes) = (directory.join(&name).unwrap(), Vec::new());
                if status.is_directory() {
                    stack.push(path.clone());
                } else {
                    let end = status.size.saturating_sub(6 << 20)..status.size;
                    bytes = self.files.open(&path).await.unwrap().read(end).await.unwrap();
                }
                tree.insert(path, (Status { id, ..status }, bytes));
            }
        }
        tree
    }
}

pub(super) fn path(text: &str) -> Path {
    text.parse().unwrap()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn rows_and_files_are_copied_while_a_node_is_dead_and_written_to_another_cluster() {
    let mut old = Both::start(3).await;
    old.fill().await;
    let (rows, tree) = (old.rows().await, old.tree().await);
    let (snapshots, abandoned) = (path("/.snapshot"), path("/.snapshot/backup-1-00000000"));
    old.files.make_directory(&abandoned).await.unwrap();
    let leader = old.cluster.ready().await;
    old.cluster.kill(leader);
    let saved = json_output(&old.synod("backup saved --json").await);
    let counts = [&saved["copied"]["store"]["keys"], &saved["copied"]["fs"]["files"]];
    assert_eq!((counts, &saved["left_out"]), ([&json!(21), &json!(4)], &json!([])));
    assert_eq!(json_output(&old.synod("backup saved --verify --json").await), saved);
    assert_eq!(old.files.list(&snapshots).await.unwrap(), [], "no snapshot is left");
    let made = old.synod("restore saved --dir new --port 0").await;
    assert!(made.err.contains("NOT yet restored: store and fs"), "{made:?}");
    old.cluster.kill_all();

    let new = Both::start(1).await;
    let mut bytes = fs::read(old.cluster.path("saved")).unwrap();
    fs::write(new.cluster.path("saved"), &bytes).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(new.cluster.path("bad"), bytes).unwrap();
    assert_eq!(new.synod("restore bad --into cluster.toml").await.code, Some(6));
    // This succeeds only if the damaged backup has left the cluster empty.
    assert_eq!(json_output(&new.synod("restore saved --into cluster.toml --json").await), saved);
    assert!(new.rows().await == rows && new.tree().await == tree);
    let records = new.files.open(&path("/records")).await.unwrap();
    records.append(&["more"]).await.unwrap();
    let (mut records, mut lengths) =
        (new.files.open(&path("/records")).await.unwrap().records(), Vec::new());
    while let Some(record) = records.next().await.unwrap() {
        lengths.push(record.len());
    }
    assert_eq!(lengths, [15_000, 15_000, 15_000, 15_000, 15_000, 15_000, 4]);

    surely(async || new.store.put("cart", "changed").await).await;
    let refused = new.synod("restore saved --into cluster.toml").await;
    assert!(refused.code == Some(3) && refused.err.contains("not empty"), "{refused:?}");
    assert_eq!(new.store.get("cart").await.unwrap().values, ["changed"]);
    json_output(&new.synod("restore saved --into cluster.toml --overwrite --json").await);
    assert!(new.rows().await == rows && new.tree().await == tree);

    let large = path("/a/b/large");
    new.files.change(&large, Change::Delete { recursive: false }).await.unwrap();
    new.files.make_directory(&large).await.unwrap();
    let in_part = new.synod("restore saved --into cluster.toml --overwrite").await;
    let is_named = in_part.err.contains("\"/a/b/large\" is refused");
    assert!(in_part.code == Some(4) && is_named, "{in_part:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn apps_come_back_stopped_and_run_when_they_are_scaled() {
    let mut cluster = Cluster::start_with(1, r#"services = ["kv", "tasks"]"#).await;
    let tasks = |cluster: &Cluster, command: &str| {
        let ran = cluster.synod(&words(&format!("tasks --timeout-ms 60000 {command}")));
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
        ran.out
    };
    tasks(&cluster, "run --name once --cpus 0.1 --wait -- true");
    tasks(&cluster, "run --name web --cpus 0.1 --instances 2 --restart always -- touch ran");
    let saved = json_output(&cluster.synod(&words("backup saved --json --timeout-ms 60000")));
    assert_eq!(saved["services"][1]["facts"], json!({ "instances": { "web": 2 } }));

    tasks(&cluster, "stop web");
    cluster.kill_all();
    fs::remove_file(cluster.path("ran")).ok();
    let restored = json_output(&cluster.synod(&words("restore saved --dir new --port 0 --json")));
    super::move_in(&mut cluster, &restored).await;
    tasks(&cluster, "run --name once --cpus 0.1 --wait -- true");
    assert!(!cluster.path("ran").exists(), "an agent is there, and has not started it");
    tasks(&cluster, "scale web 1");
    until("it runs", async || cluster.path("ran").exists().then_some(())).await;
    tasks(&cluster, "stop web");
}

/// A cluster of one node that was restored with `--dir` only, from the backup `saved` of a row and a file.
async fn half_restored() -> Both {
    let mut both = Both::start(1).await;
    surely(async || both.store.put("cart", "milk").await).await;
    assert_eq!(both.synod("fs put cluster.toml /file").await.code, Some(0));
    json_output(&both.synod("backup saved --json").await);
    both.cluster.kill_all();
    let restored = json_output(&both.synod("restore saved --dir new --port 0 --json").await);
    super::move_in(&mut both.cluster, &restored).await;
    both
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_half_restored_cluster_refuses_backups_until_its_data_is_written_back() {
    let mut both = half_restored().await;
    both.cluster.kill_all();
    both.cluster.run(1);
    both.cluster.ready().await;
    let good = fs::read(both.cluster.path("saved")).unwrap();
    for command in ["backup saved", "backup saved --without store,fs"] {
        let refused = both.synod(command).await;
        let is_explained = refused.err.contains("the restore of fs and store is unfinished");
        assert!(refused.code == Some(3) && is_explained, "{refused:?}");
    }
    assert!(fs::read(both.cluster.path("saved")).unwrap() == good);
    let http = &both.cluster.https[0];
    assert!(get(http, "/backup").starts_with("HTTP/1.1 409"));
    assert!(get(http, "/health/services").contains("restore_unfinished"));

    json_output(&both.synod(&format!("restore saved --into {http} --json")).await);
    assert!(!get(http, "/health/services").contains("restore_unfinished"));
    let files = synod_fs_client::Client::new(&both.cluster.https, Default::default());
    assert_eq!(crate::fs::stored_chunks(&files).await, 0, "the small file awaits its pack");
    let copied = &json_output(&both.synod("backup saved --json").await)["copied"];
    assert_eq!([&copied["store"]["keys"], &copied["fs"]["files"]], [1, 1]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_half_restored_service_refuses_its_clients_and_is_not_ready() {
    let mut both = half_restored().await;
    let http = both.cluster.https[0].clone();
    for _ in 0..2 {
        for path in ["/readyz", "/store/keys/default/cart", "/webhdfs/v1/file?op=GETFILESTATUS"] {
            let is_refused =
                async || get(&http, path).contains("restore is unfinished").then_some(());
            assert!(get(&http, path).starts_with("HTTP/1.1 503"), "{path}");
            until(path, is_refused).await;
        }
        for command in ["store put cart new", "store get cart", "fs mkdir /new", "fs cat /file"] {
            let ran = both.cluster.synod(&words(&format!("{command} --timeout-ms 500")));
            assert!(![Some(0), Some(1)].contains(&ran.code), "{command}: {ran:?}");
        }
        assert!(get(&http, "/webhdfs/v1/?op=LISTSTATUS").contains("--abandon"));
        assert!(both.synod("status").await.out.contains("waits for its restore"));
        assert_eq!(both.synod("kv put other services").await.code, Some(0));
        both.cluster.kill_all();
        both.cluster.run(1);
        both.cluster.ready().await;
    }

    // An attempt that was interrupted has left a row.
    let connector = synod_tls::Connector::current().for_restore();
    let attempt = connector.sync_scope(|| synod_store_client::Client::new([&http]).within(TIMEOUT));
    surely(async || attempt.put("cart", "milk").await).await;
    json_output(&both.synod("restore saved --into cluster.toml --json").await);
    assert_eq!(both.synod("store get cart").await.out, "milk\n");
    assert_eq!(both.synod("fs stat /new").await.code, Some(1));
    until("ready", async || get(&http, "/readyz").starts_with("HTTP/1.1 200").then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_restore_can_be_abandoned() {
    let both = half_restored().await;
    for names in [json!(["fs", "store"]), json!([])] {
        let abandoned = json_output(&both.synod("restore --abandon cluster.toml --json").await);
        assert_eq!(abandoned["abandoned"], names);
    }
    assert_eq!(json_output(&both.synod("backup later --json").await)["copied"]["fs"]["files"], 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_goes_past_a_lost_file_and_keeps_the_complete_backup() {
    let mut both = Both::start(1).await;
    let layout = Layout { copies: 1, chunk_bytes: 64 << 10 };
    for name in ["/a", "/lost", "/z/after"] {
        let file = both.files.create(&path(name), layout).await.unwrap();
        file.write(0, vec![7; 150_000]).await.unwrap();
    }
    json_output(&both.synod("backup nightly --json").await);
    let complete = fs::read(both.cluster.path("nightly")).unwrap();
    let lost = both.files.open(&path("/lost")).await.unwrap();
    let middle = lost.chunks(0..u64::MAX).await.unwrap()[1].1.handle;
    both.cluster.kill_all();
    crate::fs::faults::remove_journal(&both.cluster, 1);
    fs::remove_file(both.cluster.path(&format!("node1/chunks/{middle}.chunk"))).unwrap();
    both.cluster.run(1);
    both.cluster.ready().await;

    let names_it = async |command: &str, code| {
        let ran = both.synod(command).await;
        let is_named = ran.err.matches("MISSING").count() == 1 && ran.err.contains("fs \"/lost\"");
        assert!(ran.code == Some(code) && is_named, "{command}: {ran:?}");
        ran.out
    };
    for _ in 0..2 {
        assert!(names_it("backup nightly", 4).await.contains("files 2"));
    }
    assert!(fs::read(both.cluster.path("nightly")).unwrap() == complete);
    assert!(!both.cluster.path("nightly.incomplete.incomplete").exists());
    names_it("backup nightly.incomplete --verify", 1).await;

    for name in ["/a", "/lost", "/z"] {
        both.files.change(&path(name), Change::Delete { recursive: true }).await.unwrap();
    }
    names_it("restore nightly.incomplete --into cluster.toml", 4).await;
    let tree = both.tree().await;
    assert_eq!(Vec::from_iter(tree.keys().map(Path::as_str)), ["/a", "/z", "/z/after"]);
    assert!(tree[&path("/z/after")].1 == [7; 150_000]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_goes_past_a_keyspace_without_a_quorum() {
    let mut both = Both::start(3).await;
    let single = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    surely(async || both.store.create(&single).await).await;
    surely(async || both.store.put("cart", "milk").await).await;
    both.store.until(View::is_settled).await.unwrap();
    both.cluster.kill(3);
    let ran = both.cluster.synod_aside(&words("backup saved --without fs --timeout-ms 5000")).await;
    let is_named = ran.err.contains("MISSING from this backup: store \"keyspace single\"");
    assert!(ran.code == Some(4) && is_named && ran.out.contains("keys 1"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_without_a_service_keeps_the_earlier_one_that_has_it() {
    let both = Both::start(1).await;
    json_output(&both.synod("backup nightly --json").await);
    let full = fs::read(both.cluster.path("nightly")).unwrap();
    let ran = both.synod("backup nightly --without fs").await;
    let kept = ran.err.lines().find_map(|line| Some(line.split_once("it is now ")?.1));
    assert!(fs::read(both.cluster.path(kept.expect(&ran.err))).unwrap() == full);
    let again = both.synod("backup nightly --without fs").await;
    assert!(again.code == Some(0) && !again.err.contains("it is now"), "{again:?}");
}
