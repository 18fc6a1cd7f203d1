//! A mount that several machines share for a long time: logs, full folders, outages, fstab and narrow rights.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;
use std::time::Duration;

use rustix::io::Errno;

use super::failures::start_writer;
use super::{Mount, errno, list, runs_here};
use crate::cluster::{run, until};
use crate::fs::{noise, start};
use crate::secure::Secure;

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn two_mounts_lose_no_appended_line_and_no_exclusive_name() {
    if !runs_here(&[]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let mounts = ["a", "b"].map(|name| Mount::start(&cluster, name, &[]));
    let work = |mount: &Mount| {
        let mut log = File::options().append(true).create(true).open(mount.path("log")).unwrap();
        let mut created = 0;
        for number in 0..30 {
            log.write_all(format!("{} {number}\n", mount.dir.display()).as_bytes()).unwrap();
            log.sync_all().unwrap();
            created += usize::from(File::create_new(mount.path(&format!("once{number}"))).is_ok());
            File::create(mount.path("lock")).unwrap();
            fs::remove_file(mount.path("lock")).ok();
        }
        created
    };
    let created = std::thread::scope(|scope| {
        mounts
            .each_ref()
            .map(|mount| scope.spawn(|| work(mount)))
            .map(|worker| worker.join().unwrap())
    });
    assert_eq!(created[0] + created[1], 30);
    let log = cluster.synod(&["fs", "cat", "/log"]).out;
    assert_eq!(std::collections::BTreeSet::from_iter(log.lines()).len(), 60, "{log}");
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_write_without_room_fails_at_once_and_leaves_readers_alone() {
    if !runs_here(&[]) {
        return;
    }
    let secure = Secure::start(1, r#""kv", "fs""#).await;
    for words in [
        "fs mkdir /team/ann",
        "fs quota /team/ann --bytes 300000",
        "roles grant own read,write fs /team/ann/",
        "users add ann --role own",
    ] {
        secure.done(words);
    }
    let ann = [("SYNOD_CERT", "certs/ann.pem")];
    let mount = Mount::start_as(&secure.0, "ann", &["--root", "/team/ann"], &ann);
    mount.write("data", noise(1, 300_000));
    let mut reader = File::open(mount.path("data")).unwrap();
    let mut writer = File::options().append(true).open(mount.path("data")).unwrap();
    assert_eq!(errno(writer.write_all(b"more")), Some(Errno::DQUOT));
    assert_eq!(errno(fs::write(mount.path("conf.tmp"), "new")), Some(Errno::DQUOT));

    let mut contents = Vec::new();
    reader.read_to_end(&mut contents).unwrap();
    assert!(contents == noise(1, 300_000));
    writer.set_len(1_000).unwrap();
    assert_ne!(secure.with(&ann, "fs quota /team/ann --bytes none", "").code, Some(0));
    assert_ne!(secure.with(&ann, "fs mount certs --root /team", "").code, Some(0));
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_removed_tree_returns_as_it_was() {
    if !runs_here(&["rm"]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let mount = Mount::start(&cluster, "a", &["--cache-time", "0s"]);
    fs::create_dir_all(mount.path("p/private")).unwrap();
    fs::set_permissions(mount.path("p/private"), fs::Permissions::from_mode(0o700)).unwrap();
    mount.write("p/private/empty", "");
    mount.write("p/large", noise(1, 100_000));
    symlink("large", mount.path("p/link")).unwrap();

    assert_eq!(run(Command::new("rm").arg("-rf").arg(mount.path("p"))).code, Some(0));
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "undelete", "/p"]).code, Some(0));
    assert_eq!(list(&mount.path("p/private")), ["empty"]);
    assert_eq!(fs::metadata(mount.path("p/private")).unwrap().mode() & 0o777, 0o700);
    assert!(fs::read(mount.path("p/link")).unwrap() == noise(1, 100_000));
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_hard_mount_waits_through_an_outage() {
    if !runs_here(&["dd"]) {
        return;
    }
    let (mut cluster, _) = start(1, "").await;
    let mount = Mount::start(&cluster, "a", &["--hard", "--session-timeout", "1s"]);
    // The writer is another process: a new node would inherit this one's file, and wait to close it.
    let mut writer = start_writer(&mount, "log").await;

    cluster.kill_all();
    writer.stdin.take().unwrap().write_all(b"more").unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(writer.try_wait().unwrap(), None);
    cluster.run_all();
    assert!(writer.wait().unwrap().success());
    assert_eq!(mount.text("log"), "datamore");
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_hard_mount_covers_its_directory_before_the_cluster_is_up() {
    if !runs_here(&["mkdir"]) {
        return;
    }
    let (mut cluster, _) = start(1, "").await;
    cluster.kill_all();
    let mount = Mount::start(&cluster, "a", &["--hard"]);
    let mistyped = Mount::start(&cluster, "b", &["--hard", "--root", "/late"]);
    let second = cluster.synod(&["fs", "mount", "a", "--hard"]);
    assert!(second.err.contains("mounted already"), "{second:?}");
    let mut writer = Command::new("mkdir").arg(mount.path("early")).spawn().unwrap();

    cluster.run_all();
    assert!(writer.wait().unwrap().success());
    assert_eq!(list(&mount.dir), ["early"]);

    assert_eq!(errno(fs::write(mistyped.path("f"), "")), Some(Errno::IO));
    fs::create_dir(mount.path("late")).unwrap();
    until("the root is opened", async || fs::write(mistyped.path("f"), "").ok()).await;
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn the_helper_of_fstab_returns_once_it_has_mounted() {
    if !runs_here(&[]) {
        return;
    }
    let (cluster, client) = start(1, "").await;
    crate::fs::put(&client, "/vol/f", crate::fs::SMALL, b"x").await.unwrap();
    symlink(env!("CARGO_BIN_EXE_synod"), cluster.path("mount.synod")).unwrap();
    let dir = cluster.path("mnt");
    fs::create_dir(&dir).unwrap();
    let mount = |root: &str| {
        let source = format!("{}:{root}", cluster.https[0]);
        run(Command::new(cluster.path("mount.synod"))
            .arg(source)
            .arg(&dir)
            .args(["-o", "ro,_netdev,noexec,relatime,timeout_ms=30000"]))
    };

    let missing = mount("/nowhere");
    assert!(missing.code == Some(32) && missing.err.contains("/nowhere"), "{missing:?}");
    // The second call stands for `mount -a`.
    let codes = [mount("/vol").code, mount("/vol").code];
    let covering = mount("/");
    let table = fs::read_to_string("/proc/self/mounts").unwrap();
    let (names, written) = (list(&dir), fs::write(dir.join("g"), ""));
    run(Command::new("fusermount3").arg("-u").arg(&dir));
    assert_eq!((codes, names, errno(written)), ([Some(0); 2], vec!["f".into()], Some(Errno::ROFS)));
    assert_eq!(list(&dir), [""; 0]);
    assert!(covering.code == Some(32) && covering.err.contains("mounted already"), "{covering:?}");
    // systemd finds `_netdev` only under the source that was typed.
    let row = format!("{}:/vol {} fuse", cluster.https[0], dir.display());
    assert!(table.lines().any(|line| line.starts_with(&row) && line.contains("noexec")), "{table}");
}
