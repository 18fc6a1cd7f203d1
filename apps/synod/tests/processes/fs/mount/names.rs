//! Names, links, attributes and rights on mounts.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use rustix::fs::{FlockOperation, XattrFlags, flock, getxattr, listxattr, removexattr, setxattr};
use rustix::process::Signal;

use super::{Errno, Mount, errno, list, runs_here};
use crate::cluster::run;
use crate::fs::{noise, start};
use crate::secure::Secure;

/// Lets two mounts create the same names at once, in a directory that the first has just made.
fn race(mounts: [&Mount; 2], dir: &str, create: fn(&Path) -> io::Result<()>) {
    fs::create_dir(mounts[0].path(dir)).unwrap();
    for number in 0..8 {
        let results = thread::scope(|scope| {
            let paths = mounts.map(|mount| mount.path(&format!("{dir}/{number}")));
            let racers = paths.map(|path| scope.spawn(move || errno(create(&path))));
            racers.map(|racer| racer.join().unwrap())
        });
        let has_one_winner = results.contains(&None) && results.contains(&Some(Errno::EXIST));
        assert!(has_one_winner, "{dir}/{number}: {results:?}");
    }
}

fn check_links(a: &Mount, b: &Mount) {
    a.write("first", "one");
    fs::hard_link(a.path("first"), a.path("second")).unwrap();
    symlink("second", a.path("symbolic")).unwrap();
    let [first, second] = ["first", "second"].map(|name| fs::metadata(b.path(name)).unwrap());
    assert_eq!((first.ino(), first.nlink()), (second.ino(), 2));
    assert_eq!(fs::read_link(b.path("symbolic")).unwrap(), Path::new("second"));
    b.write("symbolic", "two");
    assert_eq!(a.text("first"), "two");
    fs::remove_file(a.path("first")).unwrap();
    assert_eq!(fs::metadata(b.path("second")).unwrap().nlink(), 1);
    assert_eq!(b.text("second"), "two");
}

fn check_attributes(a: &Mount, b: &Mount) {
    let (file, seen) = (a.path("attributes"), b.path("attributes"));
    let time = SystemTime::UNIX_EPOCH + Duration::new(1_234_567_890, 123_456_789);
    a.write("attributes", "contents");
    if rustix::process::geteuid().is_root() {
        chown(&file, Some(5_555), Some(6_666)).unwrap();
        let metadata = fs::metadata(&seen).unwrap();
        assert_eq!((metadata.uid(), metadata.gid()), (5_555, 6_666));
    }
    a.open("attributes").set_modified(time).unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o4750)).unwrap();
    let metadata = fs::metadata(&seen).unwrap();
    assert_eq!((metadata.mode() & 0o7777, metadata.modified().unwrap()), (0o4750, time));

    let mut buffer = [0; 64];
    setxattr(&file, "user.colour", b"red", XattrFlags::CREATE).unwrap();
    assert_eq!(setxattr(&seen, "user.colour", b"", XattrFlags::CREATE), Err(Errno::EXIST));
    assert_eq!(setxattr(&seen, "user.size", b"", XattrFlags::REPLACE), Err(Errno::NODATA));
    let length = getxattr(&seen, "user.colour", &mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"red");
    assert_eq!(getxattr(&seen, "user.colour", &mut [0; 2]), Err(Errno::RANGE));
    let length = listxattr(&seen, &mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"user.colour\0");
    removexattr(&seen, "user.colour").unwrap();
    assert_eq!(getxattr(&file, "user.colour", &mut buffer), Err(Errno::NODATA));
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn mounts_agree_on_exclusive_names_links_and_attributes() {
    if !runs_here(&[]) {
        return;
    }
    let (cluster, _) = start(3, "").await;
    let [a, b] = ["a", "b"].map(|name| Mount::start(&cluster, name, &[]));
    race([&a, &b], "files", |path| File::create_new(path).map(drop));
    race([&a, &b], "directories", |path| fs::create_dir(path));
    assert_eq!(errno(fs::remove_dir(b.path("files"))), Some(Errno::NOTEMPTY));

    let [c, d] = ["c", "d"].map(|name| Mount::start(&cluster, name, &["--cache-time", "0s"]));
    check_links(&c, &d);
    check_attributes(&c, &d);
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_secure_cluster_is_mounted_with_the_rights_of_its_user() {
    if !runs_here(&[]) {
        return;
    }
    let secure = Secure::start(1, r#""kv", "fs""#).await;
    let mut root = Mount::start(&secure.0, "root", &[]);
    fs::create_dir(root.path("shared")).unwrap();
    root.write("shared/small", "small");
    root.write("shared/large", noise(1, 300_000));
    assert_eq!(secure.done("fs cat /shared/small"), "small");

    for words in ["roles grant readers read fs /", "users add ann --role readers"] {
        secure.done(words);
    }
    let ann = [("SYNOD_CERT", "certs/ann.pem")];
    let reader = Mount::start_as(&secure.0, "ann", &[], &ann);
    assert!(fs::read(reader.path("shared/large")).unwrap() == noise(1, 300_000));
    assert_eq!(errno(fs::remove_file(reader.path("shared/small"))), Some(Errno::ACCESS));
    assert_eq!(errno(fs::create_dir(reader.path("mine"))), Some(Errno::ACCESS));

    // A second lock asks for a delegation, which this user is denied.
    let denials = async || {
        let (_, page) = secure.http(&secure.user("root"), "GET /metrics", "").await;
        let line = page.lines().find(|line| line.starts_with("synod_requests_denied")).unwrap();
        line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()
    };
    let before = denials().await;
    for name in ["shared/small", "shared/large"] {
        let file = File::open(reader.path(name)).unwrap();
        for _ in 0..2 {
            flock(&file, FlockOperation::LockShared).unwrap();
            flock(&file, FlockOperation::Unlock).unwrap();
        }
    }
    assert!(denials().await <= before + 1, "the mount has asked again");

    let ran = secure.with(&[("SYNOD_CERT", "certs/bo.pem")], "fs mount certs", "");
    assert!(ran.code != Some(0) && ran.out.is_empty(), "{ran:?}");

    let mut part = Mount::start(&secure.0, "part", &["--root", "/shared", "--read-only"]);
    assert_eq!(list(&part.dir), ["large", "small"]);
    assert_eq!(part.text("small"), "small");
    assert_eq!(errno(fs::write(part.path("small"), "")), Some(Errno::ROFS));
    assert_eq!(errno(fs::remove_file(part.path("small"))), Some(Errno::ROFS));

    assert_eq!(run(Command::new("fusermount3").arg("-u").arg(&part.dir)).code, Some(0));
    assert_eq!(part.ended().await, Some(0));
    root.signal(Signal::INT);
    assert_eq!(root.ended().await, Some(0));
    for words in ["nowhere", "part --root /nowhere", "part --root /shared/small", "part --copies 0"]
    {
        let ran = secure.with(&[], &format!("fs mount {words}"), "");
        assert!(ran.code != Some(0) && ran.out.is_empty(), "{words}: {ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn names_that_are_not_utf8_keep_their_bytes_and_have_a_name_for_other_clients() {
    if !runs_here(&["rsync", "diff"]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let [a, b] = ["a", "b"].map(|name| Mount::start(&cluster, name, &[]));
    let name = OsStr::from_bytes;
    let source = cluster.path("source");
    fs::create_dir_all(source.join(name(b"\xff"))).unwrap();
    let names: [&[u8]; 6] =
        [b"caf\xe9", b"caf\xe8", b"caf\xc3\xa9", b"caf%E9", b"not-utf8~caf%E9", b"\xff/\xfe"];
    for (number, bytes) in names.into_iter().enumerate() {
        fs::write(source.join(name(bytes)), number.to_string()).unwrap();
    }
    symlink(name(b"caf\xe9"), source.join(name(b"link\xe9"))).unwrap();

    run(Command::new("rsync").arg("-a").arg(&source).arg(&a.dir)).expect_code(0);
    let copy = b.path("source");
    let compared =
        run(Command::new("diff").args(["-r", "--no-dereference"]).args([&source, &copy]));
    assert_eq!(compared.code, Some(0), "{compared:?}");
    assert_eq!(fs::read(copy.join(name(b"link\xe9"))).unwrap(), b"0");

    fs::rename(copy.join(name(b"caf\xe9")), b.dir.join(name(b"th\xe9"))).unwrap();
    assert_eq!(fs::metadata(a.dir.join(name(b"th\xe9"))).unwrap().len(), 1);
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "cat", "/not-utf8~th%E9"]).out, "0");
    assert_eq!(errno(File::create(a.dir.join(name(&[0xe9; 83])))), Some(Errno::NAMETOOLONG));
}
