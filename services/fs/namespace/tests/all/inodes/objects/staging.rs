//! Feature level 7: contents that get their name in the command that commits them.

use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Commit, Stamp};
use synod_fs_namespace::disks::DiskCommand;
use synod_fs_namespace::inode::{InodeError, Op, Outcome};
use synod_fs_namespace::objects::{Attributes, Body, Condition, ObjectOp, Put};
use synod_fs_namespace::staging::{Spare, StageRequest, Staged};
use synod_fs_namespace::{Command, Done, Duty, InodeId};

use super::{BUCKET, LAYOUT, Master, file, key, name, quota};

impl Master {
    fn at_level_7() -> Self {
        let mut master = Self::new();
        master.enable_objects();
        let id = master.id();
        master.apply(Command::Disk(id, DiskCommand::SkipHandles(7))).unwrap();
        master
    }

    fn spare(&mut self) -> Spare {
        let request = StageRequest { staged: None, next: Some(LAYOUT), avoid: Vec::new() };
        let Done::Staged(_, spare) = self.perform_under(None, Op::Stage(request.into())) else {
            panic!("the master has level 7");
        };
        self.restore_twin();
        *spare.unwrap()
    }

    /// Commits 40 bytes under `spare`.
    fn stage(&mut self, spare: &Spare, op: Op) -> Result<Outcome, InodeError> {
        let stamp = Stamp { version: spare.lease.version, serial: 1, nonce: 0 };
        let commit = Commit { handle: spare.lease.handle, stamp, length: 40, writes: Vec::new() };
        let staged = Some(Staged { draft: spare.draft, commit, destination: op.try_into()? });
        let request = StageRequest { staged, next: None, avoid: Vec::new() };
        let Done::Staged(outcome, _) = self.perform_under(None, Op::Stage(request.into())) else {
            panic!("the master has level 7");
        };
        self.restore_twin();
        outcome.map(|outcome| *outcome)
    }

    fn counts(&self) -> [usize; 3] {
        [self.state.inode_count(), self.state.chunk_count(), self.state.leases().count()]
    }
}

fn put(draft: InodeId, conditions: Vec<Condition>) -> Op {
    let body = Body::Draft(draft);
    let attributes = Attributes::new();
    let put = Put { key: key("key"), body, owner: "ann".into(), attributes, conditions };
    Op::Object(ObjectOp::Put(put.into()).into())
}

fn fill(file: InodeId) -> Op {
    Op::Update(file.into(), Box::default())
}

#[test]
fn an_object_a_new_file_and_an_empty_file_take_the_chunk_of_a_spare() {
    let mut master = Master::at_level_7();
    let empty = master.make(file(name("/empty")));
    let spares = [(); 3].map(|()| master.spare());
    let ops = [put(spares[0].draft, Vec::new()), Op::Make(file(name("/new")).into()), fill(empty)];

    for (spare, op) in spares.iter().zip(ops) {
        let status = master.stage(spare, op).unwrap().stats.remove(0).status;
        let [(0, chunk)] = &master.chunks(status.id)[..] else { panic!("one chunk") };
        assert_eq!((status.size, chunk.length), (40, 40));
        assert_eq!((chunk.handle, &chunk.holders), (spare.lease.handle, &spare.lease.chain));
    }
    // The root, the bucket and the three files.
    assert_eq!(master.counts(), [5, 3, 0]);
}

#[test]
fn refused_contents_and_unused_spares_leave_nothing_behind() {
    let mut master = Master::at_level_7();
    let before = master.counts();
    let spare = master.spare();
    master.perform(quota(BUCKET, 39, 10)).unwrap();
    let refused = master.stage(&spare, Op::Make(file(name("/a/new")).into()));
    assert_eq!((refused, master.counts()), (Err(InodeError::OverQuota), before));

    master.perform(quota(BUCKET, 40, 10)).unwrap();
    let spare = master.spare();
    assert!(master.stage(&spare, put(spare.draft, vec![Condition::Exists])).is_err());
    assert_eq!(master.counts(), before);

    master.spare();
    master.wait(60_001);
    assert_eq!(master.counts(), before);
}

#[test]
fn a_spare_that_was_used_revoked_or_has_expired_stores_nothing() {
    let mut master = Master::at_level_7();
    let used = master.spare();
    master.stage(&used, Op::Make(file(name("/first")).into())).unwrap();
    let expired = master.spare();
    master.wait(60_001);
    let revoked = master.spare();
    master.duty(Duty::Drain([NodeId(1)].into()));

    for spare in [used, expired, revoked] {
        assert_eq!(master.stage(&spare, put(spare.draft, Vec::new())), Err(InodeError::NoRoom));
    }
    assert!(!master.has("key"));
    assert_eq!(master.counts(), [3, 1, 0]);
}

#[test]
fn staged_contents_replace_no_bytes_and_end_the_leases_of_other_writers() {
    let mut master = Master::at_level_7();
    let [written, leased] = ["/written", "/leased"].map(|at| master.make(file(name(at))));
    let lease = master.lease(written, 0).unwrap();
    master.commit(&lease, Some(7)).unwrap();
    let spare = master.spare();
    assert_eq!(master.stage(&spare, fill(written)), Err(InodeError::NoRoom));
    assert_eq!(master.lengths(written), [7]);

    let lease = master.lease(leased, 0).unwrap();
    let spare = master.spare();
    master.stage(&spare, fill(leased)).unwrap();
    assert!(master.commit(&lease, Some(7)).is_err());
    assert_eq!(master.lengths(leased), [40]);
}

#[test]
fn staged_parts_of_several_uploads_share_a_quota() {
    let mut master = Master::at_level_7();
    master.perform(quota(BUCKET, 79, 10)).unwrap();
    let results = ["one", "other"].map(|name| {
        let begin = ObjectOp::BeginUpload(key(name), "ann".into(), Attributes::new());
        let upload = master.object(begin).unwrap().number;
        let spare = master.spare();
        let part = ObjectOp::PutPart(key(name), upload, 1, spare.draft, Attributes::new());
        master.stage(&spare, Op::Object(part.into())).map(drop)
    });
    assert_eq!(results, [Ok(()), Err(InodeError::OverQuota)]);
}

#[test]
fn no_spare_holds_up_a_drain() {
    let mut master = Master::at_level_7();
    master.duty(Duty::Drain([NodeId(1)].into()));
    assert!(!master.spare().lease.chain.contains(&NodeId(1)));

    // Without the suspected server, a chain of two would need the one that drains.
    let before = master.counts();
    let request = StageRequest { staged: None, next: Some(LAYOUT), avoid: vec![NodeId(2)] };
    let done = master.perform_under(None, Op::Stage(request.into()));
    assert!(matches!(done, Done::Staged(_, None)), "{done:?}");
    assert_eq!(master.counts(), before);
}
