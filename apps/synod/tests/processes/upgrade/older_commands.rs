//! The commands of release 218941b at an upgraded cluster. They work unless they would lose data.
//! `SYNOD_OLD` is the path of that program.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use synod_fs_client::inode::{Kind, Make, Op};
use synod_fs_client::{Client, Options, Path};
use synod_store_client::View;

use crate::cluster::{AMPLE, Cluster, Ran, TIMEOUT, run, synod_of};
use crate::fs::healthy;
use crate::members::{members, voters};
use crate::verbs::{expect, expect_all};

struct Upgraded {
    old_program: PathBuf,
    cluster: Cluster,
    files: Client,
    /// The contents of the local file `file`.
    contents: String,
}

impl Upgraded {
    async fn start(nodes: usize) -> Option<Self> {
        let Some(program) = std::env::var_os("SYNOD_OLD") else {
            synod_skip::skipped("set SYNOD_OLD to the path of an older synod");
            return None;
        };
        let cluster = Cluster::start_with(nodes, r#"services = ["kv", "store", "fs"]"#).await;
        let mut options = Options::default();
        options.timeout_ms = 60_000;
        let files = Client::new(&cluster.https, options);
        let contents = "0123456789".repeat(100_000);
        fs::write(cluster.path("file"), &contents).unwrap();

        let old_program = PathBuf::from(program).canonicalize().unwrap();
        let upgraded = Self { old_program, cluster, files, contents };
        upgraded.settle(nodes).await;
        Some(upgraded)
    }

    /// Waits until all rows and chunks have their copies on this many nodes.
    async fn settle(&self, nodes: usize) {
        let store = synod_store_client::Client::new(&self.cluster.https[..nodes]).within(TIMEOUT);
        store
            .until(|view: &View| view.is_settled() && view.ring.nodes.len() == nodes)
            .await
            .unwrap();
        healthy(&self.files, nodes).await;
    }

    fn old(&self, words: &str, code: i32) -> Ran {
        let mut command = synod_of(&self.old_program, &self.cluster.path(""));
        let ran =
            run(command.env("SYNOD_CLUSTER", "cluster.toml").args(words.split(' ')).args(AMPLE));
        assert_eq!(ran.code, Some(code), "{words}: {ran:?}");
        ran
    }

    fn is_refused(&self, words: &str, reason: &str) {
        let Ran { err, .. } = self.old(words, 3);
        assert!(err.contains(reason) && err.to_lowercase().contains("upgrade"), "{words}: {err}");
    }
}

fn path(text: &str) -> Path {
    text.parse().unwrap()
}

#[tokio::test]
#[ignore = "long: needs an earlier release in SYNOD_OLD"]
async fn a_backup_is_whole_or_refused() {
    let Some(site) = Upgraded::start(1).await else { return };
    fs::create_dir(site.cluster.path("tree")).unwrap();
    fs::write(site.cluster.path("tree/small"), "few bytes").unwrap();
    for words in ["kv put key leased --ttl 1h", "store put row value", "fs put tree/small /small"] {
        expect(&site.cluster, words, 0);
    }
    site.old("fs put file /file", 0);
    site.old("backup plain", 0);

    site.files.make(Make::new(&path("/link"), Kind::Symlink("small".into()))).await.unwrap();
    site.is_refused("backup lossy", "links");
    expect(&site.cluster, "fs rm /link", 0);
    let small = fs::File::open(site.cluster.path("tree/small")).unwrap();
    small.set_modified(UNIX_EPOCH + Duration::new(1, 1)).unwrap();
    expect(&site.cluster, "fs put -r tree /tree", 0);
    site.is_refused("backup lossy", "nanoseconds");
    expect(&site.cluster, "fs rm -r /tree", 0);
    let subject = (&path("/file")).into();
    let set =
        Op::SetAttribute { subject, name: "user.a".into(), value: Some("b".into()), exists: None };
    site.files.perform(set).await.unwrap();
    site.is_refused("backup lossy", "attributes");
    assert!(!site.cluster.path("lossy").exists());
    assert_eq!(site.files.list(&path("/.snapshot")).await.unwrap(), [], "no snapshot is left");
    site.old("backup without-files --without fs", 0);

    let dir = tempfile::tempdir().unwrap();
    let restore = format!("restore {}", site.cluster.path("plain").display());
    expect(&site.cluster, &format!("{restore} --dir {} --port 0", dir.path().display()), 0);
    let mut restored = Cluster::adopt(dir);
    restored.run_all();
    restored.led().await;
    expect_all(
        &restored,
        &[
            (&format!("{restore} --into cluster.toml"), 0, ""),
            ("kv get key --json", 0, "\"lease\""),
            ("store get row", 0, "value"),
            ("fs cat /small", 0, "few bytes"),
            ("fs cat /file", 0, &site.contents),
        ],
    );
}

#[tokio::test]
#[ignore = "long: needs an earlier release in SYNOD_OLD"]
async fn a_removal_works_unless_it_drops_last_copies() {
    let Some(mut site) = Upgraded::start(5).await else { return };
    expect(&site.cluster, "fs put --copies 3 --chunk-bytes 65536 file /three", 0);
    site.settle(5).await;
    site.old("members remove 5", 0);
    site.cluster.kill(5);
    site.settle(4).await;
    site.cluster.kill(4);
    site.old("members remove 4", 0);
    site.settle(3).await;

    expect(&site.cluster, "fs put --copies 1 --chunk-bytes 65536 file /one", 0);
    let chunks = site.files.open(&path("/one")).await.unwrap().chunks(0..1).await.unwrap();
    let holder = chunks[0].1.holders[0].0;
    let remove = format!("members remove {holder}");
    // The old command demotes a running node first, to move its rows.
    site.is_refused(&remove, "synod members promote");
    members(&site.cluster, &["promote", &holder.to_string()]).await;
    site.settle(3).await;
    site.cluster.kill(holder as usize);
    site.is_refused(&remove, "last copies");
    assert_eq!(voters(&site.cluster).await, [1, 2, 3]);

    site.cluster.run(holder as usize);
    site.settle(3).await;
    members(&site.cluster, &["drain", &holder.to_string()]).await;
    site.old(&remove, 0);
    site.cluster.kill(holder as usize);
    for file in ["/one", "/three"] {
        assert!(expect(&site.cluster, &format!("fs cat {file}"), 0).out == site.contents, "{file}");
    }
}
