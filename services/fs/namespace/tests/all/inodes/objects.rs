//! Feature level 5: objects, packs, quotas, and the undoing of `rm -rf`.

mod facts;
mod staging;
mod working;

use std::collections::BTreeSet;

use synod_fs_namespace::inode::{
    InodeAnswer, InodeError, InodeQuery, Kind, Make, Name, Op, Outcome,
};
use synod_fs_namespace::objects::{
    Attributes, Body, Key, ObjectAnswer, ObjectOp, ObjectQuery, Page, Put,
};
use synod_fs_namespace::packs::{PackOp, Plan};
use synod_fs_namespace::quotas::{Amount, QUOTA, Quota};
use synod_fs_namespace::{Change, Done, InodeId, SNAPSHOTS};

use super::random::Run;
use super::{DELETE, LAYOUT, Master, TRASH_MS, file, name, path, resize};

/// The bucket. The other random commands use this name too.
const BUCKET: &str = "/a";

fn key(name: &str) -> Key {
    Key { bucket: path(BUCKET), name: name.into() }
}

fn quota(at: &str, bytes: u64, files: u64) -> Op {
    Op::SetAttribute {
        subject: (&path(at)).into(),
        name: QUOTA.into(),
        value: Some(Amount { bytes, files }.encode()),
        exists: None,
    }
}

impl Master {
    fn enable_objects(&mut self) {
        self.perform(Op::EnableObjects).unwrap();
        self.object(ObjectOp::MakeBucket(path(BUCKET), "ann".into(), Attributes::new())).unwrap();
    }

    fn object(&mut self, op: ObjectOp) -> Result<Outcome, InodeError> {
        self.attempt(Op::Object(op.into()))
    }

    /// Like `perform`, where another client may hold a reservation.
    fn attempt(&mut self, op: Op) -> Result<Outcome, InodeError> {
        let Done::Inode(outcome) = self.perform_under(None, op) else {
            return Err(InodeError::Stale);
        };
        outcome.map(|outcome| *outcome)
    }

    fn put(&mut self, name: &str, body: Body) -> Result<Outcome, InodeError> {
        self.object(ObjectOp::Put(
            Put {
                key: key(name),
                body,
                owner: "ann".into(),
                attributes: Attributes::new(),
                conditions: Vec::new(),
            }
            .into(),
        ))
    }

    fn ask_objects(&self, query: ObjectQuery) -> Option<ObjectAnswer> {
        let InodeAnswer::Object(answer) = self.ask(InodeQuery::Object(query.into())).ok()? else {
            unreachable!()
        };
        Some(answer)
    }

    fn has(&self, name: &str) -> bool {
        matches!(
            self.ask_objects(ObjectQuery::Get(key(name), false)),
            Some(ObjectAnswer::Get(_, Some(_)))
        )
    }

    /// All entries, in pages of two.
    fn list(&self, prefix: &str, delimiter: &str) -> Vec<String> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let page = Page {
                bucket: path(BUCKET),
                prefix: prefix.into(),
                after,
                delimiter: delimiter.into(),
                max: 2,
            };
            let Some(ObjectAnswer::List(entries, rest)) =
                self.ask_objects(ObjectQuery::List(page, false))
            else {
                break;
            };
            all.extend(entries.into_iter().map(|(key, _)| key));
            next = rest;
        }
        all
    }

    fn quotas(&self) -> Vec<(String, Quota)> {
        let Ok(InodeAnswer::Quotas(quotas)) = self.ask(InodeQuery::Quotas((&path("/")).into()))
        else {
            unreachable!()
        };
        quotas
    }

    /// A draft of this length.
    fn draft(&mut self, length: u32) -> Option<InodeId> {
        let draft = self.object(ObjectOp::Draft(LAYOUT, None)).ok()?.stats[0].status.id;
        self.write(draft, 0, length);
        Some(draft)
    }

    fn pack(&mut self, mut plan: Plan) {
        // The tests' chunks have 100 bytes. Members beyond them are left out.
        plan.members.truncate(4);
        let members = plan.members.into_iter().map(|(member, _)| member).collect();
        let draft = self.draft(100).unwrap();
        self.perform(Op::Pack(PackOp::Pack(draft, members).into())).unwrap();
    }

    fn remove(&mut self, at: &str, is_directory: bool, process: u32) {
        let parent = self.stat(&path(at).parent()).unwrap().status.id;
        let name = Name::In(parent, path(at).name().unwrap().into());
        self.perform(Op::RemoveBy { name, is_directory, process }).unwrap();
    }
}

/// A key with segments that are no names, or that sort differently from them.
fn odd_key(run: &mut Run) -> String {
    let (long, escaped) = ("é".repeat(130), "%".repeat(90) + &"x".repeat(170));
    let segments = [
        "a", "a", "a", "b", "a+", "a0", "", ".", "..", SNAPSHOTS, ".s3~a", "%2F", "\0", &long,
        &escaped,
    ];
    let segments = Vec::from_iter((0..=run.below(3)).map(|_| run.pick(&segments)));
    Some(segments.join("/")).filter(|key| !key.is_empty()).unwrap_or_else(|| "/".into())
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn every_key_is_found_and_listed_in_the_order_of_its_bytes() {
    for seed in 0..20 {
        let (mut run, mut model) = (Run::new(seed), BTreeSet::<String>::new());
        run.master.enable_objects();
        for _ in 0..100 {
            let name = odd_key(&mut run);
            if run.below(3) == 0 {
                let name = run.pick(&Vec::from_iter(model.iter().cloned().chain([name])));
                run.master.object(ObjectOp::Remove(key(&name), Vec::new())).unwrap();
                assert!(!run.master.has(&name), "{name:?}");
                model.remove(&name);
            } else {
                run.master.put(&name, Body::Bytes(LAYOUT, "x".into())).unwrap();
                model.insert(name);
            }

            let (prefix, delimiter) =
                (run.pick(&["", "", "a", "a/", "/", "a/a", "é"]), run.pick(&["", "/", "a", "/."]));
            let entries = model.iter().filter_map(|key| {
                let end =
                    key.strip_prefix(prefix)?.find(delimiter).filter(|_| !delimiter.is_empty());
                Some(&key[..end.map_or(key.len(), |end| prefix.len() + end + delimiter.len())])
            });
            assert_eq!(
                run.master.list(prefix, delimiter),
                Vec::from_iter(BTreeSet::from_iter(entries)),
                "seed {seed}: {prefix:?}, {delimiter:?}"
            );
        }
        run.master.restore_twin();
        for name in &model {
            assert!(run.master.has(name), "{name:?}");
            run.master.object(ObjectOp::Remove(key(name), Vec::new())).unwrap();
        }
        run.master.object(ObjectOp::RemoveBucket(path(BUCKET))).unwrap();
    }
}

/// Applies one sensible or senseless command of this level.
fn step(run: &mut Run) -> Option<Outcome> {
    let at = run.pick(&["a", "b", "a/b", "a/b/c", "b/", "c//a"]);
    let op = match run.below(12) {
        0 => {
            Op::Object(ObjectOp::MakeBucket(path(BUCKET), String::new(), Attributes::new()).into())
        }
        1 => Op::Object(ObjectOp::Remove(key(at), Vec::new()).into()),
        2 => Op::RemoveBy { name: run.name(), is_directory: run.below(2) == 0, process: 1 },
        3 => quota(run.path().as_str(), run.pick(&[150, u64::MAX]), run.pick(&[4, 1_000])),
        4 | 5 => {
            let stored = run.master.state.plan_stored_pack(&mut InodeId(0), u64::MAX);
            let plan = stored.unwrap_or_else(|| run.master.state.plan_logged_pack());
            run.master.pack(plan);
            return None;
        }
        6 => {
            let (_, members) = run.master.state.plan_unpacking()?;
            Op::Pack(
                PackOp::Unpack(
                    members
                        .into_iter()
                        .map(|(handle, range)| (handle, vec![0; range.len()].into()))
                        .collect(),
                )
                .into(),
            )
        }
        7 => {
            let upload = run
                .master
                .object(ObjectOp::BeginUpload(key(at), String::new(), Attributes::new()))
                .ok()?
                .number;
            let mut parts = Vec::new();
            for number in 1..=2 {
                let length = run.pick(&[10, 70, 100]);
                let draft = run.master.draft(length)?;
                run.master
                    .object(ObjectOp::PutPart(key(at), upload, number, draft, Attributes::new()))
                    .ok()?;
                parts.push((number, draft));
            }
            return run.master.put(at, Body::Parts(upload, parts)).ok();
        }
        8 => {
            let ObjectAnswer::Get(_, Some(source)) =
                run.master.ask_objects(ObjectQuery::Get(key("b"), false))?
            else {
                return None;
            };
            return run
                .master
                .put(at, Body::Copy(source.opened.stat.status.id, source.summary.etag))
                .ok();
        }
        9 => {
            let any = run.inode();
            return run.master.put(at, Body::Draft(any)).ok();
        }
        _ => return run.master.put(at, Body::Bytes(LAYOUT, vec![1; 20].into())).ok(),
    };
    run.master.attempt(op).ok()
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn objects_and_packs_mix_with_all_other_commands_and_leave_nothing_behind() {
    for seed in 0..30 {
        let mut run = Run::new(seed);
        run.master.enable_objects();
        for number in 0..300 {
            if number == seed * 20 {
                run.master.perform(Op::EnableLevel6).unwrap();
            }
            match run.below(2) {
                0 => drop(run.step()),
                _ => {
                    let made = step(&mut run).into_iter().flat_map(|outcome| outcome.stats);
                    run.ids.extend(made.map(|stat| stat.status.id));
                }
            }
            // The twin derives the use of quotas and the order of keys again.
            run.master.restore_twin();
            run.master.quotas();
            let keys = run.master.list("", "");
            assert!(keys.is_sorted_by(|one, next| one < next), "seed {seed}: {keys:?}");
            assert!(keys.iter().all(|key| run.master.has(key)), "seed {seed}: {keys:?}");
        }

        let master = &mut run.master;
        master.wait(1_000_000);
        for name in ["a", "b", "c", SNAPSHOTS] {
            master.change(&format!("/{name}"), DELETE).ok();
        }
        (0..2).for_each(|_| master.wait(3_700_000 + TRASH_MS));
        assert_eq!((master.state.inode_count(), master.state.chunk_count()), (1, 0), "seed {seed}");
    }
}

#[test]
fn a_quota_holds_for_every_way_to_add_bytes_or_names() {
    let mut master = Master::new();
    master.enable_objects();
    master.perform(quota(BUCKET, 150, 3)).unwrap();
    let inside = master.make(file(name("/a/f")));
    master.write(inside, 0, 100);
    let outside = master.make(file(name("/g")));
    master.write(outside, 0, 100);

    assert_eq!(
        master.put("k", Body::Bytes(LAYOUT, vec![0; 60].into())),
        Err(InodeError::OverQuota)
    );
    for op in [
        resize(inside, 200),
        Op::Link(outside.into(), name("/a/g")),
        Op::Rename { from: name("/g"), to: name("/a/g"), replace: false },
    ] {
        assert_eq!(master.perform(op.clone()), Err(InodeError::OverQuota), "{op:?}");
    }
    let copied = master.change("/g", Change::Snapshot(path("/a/g")));
    assert_eq!(copied, Ok(Done::Inode(Err(InodeError::OverQuota))));

    // A replacement needs only the difference.
    master.put("f", Body::Bytes(LAYOUT, vec![0; 90].into())).unwrap();
    for at in ["/a/1", "/a/2"] {
        master.make(file(name(at)));
    }
    assert_eq!(master.perform(Op::Make(file(name("/a/3")).into())), Err(InodeError::OverQuota));
    master.restore_twin();
    assert_eq!(master.quotas()[0].1.used, Amount { bytes: 90, files: 3 });
}

#[test]
fn undelete_restores_a_tree_that_was_removed_name_by_name() {
    let mut master = Master::new();
    master.enable_objects();
    let entries = [
        ("/p", Kind::Directory),
        ("/p/d", Kind::Directory),
        ("/p/d/empty", Kind::File),
        ("/p/link", Kind::Symlink("d".into())),
    ];
    for (at, kind) in entries.clone().into_iter().chain([("/p/earlier", Kind::File)]) {
        let mut make = Make::new(name(at), kind);
        make.update.mode = Some(0o700);
        master.make(make);
    }
    let before = entries.clone().map(|(at, _)| master.stat(&path(at)).unwrap().status);
    master.wait(700_000);
    master.remove("/p/earlier", false, 1);
    master.wait(20_000);
    for (at, kind) in entries.iter().rev() {
        master.remove(at, *kind == Kind::Directory, 2);
    }

    master.wait(1_000);
    master.change("/p", Change::Undelete).unwrap();
    for ((at, _), before) in entries.iter().zip(before) {
        let after = master.stat(&path(at)).unwrap().status;
        assert_eq!((after.id, after.access), (before.id, before.access), "{at}");
    }
    assert!(master.stat(&path("/p/earlier")).is_err());
}

#[test]
fn a_pack_leaves_out_a_file_that_was_written_after_its_plan() {
    let mut master = Master::new();
    master.enable_objects();
    let files = ["/f", "/g"].map(|at| master.make(file(name(at))));
    files.iter().for_each(|id| master.write(*id, 0, 10));
    master.wait(700_000);
    let plan = master.state.plan_stored_pack(&mut InodeId(0), master.now_ms).unwrap();
    master.write(files[0], 0, 10);
    // The lease of the write ends, so only the stamp shows it.
    master.wait(700_000);

    let before = files.map(|id| master.chunks(id)[0].1.handle);
    master.pack(plan);
    let after = files.map(|id| master.chunks(id)[0].1.handle);
    assert!(after[0] == before[0] && after[1] != before[1], "{before:?} became {after:?}");
}

#[test]
fn idle_files_of_64_kib_join_a_pack_from_level_8_on() {
    let mut master = Master::new();
    master.enable_objects();
    for (at, length) in [("/f", 64 << 10), ("/g", 64 << 10), ("/long", (64 << 10) + 1)] {
        let mut make = file(name(at));
        make.layout.chunk_bytes = 1 << 20;
        let id = master.make(make);
        master.write(id, 0, length);
    }
    master.wait(700_000);
    let members = |master: &Master| {
        let plan = master.state.plan_stored_pack(&mut InodeId(0), master.now_ms);
        plan.map_or(0, |plan| plan.members.len())
    };

    assert_eq!(members(&master), 0);
    master.perform(Op::EnableLevel8).unwrap();
    assert_eq!(members(&master), 2);
}

#[test]
fn a_removed_bucket_returns_with_its_objects_and_settings() {
    let mut master = Master::new();
    master.enable_objects();
    master.perform(quota(BUCKET, 150, 3)).unwrap();
    master.put("d/k", Body::Bytes(LAYOUT, "x".into())).unwrap();
    master.object(ObjectOp::Remove(key("d/k"), Vec::new())).unwrap();
    master.object(ObjectOp::RemoveBucket(path(BUCKET))).unwrap();

    master.change(BUCKET, Change::Undelete).unwrap();
    assert!(master.has("d/k"));
    assert_eq!(master.quotas()[0].1.used, Amount { bytes: 1, files: 2 });
}
