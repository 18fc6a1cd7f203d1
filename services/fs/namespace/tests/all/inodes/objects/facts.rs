//! Feature level 6: the age, owner, mode, visibility and quota of a file, for each way into a bucket.

use std::collections::BTreeMap;

use synod_fs_namespace::inode::{
    InodeError, Kind, Make, NEWEST_DELETION, Op, Outcome, Owner, Time, Update,
};
use synod_fs_namespace::objects::{
    ACL, Attributes, Body, Condition, ETAG, Object, ObjectAnswer, ObjectOp, ObjectQuery, Page, Put,
    TAGS,
};
use synod_fs_namespace::{Access, Attribute, Change, InodeId};

use super::super::random::Run;
use super::super::{DELETE, LAYOUT, Master, file, name, path, resize};
use super::{BUCKET, key, quota, step};

/// Shorter than the time of the trash, and longer than the pause that ends a run of deletions.
const LATER_MS: u64 = 20_000;

impl Master {
    fn at_level_6() -> Self {
        let mut master = Self::new();
        master.enable_objects();
        master.perform(Op::EnableLevel6).unwrap();
        master
    }

    fn get(&self, name: &str) -> Object {
        match self.ask_objects(ObjectQuery::Get(key(name), false)) {
            Some(ObjectAnswer::Get(_, Some(object))) => *object,
            _ => panic!("{name} is missing"),
        }
    }

    /// The time of storing of each key, as a listing has it.
    fn stored(&self) -> BTreeMap<String, u64> {
        let (prefix, after, delimiter) = Default::default();
        let page = Page { bucket: path(BUCKET), prefix, after, delimiter, max: 1_000 };
        let Some(ObjectAnswer::List(entries, _)) = self.ask_objects(ObjectQuery::List(page, false))
        else {
            return BTreeMap::new();
        };
        entries.into_iter().map(|(key, summary)| (key, summary.unwrap().stored_ms)).collect()
    }

    fn store(&mut self, name: &str) {
        self.put(name, Body::Bytes(LAYOUT, vec![0; 10].into())).unwrap();
    }

    fn delete(&mut self, name: &str) {
        self.object(ObjectOp::Remove(key(name), Vec::new())).unwrap();
    }

    fn undelete(&mut self, at: &str, to: &str) -> Outcome {
        let op = Op::Undelete { path: path(at), number: NEWEST_DELETION, to: path(to) };
        self.perform(op).unwrap()
    }

    fn set(&mut self, at: &str, name: &str, value: &'static str) {
        let (subject, name, value) = ((&path(at)).into(), name.into(), Some(value.into()));
        self.perform(Op::SetAttribute { subject, name, value, exists: None }).unwrap();
    }

    fn mkdir(&mut self, at: &str, mode: u16) {
        self.change(at, Change::MakeDirectory(Access::new("bob", mode))).unwrap();
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.change(from, Change::Rename { to: path(to), replace: true }).unwrap();
    }

    /// Makes a file as `cp -a` through a mount does: ten bytes, an old time, bob's and mode 600.
    fn copy_in(&mut self, at: &str) -> InodeId {
        let mut make = file(name(at));
        (make.replace, make.update) = (true, old_time());
        make.update.contents = Some(vec![0; 10].into());
        make.update.owner = Some(Owner { name: "bob".into(), id: Some(7) });
        make.update.mode = Some(0o600);
        self.make(make)
    }

    fn owner(&self, at: &str) -> (String, Option<u32>, u16) {
        let stat = self.stat(&path(at)).unwrap();
        (stat.status.access.owner.clone(), stat.uid, stat.mode)
    }

    fn upload(&mut self, name: &str, length: u32) -> Body {
        let begun = self.object(ObjectOp::BeginUpload(key(name), "ann".into(), Attributes::new()));
        let (upload, draft) = (begun.unwrap().number, self.draft(length).unwrap());
        self.object(ObjectOp::PutPart(key(name), upload, 1, draft, Attributes::new())).unwrap();
        Body::Parts(upload, vec![(1, draft)])
    }
}

fn old_time() -> Update {
    let mut update = Update::default();
    update.modified = Some(Time::from_ms(1));
    update
}

/// The owner and mode of a file.
#[derive(Clone, Copy)]
enum Owned {
    /// As the earlier file: bob, 600.
    Kept,
    /// The writer: ann, 644.
    Writer,
}

/// A way to write `/a/d/f`: its name, the path of an earlier file of bob's, the change, the resulting
/// owner, and whether the result has that file's public and its private ACL.
type Way = (&'static str, &'static str, Step, Owned, [bool; 2]);
type Step = fn(&mut Master);

const F: &str = "/a/d/f";

#[rustfmt::skip]
const WAYS: &[Way] = &[
    ("put", "/x/f", |m| m.store("d/f"), Owned::Writer, [false, false]),
    ("put over", F, |m| m.store("d/f"), Owned::Kept, [false, true]),
    ("parts over", F, |m| {
        let parts = m.upload("d/f", 10);
        m.put("d/f", parts).unwrap();
    }, Owned::Kept, [false, true]),
    ("copy onto itself", F, |m| {
        let source = m.get("d/f");
        m.put("d/f", Body::Copy(source.opened.stat.status.id, source.summary.etag)).unwrap();
    }, Owned::Kept, [false, true]),
    ("create over", F, |m| {
        let create = Change::Create { access: Access::new("ann", 0o644), layout: LAYOUT, replace: true };
        m.change(F, create).unwrap();
        m.write(m.state.find(&path(F)).unwrap(), 0, 10);
        m.change(F, Change::Set(vec![Attribute::Modified(1)])).unwrap();
    }, Owned::Writer, [false, true]),
    ("make over", F, |m| _ = m.copy_in(F), Owned::Kept, [false, true]),
    ("write in place", F, |m| {
        let id = m.state.find(&path(F)).unwrap();
        m.write(id, 0, 10);
        m.perform(Op::Update(id.into(), old_time().into())).unwrap();
    }, Owned::Kept, [true, true]),
    ("rename over", F, |m| {
        m.copy_in("/x/g");
        m.rename("/x/g", F);
    }, Owned::Kept, [false, true]),
    ("mv over", F, |m| {
        m.copy_in("/x/g");
        m.perform(Op::Rename { from: name("/x/g"), to: name(F), replace: true }).unwrap();
    }, Owned::Kept, [false, true]),
    ("rename", "/x/f", |m| m.rename("/x/f", F), Owned::Kept, [true, true]),
    ("rename of the folder", "/x/f", |m| m.rename("/x", "/a/d"), Owned::Kept, [true, true]),
    ("link", "/x/f", |m| {
        m.perform(Op::Link((&path("/x/f")).into(), name(F))).unwrap();
    }, Owned::Kept, [true, true]),
    ("snapshot", "/x/f", |m| _ = m.change("/x/f", Change::Snapshot(path(F))), Owned::Kept, [false, true]),
    ("snapshot of the folder", "/x/f", |m| {
        m.change("/a/d", DELETE).unwrap();
        m.change("/x", Change::Snapshot(path("/a/d"))).unwrap();
    }, Owned::Kept, [false, true]),
    ("undelete of the key", F, |m| {
        m.delete("d/f");
        m.undelete(F, F);
    }, Owned::Kept, [true, true]),
    ("undelete of the tree", F, |m| {
        m.change("/a/d", DELETE).unwrap();
        m.change("/a/d", Change::Undelete).unwrap();
    }, Owned::Kept, [true, true]),
    ("undelete of a tree elsewhere", "/x/f", |m| {
        ["/a/d", "/x"].into_iter().for_each(|at| _ = m.change(at, DELETE));
        m.undelete("/x", "/a/d");
    }, Owned::Kept, [false, true]),
    ("undelete of a run elsewhere", "/x/f", |m| {
        m.remove("/x/f", false, 1);
        m.undelete("/x", "/a/d");
    }, Owned::Kept, [false, true]),
];

#[test]
fn each_way_into_a_bucket_gives_the_documented_facts() {
    for &(way, earlier, change, owned, keeps_acl) in WAYS {
        for (acl, is_kept) in ["public-read", "private"].into_iter().zip(keeps_acl) {
            let mut master = Master::at_level_6();
            master.perform(quota(BUCKET, 1_000, 10)).unwrap();
            ["/x", "/a/d"].into_iter().for_each(|at| master.mkdir(at, 0o700));
            master.copy_in(earlier);
            master.set(earlier, ACL, acl);
            master.wait(LATER_MS);
            change(&mut master);
            let stored_ms = master.now_ms;
            master.wait(LATER_MS);
            master.set(F, TAGS, "later");

            let object = master.get("d/f");
            assert_eq!([object.summary.stored_ms, master.stored()["d/f"]], [stored_ms; 2], "{way}");
            let owner = match owned {
                Owned::Kept => ("bob".into(), Some(7), 0o600),
                Owned::Writer => ("ann".into(), None, 0o644),
            };
            assert_eq!(master.owner(F), owner, "{way}");
            assert_eq!(object.attributes.get(ACL), is_kept.then(|| acl.into()).as_ref(), "{way}");
            let used = master.quotas()[0].1.used;
            assert_eq!((used.bytes, used.files), (10, 2), "{way}");
        }
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn no_key_is_older_than_the_command_that_brought_it() {
    for seed in 0..12 {
        let (mut run, mut seen) = (Run::new(seed), BTreeMap::new());
        run.master.enable_objects();
        for number in 0..250 {
            if number == seed * 8 {
                run.master.perform(Op::EnableLevel6).unwrap();
            }
            run.master.now_ms += 1;
            let now_ms = run.master.now_ms;
            match run.below(5) {
                0 | 1 => drop(run.step()),
                2 => {
                    let (at, to) = (run.path(), run.path());
                    let to = run.pick(&[at.clone(), to]);
                    run.master.attempt(Op::Undelete { path: at, number: NEWEST_DELETION, to }).ok();
                }
                _ => drop(step(&mut run)),
            }
            run.master.restore_twin();

            let before = std::mem::take(&mut seen);
            for (key, stored_ms) in run.master.stored() {
                let id = run.master.get(&key).opened.stat.status.id;
                // An emptied directory shows as a key, and does not count as newly stored.
                let is_new = !key.ends_with('/') && !before.contains_key(&(key.clone(), id));
                let since_ms = before.get(&(key.clone(), id)).copied().unwrap_or(0);
                let since_ms = if is_new { now_ms } else { since_ms };
                assert!(stored_ms >= since_ms, "seed {seed}, step {number}: {key:?}");
                seen.insert((key, id), since_ms);
            }
        }
    }
}

#[test]
fn files_of_older_programs_age_from_the_upgrade() {
    let mut master = Master::new();
    master.enable_objects();
    master.copy_in("/old");
    let (key, body) = (key("p/put"), Body::Bytes(LAYOUT, "x".into()));
    let attributes = Attributes::from([(ETAG.into(), "tag".into())]);
    let put = Put { key, body, owner: "ann".into(), attributes, conditions: Vec::new() };
    master.object(ObjectOp::Put(put.into())).unwrap();
    master.mkdir("/a/private", 0o700);
    master.store("private/f");
    master.wait(LATER_MS);
    master.rename("/old", "/a/moved");
    assert_eq!([master.stored()["p/put"], master.stored()["moved"]], [1, master.now_ms]);

    master.perform(Op::EnableLevel6).unwrap();
    let upgraded_ms = master.now_ms;
    master.wait(LATER_MS);
    master.perform(Op::EnableLevel6).unwrap();
    let stored = master.stored();
    assert_eq!([stored["p/put"], stored["moved"]], [upgraded_ms; 2]);

    ["p/put", "private/f"].into_iter().for_each(|name| master.delete(name));
    assert_eq!(master.list("", ""), ["moved", "private/"]);
}

#[test]
fn an_expiry_spares_a_file_that_has_returned_since_its_listing() {
    let mut master = Master::at_level_6();
    master.store("f");
    let expiry = ObjectOp::Remove(key("f"), vec![Condition::StoredBy(master.stored()["f"])]);
    master.object(expiry.clone()).unwrap();
    master.wait(LATER_MS);
    master.undelete("/a/f", "/a/f");
    assert_eq!(master.object(expiry), Err(InodeError::ConditionFailed));
}

#[test]
fn the_expiry_of_a_marker_leaves_its_folder() {
    let mut master = Master::at_level_6();
    master.mkdir("/a/folder", 0o700);
    for name in ["folder/", "prefix/"] {
        master.store(name);
        let expiry = vec![Condition::StoredBy(master.stored()[name])];
        master.object(ObjectOp::Remove(key(name), expiry)).unwrap();
    }
    assert_eq!(master.stored(), [("folder/".into(), u64::MAX)].into());
}

#[test]
fn uploads_end_when_their_bucket_moves_to_another_folder() {
    let mut master = Master::at_level_6();
    master.mkdir("/x", 0o755);
    master.upload("large", 10);
    for (from, to, count) in [("/a", "/b", 1), ("/b", "/x/b", 0)] {
        master.rename(from, to);
        assert_eq!(master.state.upload_count(), count, "{to}");
    }
}

#[test]
fn public_files_beyond_the_limit_are_counted() {
    let mut master = Master::at_level_6();
    for (name, acl) in [("1", "public-read"), ("2", "public-read"), ("3", "private")] {
        master.store(name);
        master.set(&format!("/a/{name}"), ACL, acl);
    }
    assert_eq!(master.state.published_files(1), (vec![path("/a/2")], 1));
    assert_eq!(master.state.published_files(2), (vec![path("/a/2"), path("/a/1")], 0));
}

#[test]
fn a_bucket_keeps_its_settings_only_while_it_is_the_same_bucket() {
    let changes: [(Step, &str, usize); 6] = [
        (|m| m.rename("/a", "/b"), "/b", 4),
        (|m| _ = m.change("/a", Change::Snapshot(path("/.snapshot/b"))), "/.snapshot/b", 4),
        (|m| _ = (m.change("/a", DELETE), m.undelete("/a", "/a")), "/a", 4),
        (|m| m.rename("/a", "/x/b"), "/x/b", 1),
        (|m| _ = m.change("/a", Change::Snapshot(path("/b"))), "/b", 1),
        (|m| _ = (m.change("/a", DELETE), m.undelete("/a", "/b")), "/b", 1),
    ];
    for (change, at, count) in changes {
        let mut master = Master::at_level_6();
        ["/x", "/.snapshot"].into_iter().for_each(|at| master.mkdir(at, 0o755));
        for name in [ACL, "s3.policy", "s3.lifecycle", TAGS] {
            master.set(BUCKET, name, "public-read");
        }
        change(&mut master);
        let Some(ObjectAnswer::Bucket(settings)) =
            master.ask_objects(ObjectQuery::Bucket(path(at)))
        else {
            panic!("{at} is missing")
        };
        assert!(settings.len() == count && settings.contains_key(TAGS), "{at}: {settings:?}");
    }
}

#[test]
fn folders_outlast_their_keys_and_prefixes_do_not() {
    let mut master = Master::at_level_6();
    master.mkdir("/a/made", 0o755);
    master.make(Make::new(name("/a/mounted"), Kind::Directory));
    // HDFS reports this time for every directory.
    master.mkdir("/a/copied", 0o755);
    master.change("/a/copied", Change::Set(vec![Attribute::Accessed(0)])).unwrap();
    let keys = ["made/p/f", "mounted/f", "prefix/p/f", "adopted/f", "changed/f", "copied/f"];
    keys.into_iter().for_each(|name| master.store(name));
    master.mkdir("/a/adopted", 0o755);
    let access =
        Attribute::Access { from: Access::new("ann", 0o755), to: Access::new("bob", 0o755) };
    master.change("/a/changed", Change::Set(vec![access])).unwrap();

    // A snapshot has the same folders and prefixes.
    master.change(BUCKET, Change::Snapshot(path("/b"))).unwrap();
    for _ in 0..2 {
        keys.into_iter().for_each(|name| master.delete(name));
        let folders = ["adopted/", "changed/", "copied/", "made/", "mounted/"];
        assert_eq!(master.stored(), folders.map(|name| (name.into(), u64::MAX)).into());
        master.object(ObjectOp::RemoveBucket(path(BUCKET))).unwrap();
        master.change("/b", Change::Snapshot(path(BUCKET))).unwrap();
    }
}

#[test]
fn a_folder_that_s3_has_emptied_stays_and_is_no_key() {
    let mut master = Master::at_level_6();
    master.store("prefix/f");
    for folder in ["/a/tree/x/y", "/a/tree/z", "/a/tree/empty", "/a/prefix/folder"] {
        master.mkdir(folder, 0o700);
    }
    ["tree/x/y/f", "tree/z/f", "prefix/folder/f"].into_iter().for_each(|name| master.store(name));
    for name in master.list("", "") {
        master.object(ObjectOp::RemoveAndHide(key(&name), Vec::new())).unwrap();
    }

    for (prefix, delimiter) in [("", ""), ("", "/"), ("tree/", "/"), ("tree/z/", ""), ("", "z")] {
        assert_eq!(master.list(prefix, delimiter), [""; 0], "{prefix} with {delimiter}");
    }
    let found = master.ask_objects(ObjectQuery::Get(key("tree/z/"), false));
    assert!(matches!(found, Some(ObjectAnswer::Get(_, None))));
    assert_eq!(master.owner("/a/tree/x/y"), ("bob".into(), None, 0o700));

    master.store("tree/z/again");
    assert_eq!(master.list("", "/"), ["tree/"]);
    assert_eq!(master.list("tree/", "/"), ["tree/z/"]);
}

#[test]
fn a_folder_that_was_deleted_by_its_key_returns_with_its_owner_and_mode() {
    for undeleted in ["/a", "/a/d", "/a/d/p/f"] {
        let mut master = Master::at_level_6();
        master.mkdir("/a/d", 0o700);
        master.store("d/p/f");
        ["d/p/f", "d/"].into_iter().for_each(|name| master.delete(name));
        assert!(master.list("", "").is_empty());

        master.undelete(undeleted, undeleted);
        assert_eq!(master.owner("/a/d"), ("bob".into(), None, 0o700), "{undeleted}");
        assert_eq!(master.list("", ""), ["d/p/f"]);
        master.delete("d/p/f");
        assert_eq!(master.list("", ""), ["d/"], "the prefix is a prefix again");
    }
}

#[test]
fn undelete_restores_a_key_together_with_the_keys_below_it() {
    let orders = [["t/1", "t/2/x", "t/2", "t"], ["t", "t/1", "t/2", "t/2/x"]];
    for (order, undeleted) in orders.into_iter().flat_map(|keys| [(keys, "/a/t"), (keys, "/a")]) {
        let mut master = Master::at_level_6();
        order.into_iter().for_each(|name| master.store(name));
        order.into_iter().for_each(|name| master.delete(name));

        assert_eq!(master.undelete(undeleted, undeleted).stats.len(), 1);
        assert_eq!(master.list("", ""), orders[1], "{order:?} at {undeleted}");
        assert!(master.trash().is_empty());
    }
}

#[test]
fn undelete_reports_the_names_that_are_taken_again() {
    let mut master = Master::at_level_6();
    for name in ["t/twice", "t/twice", "t/taken"] {
        master.store(name);
        master.delete(name);
    }
    let taken = master.trash()[2].status.id;
    master.store("t/taken");

    let blocked = master.undelete("/a/t", "/a/t").stats.split_off(1);
    assert_eq!(Vec::from_iter(blocked.iter().map(|stat| stat.status.id)), [taken]);
    assert_eq!(master.list("", ""), ["t/taken", "t/twice"]);
}

#[test]
fn the_parts_of_an_open_upload_leave_less_room_for_every_client() {
    let mut master = Master::at_level_6();
    master.perform(quota(BUCKET, 100, 10)).unwrap();
    let (inside, _) = (master.copy_in("/a/f"), master.copy_in("/g"));
    let parts = master.upload("large", 85);
    assert_eq!(master.quotas()[0].1.used.bytes, 95);

    let rename = Op::Rename { from: name("/g"), to: name("/a/g"), replace: false };
    for op in [resize(inside, 20), rename] {
        assert_eq!(master.perform(op), Err(InodeError::OverQuota));
    }
    master.put("large", parts).unwrap();
}

#[test]
fn a_file_that_may_replace_a_private_object_is_withheld() {
    let mut master = Master::at_level_6();
    let acl =
        |master: &Master, key: &str| master.get(key).attributes.remove(ACL).unwrap_or_default();
    let create = |master: &mut Master, key: &str, mode| {
        let mut make = file(name(&format!("/a/{key}")));
        make.update.mode = Some(mode);
        master.make(make);
        master.restore_twin();
        acl(master, key)
    };
    master.store("key.txt");
    assert_eq!(create(&mut master, "LICENSE", 0o600), "");
    master.set("/a/key.txt", ACL, "private");

    for key in [".key.txt.swp", "key.txt~", "key.txt.tmp", "#key.txt#", "key.txt._COPYING_"] {
        assert_eq!(create(&mut master, key, 0o644), "withheld", "{key}");
    }
    for key in ["sedAb12Cd", ".page.html.Ab12Cd"] {
        assert_eq!(create(&mut master, key, 0o600), "withheld", "{key}");
    }
    for (key, mode) in [("key.txt2", 0o644), ("README", 0o644), ("kept.html", 0o600)] {
        assert_eq!(create(&mut master, key, mode), "", "{key}");
    }
    master.rename("/a/.page.html.Ab12Cd", "/a/page.html");
    assert_eq!(acl(&master, "page.html"), "");

    // Programs rename over the object, delete it first, or move it away first.
    master.rename("/a/sedAb12Cd", "/a/key.txt");
    master.change("/a/key.txt", DELETE).unwrap();
    master.restore_twin();
    master.rename("/a/key.txt._COPYING_", "/a/key.txt");
    master.rename("/a/key.txt", "/a/old");
    assert_eq!(create(&mut master, "key.txt", 0o644), "private");

    master.change("/a/key.txt", DELETE).unwrap();
    master.wait(601_000);
    assert_eq!(create(&mut master, "key.txt", 0o644), "");
}
