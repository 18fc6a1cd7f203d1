//! Backups of what a mount creates: links, special files, owners, exact times and extended attributes.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use synod_fs_client::inode::{Kind, Make, Op, Owner, Stat, Time, Update};
use synod_fs_client::{Change, Client, Error, InodeId, Layout, Options, Path};

use super::outside::path;
use super::{json_output, words};
use crate::cluster::{Cluster, until};

const SERVICES: &str = r#"services = ["kv", "fs"]"#;

async fn start(settings: &str) -> (Cluster, Client) {
    let cluster = Cluster::start_with(1, settings).await;
    let client = Client::new(&cluster.https, Options::default());
    until("the chunk server is known", async || client.servers().await.ok()?.pop_first()).await;
    (cluster, client)
}

async fn add_inodes(client: &Client) {
    client.make_directory(&path("/links/only")).await.unwrap();
    for (name, kind) in [
        ("/links/only/symlink", Kind::Symlink(Bytes::from_static(b"../\xff"))),
        ("/d/pipe", Kind::Fifo),
        ("/d/device", Kind::CharDevice(259)),
    ] {
        client.make(Make::new(&path(name), kind)).await.unwrap();
    }
    for (original, name) in [("/d/f", "/d/g"), ("/d/f", "/links/f"), ("/d/pipe", "/d/same")] {
        client.perform(Op::Link((&path(original)).into(), (&path(name)).into())).await.unwrap();
    }
    for name in ["/", "/d", "/d/f", "/d/pipe"] {
        let mut update = Update::default();
        update.mode = Some(0o6750);
        update.owner = Some(Owner { name: "ann".into(), id: Some(1_001) });
        update.group = Some(Owner { name: "staff".into(), id: Some(50) });
        update.accessed = Some(Time { seconds: -5, nanos: 1 });
        update.modified = Some(Time { seconds: 7, nanos: 123_456_789 });
        client.update(&path(name), update).await.unwrap();
        let (subject, value) = ((&path(name)).into(), Some(name.into()));
        let set = Op::SetAttribute { subject, name: "user.name".into(), value, exists: None };
        client.perform(set).await.unwrap();
    }
}

/// Each path with its attributes and contents. Inodes are numbered in the order of the walk.
async fn tree(client: &Client) -> BTreeMap<Path, (Stat, BTreeMap<String, Bytes>, Vec<u8>)> {
    let (mut tree, mut ids, mut stack) = (BTreeMap::new(), BTreeMap::new(), vec![Path::root()]);
    while let Some(path) = stack.pop() {
        let (mut stat, mut contents) = (client.stat(&path).await.unwrap(), Vec::new());
        if stat.kind == Kind::Directory {
            let entries = client.list(&path).await.unwrap();
            stack.extend(entries.iter().map(|(name, _)| path.join(name).unwrap()));
        } else if stat.kind == Kind::File {
            contents = client.open(&path).await.unwrap().read(0..u64::MAX).await.unwrap();
        }
        let next = InodeId(ids.len() as u64);
        stat.status.id = *ids.entry(stat.status.id).or_insert(next);
        stat.changed = Time::from_ms(0);
        let attributes = client.attributes(&path).await.unwrap();
        tree.insert(path, (stat, attributes, contents));
    }
    tree
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn links_owners_and_attributes_survive() {
    let (old, files) = start(SERVICES).await;
    for name in ["/d/f", "/d/plain"] {
        let layout = Layout { copies: 1, chunk_bytes: 64 << 10 };
        files.create(&path(name), layout).await.unwrap().write(0, vec![7; 70_000]).await.unwrap();
    }
    json_output(&old.synod_with_long_timeout(&words("backup plain --json")));
    add_inodes(&files).await;
    let expected = tree(&files).await;
    json_output(&old.synod_with_long_timeout(&words("backup full --json")));

    let (new, restored) = start(SERVICES).await;
    for name in ["plain", "full"] {
        fs::copy(old.path(name), new.path(name)).unwrap();
    }
    json_output(&new.synod_with_long_timeout(&words("restore plain --into cluster.toml --json")));
    let restore = "restore full --into cluster.toml --overwrite --json";
    // The second restore finds every name taken, and directories with another group than /d/plain.
    for _ in 0..2 {
        json_output(&new.synod_with_long_timeout(&words(restore)));
        assert!(tree(&restored).await == expected, "{:?}", tree(&restored).await.keys());
    }
}

/// The `synod backup` of the first releases took such a snapshot and listed it by path.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_older_command_cannot_list_what_it_would_save_wrongly() {
    let (_cluster, files) = start(SERVICES).await;
    for name in ["/d/f", "/plain/f"] {
        files.create(&path(name), Layout::default()).await.unwrap();
    }
    add_inodes(&files).await;
    let snapshot = "/.snapshot/backup-1798000000-0123abcd";
    files.make_directory(&path("/.snapshot")).await.unwrap();
    files.change(&Path::root(), Change::Snapshot(path(snapshot))).await.unwrap();

    for directory in ["", "/d", "/links", "/links/only"] {
        let error = files.list(&path(&format!("{snapshot}{directory}"))).await.unwrap_err();
        let is_final = matches!(&error, Error::Denied(why) if why.contains("upgrade the program"));
        assert!(is_final, "{directory}: {error}");
    }
    assert_eq!(files.list(&path(&format!("{snapshot}/plain"))).await.unwrap().len(), 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn one_folder_is_restored_beside_the_present_one() {
    let (cluster, files) = start(SERVICES).await;
    for name in ["/d/f", "/d/inner/g", "/other"] {
        let file = files.create(&path(name), Layout::default()).await.unwrap();
        file.write(0, name).await.unwrap();
    }
    let synod = |line: &str| cluster.synod_with_long_timeout(&Vec::from_iter(line.split(' ')));
    assert_eq!(synod("backup saved").code, Some(0));
    assert_eq!(synod("fs rm /d/f /other").code, Some(0));

    for (flags, code) in [("/d", 3), ("/missing", 3), ("/d --to /old", 0), ("/d/f", 0)] {
        let ran = synod(&format!("restore saved --into cluster.toml --only {flags}"));
        assert_eq!(ran.code, Some(code), "{flags}: {ran:?}");
    }
    assert_eq!(synod("fs cat /d/f /old/f /old/inner/g").out, "/d/f/d/f/d/inner/g");
    assert_eq!(files.find(&path("/other")).await, Ok(None));
}
