//! What `put -r` and `get -r` keep, resuming, links and special files, `truncate` and `undelete`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use synod_fs_client::inode::{Kind, Make};

use super::{SMALL, commands, path, read, start, stored_chunks, webhdfs};
use crate::cluster::{Cluster, run, until};
use crate::preload;
use crate::verbs::{expect, expect_all, objects};

/// Local files and folders with their modes, each folder after its entries.
const TREE: [(&str, u32); 4] =
    [("in/run", 0o751), ("in/sub/secret", 0o600), ("in/sub", 0o710), ("in", 0o750)];
const MODIFIED: Duration = Duration::new(1_000_000_000, 123_456_789);

fn set_time(cluster: &Cluster, name: &str, time: Duration) {
    fs::File::open(cluster.path(name)).unwrap().set_modified(UNIX_EPOCH + time).unwrap();
}

fn make_tree(cluster: &Cluster) {
    fs::create_dir_all(cluster.path("in/sub")).unwrap();
    fs::write(cluster.path("in/run"), "one").unwrap();
    fs::write(cluster.path("in/sub/secret"), "two").unwrap();
    symlink("../run", cluster.path("in/sub/link")).unwrap();
    UnixListener::bind(cluster.path("in/socket")).unwrap();
    for (name, mode) in TREE {
        set_time(cluster, name, MODIFIED);
        fs::set_permissions(cluster.path(name), Permissions::from_mode(mode)).unwrap();
    }
}

/// Downloads `/in` as `out`, and compares the modes and times.
fn check_copy(cluster: &Cluster) {
    expect(cluster, "fs get -r /in out", 0);
    for (name, mode) in TREE {
        let copy = fs::metadata(cluster.path(&name.replacen("in", "out", 1))).unwrap();
        let found = (copy.mode() & 0o7777, copy.mtime(), copy.mtime_nsec());
        assert_eq!(
            found,
            (mode, MODIFIED.as_secs() as i64, MODIFIED.subsec_nanos().into()),
            "{name}"
        );
    }
}

/// Runs `put`, and returns the numbers of copied and of skipped files.
fn put(cluster: &Cluster, words: &str) -> [u64; 2] {
    let summary = &objects(cluster, &format!("fs put {words}"), 0)[0];
    ["files", "skipped"].map(|field| summary[field].as_u64().unwrap())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_tree_keeps_its_modes_times_and_links_and_no_link_is_followed() {
    let (cluster, client) = start(1, "").await;
    make_tree(&cluster);
    expect_all(&cluster, &[("fs put -r in /in", 0, "in/socket is left out")]);
    check_copy(&cluster);
    assert_eq!(fs::read_link(cluster.path("out/sub/link")).unwrap().to_str(), Some("../run"));

    assert_eq!(put(&cluster, "-r in /"), [0, 3]);
    fs::write(cluster.path("in/run"), "new").unwrap();
    expect_all(&cluster, &[("fs put -r in /", 2, "/in/run: already exists with another size")]);
    set_time(&cluster, "in/run", MODIFIED);
    expect_all(&cluster, &[("fs put -r in /", 2, "/in/run: already exists with other contents")]);
    fs::write(cluster.path("in/run"), "longer").unwrap();
    set_time(&cluster, "in/run", MODIFIED);
    expect(&cluster, "fs put -r in /", 2);
    assert_eq!(put(&cluster, "-rf in /"), [2, 0]);

    fs::create_dir(cluster.path("outside")).unwrap();
    let outside = Kind::Symlink(cluster.path("outside").to_str().unwrap().to_owned().into());
    client.make(Make::new(&path("/in/escape"), outside)).await.unwrap();
    let mut pipe = Make::new(&path("/in/pipe"), Kind::Fifo);
    pipe.update.mode = Some(0o6744);
    client.make(pipe).await.unwrap();
    expect_all(
        &cluster,
        &[
            ("fs ls -l /in/sub", 0, "\n-rw-------  3 "),
            ("fs ls -l /in/sub/link", 0, "lrwxrwxrwx  - "),
            ("fs ls /in/sub", 0, "/in/sub/link -> ../run\n"),
            ("fs ls -l /in", 0, "prwsr-Sr--"),
            ("fs stat /in/sub/link --json", 0, r#""target":"../run""#),
            ("fs stat /in/pipe --json", 0, r#""type":"fifo""#),
            ("fs cat /in/sub/link", 3, "is a symbolic link to ../run"),
            ("fs cat /in/pipe --records", 3, "is a named pipe"),
            ("fs append /in/sub/link record", 3, "is a symbolic link"),
            ("fs get /in/sub/link -", 3, "is a symbolic link"),
            ("fs get /in/sub/link", 2, "which -r copies"),
            ("fs get -r /in/pipe", 2, "is a named pipe"),
            ("fs get -r /in out", 0, "/in/pipe is left out: it is a named pipe"),
            ("fs get -rf /in out", 0, ""),
            // The link of the earlier download now stands where a directory, and then a file, belongs.
            ("fs rm /in/escape", 0, ""),
            ("fs put in/run /in/escape/file", 0, ""),
            ("fs get -rf /in out", 2, "does not follow"),
            ("fs get -rf /in/escape out/in", 2, "does not follow"),
            ("fs rm -r /in/escape", 0, ""),
            ("fs put in/run /in/escape", 0, ""),
            ("fs get -rf /in out", 2, "no plain file"),
        ],
    );
    assert_eq!(fs::read_dir(cluster.path("outside")).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_copy_gets_no_wider_mode_than_cp_gives_it() {
    let (cluster, client) = start(1, "").await;
    let script = r#"synod() { "$0" fs "$@" --cluster cluster.toml; }
        mkdir open kept kept/open; echo 1 | tee private open/file kept/file kept/open/file
        chmod 600 private kept/file kept/open/file; chmod 700 kept/open; chmod 6777 open/file; chmod 777 open
        umask 0; synod put -r open /open; synod put -r kept /kept
        umask 027
        for to in /private /kept/cp; do synod put private $to; done; synod get /private private-copy
        synod put open/file /masked; synod get /open/file masked
        synod put -r open /tree; synod get -r /open tree
        synod put -f open/file /kept/file; synod get -f /open/file kept/file
        synod put -rf open /kept; synod get -rf /open kept; synod cp /open/file /kept/cp"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).arg(cluster.command(&[]).get_program());
    run(shell.current_dir(cluster.path(""))).expect_code(0);

    for (name, mode) in [
        ("private", 0o600),
        ("masked", 0o750),
        ("tree", 0o750),
        ("tree/file", 0o750),
        ("kept/file", 0o600),
        ("kept/open", 0o700),
        ("kept/open/file", 0o700),
    ] {
        let stored = client.stat(&path(&format!("/{name}"))).await.unwrap().mode;
        let local = cluster.path(if name == "private" { "private-copy" } else { name });
        let local = fs::metadata(local).unwrap().mode() & 0o7777;
        assert_eq!([stored.into(), local], [mode; 2], "{name}");
    }
    assert_eq!(client.stat(&path("/kept/cp")).await.unwrap().mode, 0o700);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_killed_upload_is_resumed_by_the_same_command() {
    let (cluster, client) = start(1, "").await;
    fs::create_dir(cluster.path("in")).unwrap();
    (0..3).for_each(|name| fs::write(cluster.path(&format!("in/{name}")), "text").unwrap());
    // This file is too large to be finished before the kill.
    fs::File::create(cluster.path("in/large")).unwrap().set_len(8 << 30).unwrap();
    let mut upload = cluster.command(&["fs", "put", "-r", "in", "/copy"]).spawn().unwrap();
    let is_halfway = async || {
        let entries = client.list(&path("/copy")).await.ok()?;
        let finished = entries.iter().filter(|(name, _)| !name.starts_with('.')).count();
        (finished == 3 && entries.len() == 5).then_some(())
    };
    until("the small files are finished, beside a marker and a draft", is_halfway).await;
    upload.kill().unwrap();
    upload.wait().unwrap();

    fs::write(cluster.path("in/large"), "smaller").unwrap();
    assert_eq!(put(&cluster, "-r in /copy"), [1, 3]);
    assert_eq!(
        expect(&cluster, "fs ls -1R /copy", 0).out,
        "/copy/0\n/copy/1\n/copy/2\n/copy/large\n"
    );
    assert_eq!(expect(&cluster, "fs cat /copy/large", 0).out, "smaller");
    assert_eq!(expect(&cluster, "fs trash", 0).out, "");

    restore_older_versions(&cluster);
    expect_all(
        &cluster,
        &[
            ("fs truncate /copy/0 --size 2", 0, ""),
            ("fs truncate /copy/0 --size 4", 0, ""),
            ("fs cat /copy/0", 0, "te\0\0"),
            ("fs truncate /copy --size 0", 3, "is a directory"),
            ("fs truncate /none --size 0", 1, "does not exist"),
            ("fs truncate /copy/0 --size 18446744073709551615", 3, "too large"),
        ],
    );
}

fn restore_older_versions(cluster: &Cluster) {
    for text in ["first", "second", "third"] {
        fs::write(cluster.path("draft"), text).unwrap();
        expect(cluster, "fs put -f draft /text", 0);
    }
    let first = &objects(cluster, "fs trash /text", 0)[0]["deletion"];
    expect_all(
        cluster,
        &[
            ("fs trash", 0, &format!("/text\t--deletion {first}\n")),
            (&format!("fs undelete /text --deletion {first}"), 3, "--to names another path"),
            ("fs undelete /text --deletion 1 --to /old", 1, "not in the trash as deletion 1"),
            ("fs undelete /text --to /none/", 2, "is no directory"),
            (&format!("fs undelete /text --deletion {first} --to /old"), 0, ""),
            ("fs undelete /text --to /copy", 0, ""),
            ("fs cat /old /copy/text /text", 0, "firstsecondthird"),
        ],
    );
}

/// Runs `fs get -rf /in .` with a library that is compiled from `source`. Returns its error.
fn failed_get(cluster: &Cluster, source: &str) -> String {
    let library = preload::compile(&cluster.path(""), source);
    let mut get = cluster.command(&["fs", "get", "-rf", "/in", ".", "--timeout", "60s"]);
    let ran = run(get.env("LD_PRELOAD", library)).expect_code(3);
    ran.err
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_download_that_has_not_reached_the_disk_replaces_nothing() {
    let (cluster, _) = start(1, "").await;
    make_tree(&cluster);
    expect(&cluster, "fs put -r in /in", 0);
    fs::write(cluster.path("in/run"), "old").unwrap();

    failed_get(&cluster, preload::FAILING_SYNCS);
    assert_eq!(fs::read_to_string(cluster.path("in/run")).unwrap(), "old");

    let library = preload::compile(&cluster.path(""), preload::FAILING_SYNCS);
    let mut get = cluster.command(&["fs", "get", "-rf", "--no-sync", "/in", "."]);
    run(get.args(["--timeout", "60s"]).env("LD_PRELOAD", library)).expect_code(0);
    assert_ne!(fs::read(cluster.path("in/run")).unwrap(), b"old");
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn the_files_of_a_private_folder_do_not_arrive_in_the_open_folder_of_another_user() {
    let (cluster, _) = start(1, "").await;
    make_tree(&cluster);
    expect(&cluster, "fs put -r in /in", 0);
    fs::remove_file(cluster.path("in/run")).unwrap();
    fs::set_permissions(cluster.path("in"), Permissions::from_mode(0o777)).unwrap();
    if chown(cluster.path("in"), Some(5_555), None).is_err() {
        return synod_skip::skipped("needs root");
    }

    // Root may change any mode, so the library gives the answer that other users get.
    let source = "#include <errno.h>\nint chmod(const char *path, unsigned mode) { errno = EPERM; return -1; }";
    assert!(failed_get(&cluster, source).contains("belongs to another user"));
    assert!(!cluster.path("in/run").exists());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn small_files_get_no_chunks_of_their_own_whichever_way_they_arrive() {
    const FILES: usize = 4;
    let (cluster, client) = start(1, "").await;
    fs::create_dir(cluster.path("in")).unwrap();
    for number in 0..FILES {
        fs::write(cluster.path(&format!("in/{number}")), "word\n").unwrap();
    }
    // The leader may write one pack during a step.
    let mut before = 0;
    let mut assert_packed = async |way: &str| {
        let chunks = stored_chunks(&client).await;
        assert!(chunks <= before + 1, "{way} has added {} chunks", chunks - before);
        before = chunks;
    };

    for words in ["fs put -r in /new", "fs put --force in/0 in/1 in/2 in/3 /new"] {
        expect(&cluster, words, 0);
        assert_packed(words).await;
    }
    for number in 0..FILES {
        // A file that lacks its directory is made first, and written afterwards.
        for target in [format!("/new/web{number}"), format!("/dir{number}/web")] {
            assert_eq!(
                webhdfs::call(&cluster, "PUT", &format!("{target}?op=CREATE"), "web").0,
                201
            );
            assert_eq!(read(&client, &target).await.unwrap(), b"web");
        }
    }
    assert_packed("WebHDFS").await;
    for number in 0..FILES {
        let ran = cluster.synod(&["job", "count", "in/0", "-o", &format!("synod:///out{number}")]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    assert_packed("a job").await;

    for way in ["write /1/N --offset 0", "append /2/N", "append /3/N one two"] {
        for number in 0..FILES {
            commands::fs(&cluster, &way.replace('N', &number.to_string()), "one\ntwo\n", 0);
        }
        assert_packed(way).await;
    }
    assert_eq!(read(&client, "/1/0").await.unwrap(), b"one\ntwo\n");
    assert_eq!(commands::fs(&cluster, "cat --records /2/0", "", 0), "one\ntwo\n");

    let nodes = synod_sdk::Cluster::new(&cluster.https).with_timeout(Duration::from_mins(2));
    let sdk = synod_sdk::client::fs::Client::new(&nodes);
    for number in 0..FILES {
        let [bytes, records] = ["bytes", "records"].map(|name| path(&format!("/{name}/{number}")));
        sdk.create(&bytes, SMALL).await.unwrap().write(0, "word").await.unwrap();
        sdk.create(&records, SMALL).await.unwrap();
        assert_eq!(sdk.open(&records).await.unwrap().append(&["word"]).await, Ok(vec![0]));
    }
    assert_packed("the SDK").await;
    assert_eq!(read(&client, "/new/3").await.unwrap(), b"word\n");
}
