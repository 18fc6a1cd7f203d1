//! Synod's own working files: S3 does not show them, and abandoned drafts are found.

use synod_fs_namespace::inode::{Lock, LockFamily, LockMode, Op};
use synod_fs_namespace::objects::{Attributes, Body, ETAG, ObjectOp, Put};
use synod_fs_namespace::{Access, Change, InodeId};

use super::super::{DELETE, LAYOUT, Master, lock, path, renew};
use super::key;

const JOB: &str = ".job-0123456789abcdef";
const PUT: &str = ".put-0123456789abcdef01234567";
const UPLOAD: &str = ".synod-upload-0123456789abcdef";

fn start() -> Master {
    let mut master = Master::new();
    master.enable_objects();
    master.perform(Op::EnableLevel6).unwrap();
    master
}

/// Makes a file with its parents, as a client of files does.
fn create(master: &mut Master, at: &str) -> InodeId {
    let access = Access::new("ann", 0o644);
    master.change(at, Change::Create { access, layout: LAYOUT, replace: false }).unwrap();
    master.stat(&path(at)).unwrap().status.id
}

/// Stores an object, as the S3 port of 0.1.6 does under any key.
fn store(master: &mut Master, name: &str) {
    let attributes = Attributes::from([(ETAG.into(), "tag".into())]);
    let body = Body::Bytes(LAYOUT, "1".into());
    let put = Put { key: key(name), body, owner: "ann".into(), attributes, conditions: Vec::new() };
    master.object(ObjectOp::Put(put.into())).unwrap();
}

#[test]
fn no_listing_and_no_get_shows_a_working_file() {
    let mut master = start();
    store(&mut master, "kept/f");
    let working = [
        format!("{JOB}/input-0"),
        format!("{JOB}/result/mr-out-0"),
        format!("kept/{JOB}/bundle-0"),
        format!("new/deep/{UPLOAD}"),
        format!("kept/{PUT}"),
        "kept/.put-unfinished-0123456789abcdef".into(),
        ".copying-0123456789abcdef".into(),
    ];
    for name in &working {
        create(&mut master, &format!("/a/{name}"));
    }
    // `fs cp` makes its draft as a snapshot, which has the entity tag of the source.
    master.change("/a/kept/f", Change::Snapshot(path(&format!("/a/{PUT}")))).unwrap();

    assert!(!working.iter().any(|name| master.has(name)) && !master.has(PUT));
    assert_eq!(master.list("", ""), ["kept/f"]);
    assert_eq!(master.list("", "/"), ["kept/"]);
    assert_eq!(master.list("", "-"), ["kept/f"]);
    assert_eq!(master.list("kept/", "/"), ["kept/f"]);
    for prefix in [".", JOB, &format!("{JOB}/"), &format!("{JOB}/result/"), "new/"] {
        for delimiter in ["", "/"] {
            assert_eq!(master.list(prefix, delimiter), [""; 0], "{prefix}");
        }
    }
}

#[test]
fn the_files_of_users_stay_visible_and_are_never_abandoned() {
    let mut master = start();
    let mut names = vec![format!("{JOB}/f"), PUT.into(), UPLOAD.into()];
    for name in &names {
        store(&mut master, name);
    }
    for name in [".job-1/f", ".put-notes", &format!("{PUT}0"), &format!("x{PUT}")] {
        create(&mut master, &format!("/a/{name}"));
        names.push(name.into());
    }

    names.sort();
    assert_eq!(master.list("", ""), names);
    assert!(names.iter().all(|name| master.has(name)));
    assert_eq!(master.state.abandoned_drafts(u64::MAX), []);
}

#[test]
fn only_the_draft_of_an_upload_is_abandoned_once_it_is_idle_and_unlocked() {
    let mut master = start();
    let [upload, put] = [UPLOAD, PUT].map(|name| format!("/d/{name}"));
    let upload_id = create(&mut master, &upload);
    create(&mut master, &put);
    for at in [format!("/d/{JOB}/input-0"), format!("/deleted/{UPLOAD}"), "/d/.snapshot/f".into()] {
        create(&mut master, &at);
    }
    master.change("/deleted", DELETE).unwrap();
    master.change("/d", Change::Snapshot(path("/d/.snapshot/s"))).unwrap();
    master.perform(renew(7, &[], u64::MAX)).unwrap();
    let held = Lock { family: LockFamily::Upload, ..lock(7, LockMode::Exclusive, 0, u64::MAX) };
    master.perform(Op::Lock(upload_id.into(), held)).unwrap();
    let abandoned = |master: &Master, later_ms| {
        let drafts = master.state.abandoned_drafts(master.now_ms + later_ms);
        assert_eq!(master.twin.abandoned_drafts(master.now_ms + later_ms), drafts);
        drafts
    };
    assert_eq!(abandoned(&master, 3_600_000), []);

    // The session of the upload ends.
    master.wait(30_000);
    assert_eq!(abandoned(&master, 0), []);
    assert_eq!(abandoned(&master, 3_600_000), [path(&upload)]);
    master.change(&upload, DELETE).unwrap();

    // `fs put` may be paused, or wait for its pipe, for any time.
    assert_eq!(abandoned(&master, 1_000 * 86_400_000), []);
}
