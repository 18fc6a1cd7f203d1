//! Operations on inodes, scenario by scenario. `random` mixes them with all other commands.

mod memory;
mod objects;
mod random;

use bytes::Bytes;
use synod_consensus::{Epoch, Index, StateMachine};
use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Chunk, Commit, Lease, RequestId, Stamp};
use synod_fs_namespace::inode::{
    Delegation, InodeAnswer, InodeError, InodeQuery, Kind, Lock, LockFamily, LockMode, Make, Name,
    Op, Outcome, Renewal, ReservationId, SessionId, Stat, Subject, Update,
};
use synod_fs_namespace::{
    Access, Answer, Change, Command, Deleted, Done, Duty, Entry, Error, InodeId, Layout,
    LeaseRequest, Namespace, Path, Query, Response, Server, Target,
};

const ROOT: InodeId = InodeId(1);
const LAYOUT: Layout = Layout { copies: 2, chunk_bytes: 100 };
const TRASH_MS: u64 = 100_000;
const DELETE: Change = Change::Delete { recursive: true };

/// An extended master, and a twin that is restored from its checkpoints and must behave alike.
struct Master {
    state: Namespace,
    twin: Namespace,
    requests: u64,
    now_ms: u64,
}

fn path(text: &str) -> Path {
    text.parse().unwrap()
}

fn name(text: &str) -> Name {
    Name::Path(path(text))
}

fn file(name: Name) -> Make {
    let mut make = Make::new(name, Kind::File);
    make.layout = LAYOUT;
    make
}

fn resize(file: InodeId, size: u64) -> Op {
    let mut update = Update::default();
    update.size = Some(size);
    Op::Update(file.into(), update.into())
}

fn renew(session: u64, open: &[InodeId], seen: u64) -> Op {
    let open = Some(open.iter().copied().collect());
    Op::Renew(Renewal { session: SessionId(session), timeout_ms: 10_000, open, seen })
}

fn lock(session: u64, mode: LockMode, first: u64, last: u64) -> Lock {
    let (session, family) = (SessionId(session), LockFamily::Posix);
    Lock { session, owner: 0, family, mode, first, last, pid: 0 }
}

fn checkpoint(state: &Namespace) -> Vec<Bytes> {
    <Namespace>::chunks(state).collect()
}

impl Master {
    fn new() -> Self {
        let (state, twin) = Default::default();
        let mut master = Self { state, twin, requests: 0, now_ms: 1 };
        for id in 1..=3 {
            let (address, rack) = Default::default();
            let server = Server { address, rack, is_up: true, is_full: false, is_alone: false };
            master.duty(Duty::Register(NodeId(id), server));
        }
        master.duty(Duty::Drain([].into()));
        master.duty(Duty::Extend);
        master
    }

    fn apply(&mut self, command: Command) -> Response {
        let entry = Entry { now_ms: self.now_ms, command }.encode();
        let response = self.state.apply(Index::ZERO, &entry);
        assert_eq!(self.twin.apply(Index::ZERO, &entry), response, "the twin's response");
        response
    }

    /// Compares the twin with the master, and restores it anew.
    fn restore_twin(&mut self) {
        self.state.assert_invariants();
        let pieces = checkpoint(&self.state);
        assert!(checkpoint(&self.twin) == pieces, "the twin has diverged");
        self.twin = self.state.restore(pieces.into_iter()).unwrap();
        assert_eq!(self.twin.memory_bytes(), self.state.memory_bytes());
    }

    fn duty(&mut self, duty: Duty) {
        self.apply(Command::Duty(Epoch(1), duty)).unwrap();
    }

    fn wait(&mut self, elapsed_ms: u64) {
        self.restore_twin();
        self.now_ms += elapsed_ms;
        self.duty(Duty::Tick { elapsed_ms, trash_ms: TRASH_MS });
    }

    fn id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1, number: self.requests }
    }

    fn change(&mut self, at: &str, change: Change) -> Response {
        let id = self.id();
        self.apply(Command::Change(id, path(at), change))
    }

    fn perform_under(&mut self, reservation: Option<u64>, op: Op) -> Done {
        let id = self.id();
        self.apply(Command::Inode(id, reservation.map(ReservationId), op)).unwrap()
    }

    fn perform(&mut self, op: Op) -> Result<Outcome, InodeError> {
        let Done::Inode(outcome) = self.perform_under(None, op) else { panic!("it is reserved") };
        outcome.map(|outcome| *outcome)
    }

    fn make(&mut self, make: Make) -> InodeId {
        self.perform(Op::Make(make.into())).unwrap().stats[0].status.id
    }

    fn read(&self, query: &Query) -> Result<Answer, Error> {
        let answer = self.state.read(query);
        assert_eq!(self.twin.read(query), answer, "the twin's answer");
        answer
    }

    fn ask(&self, query: InodeQuery) -> Result<InodeAnswer, InodeError> {
        let Ok(Answer::Inode(answer)) = self.read(&Query::Inode(query)) else { unreachable!() };
        answer.map(|answer| *answer)
    }

    fn stat(&self, subject: impl Into<Subject>) -> Result<Stat, InodeError> {
        let InodeAnswer::Stat(stat) = self.ask(InodeQuery::Stat(subject.into()))? else {
            unreachable!()
        };
        Ok(stat)
    }

    fn trash(&self) -> Vec<Deleted> {
        let Ok(Answer::Trash(trash)) = self.read(&Query::Trash(Path::root(), 0)) else {
            unreachable!()
        };
        trash
    }

    fn chunks(&self, file: InodeId) -> Vec<(u32, Chunk)> {
        let Ok(Answer::Chunks((_, chunks))) = self.read(&Query::Chunks(file, 0)) else {
            unreachable!()
        };
        chunks.into_iter().collect()
    }

    fn lengths(&self, file: InodeId) -> Vec<u32> {
        self.chunks(file).iter().map(|(_, chunk)| chunk.length).collect()
    }

    fn lease(&mut self, file: InodeId, index: u32) -> Result<Lease, Error> {
        let (id, target) = (self.id(), Target::Index(index));
        let request = LeaseRequest { id, file, target, failed: None, avoid: Vec::new() };
        let Done::Leased(_, lease) = self.apply(Command::Lease(request))? else { unreachable!() };
        Ok(*lease)
    }

    /// Commits a write that ends at `end`, or a round without writes.
    fn commit(&mut self, lease: &Lease, end: Option<u32>) -> Response {
        let stamp = Stamp { version: lease.version, serial: lease.base.stamp.serial + 1, nonce: 0 };
        let writes = end.map(|_| (self.id(), 0)).into_iter().collect();
        let length = lease.base.length.max(end.unwrap_or(0));
        self.apply(Command::Commit(Commit { handle: lease.handle, stamp, length, writes }))
    }

    fn write(&mut self, file: InodeId, index: u32, end: u32) {
        let lease = self.lease(file, index).unwrap();
        self.commit(&lease, Some(end)).unwrap();
    }
}

#[test]
fn a_file_lives_as_long_as_one_name_and_a_snapshot_keeps_its_links() {
    let mut master = Master::new();
    master.make(Make::new(name("/d"), Kind::Directory));
    let id = master.make(file(name("/d/a")));
    master.write(id, 0, 10);
    for other in ["/d/b", "/c"] {
        master.perform(Op::Link(id.into(), name(other))).unwrap();
    }
    master.change("/d", Change::Snapshot(path("/copy"))).unwrap();
    let [a, b] = ["/copy/a", "/copy/b"].map(|at| master.stat(&path(at)).unwrap());
    assert!(a == b && a.status.id != id && a.links == 2, "{a:?}");

    master.change("/d", DELETE).unwrap();
    master.change("/copy", DELETE).unwrap();
    master.wait(TRASH_MS + 1);
    assert_eq!((master.stat(id).unwrap().links, master.lengths(id)), (1, vec![10]));
    master.change("/c", DELETE).unwrap();
    assert_eq!(master.perform(Op::Link(id.into(), name("/e"))), Err(InodeError::Stale));
    master.wait(TRASH_MS + 1);
    assert_eq!((master.state.inode_count(), master.state.chunk_count()), (1, 0));
}

#[test]
fn truncation_ends_leases_and_never_brings_old_bytes_back() {
    let mut master = Master::new();
    let id = master.make(file(name("/f")));
    (0..3).for_each(|index| master.write(id, index, 100));
    master.change("/f", Change::Snapshot(path("/before"))).unwrap();
    let late = master.lease(id, 1).unwrap();
    master.perform(resize(id, 130)).unwrap();
    assert_eq!(master.commit(&late, Some(100)), Err(Error::Superseded));

    master.perform(resize(id, 500)).unwrap();
    master.restore_twin();
    assert_eq!(master.lengths(id), [100, 30]);
    master.write(id, 1, 40);
    assert_eq!((master.lengths(id), master.stat(id).unwrap().status.size), (vec![100, 40], 500));
    assert_eq!(master.lengths(master.stat(&path("/before")).unwrap().status.id), [100; 3]);
    assert_eq!(master.perform(resize(id, u64::MAX)), Err(InodeError::TooLarge));
}

#[test]
fn an_open_file_outlives_its_name_and_a_temporary_one_skips_the_trash() {
    let mut master = Master::new();
    let id = master.make(file(name("/f")));
    master.write(id, 0, 10);
    master.perform(renew(1, &[], 0)).unwrap();
    let remove = Op::Remove { name: Name::In(ROOT, "f".into()), is_directory: false };
    let seen = master.perform(remove).unwrap().number;
    // The session has not listed its open files since the deletion.
    master.wait(1_000);
    master.perform(renew(1, &[id], seen)).unwrap();
    master.wait(1_000);
    master.write(id, 0, 20);
    assert_eq!((master.stat(id).unwrap().links, master.trash()), (0, Vec::new()));
    master.perform(renew(1, &[], seen)).unwrap();
    master.wait(1_000);
    assert_eq!((master.stat(id), master.state.chunk_count()), (Err(InodeError::Stale), 0));
}

#[test]
fn a_clock_that_has_stepped_back_makes_no_file_temporary() {
    let mut master = Master::new();
    master.perform(Op::EnableLevel8).unwrap();
    let make = |master: &mut Master, path: &str| {
        let id = master.make(file(name(path)));
        master.write(id, 0, 10);
    };
    make(&mut master, "/yesterday");
    master.now_ms += 86_400_000;
    make(&mut master, "/today");
    master.now_ms -= 86_400_000;
    make(&mut master, "/temporary");

    for (file, in_trash) in [("yesterday", 1), ("today", 2), ("temporary", 2)] {
        let name = Name::In(ROOT, file.into());
        master.perform(Op::Remove { name, is_directory: false }).unwrap();
        assert_eq!(master.trash().len(), in_trash, "{file}");
    }
}

#[test]
fn any_deletion_can_be_restored_under_a_free_name() {
    let mut master = Master::new();
    let ids = [(); 2].map(|()| {
        let id = master.make(file(name("/f")));
        master.change("/f", DELETE).unwrap();
        id
    });
    let number = master.trash()[0].number;
    let undelete = |from, to| Op::Undelete { path: path(from), number, to: path(to) };
    assert_eq!(master.perform(undelete("/other", "/g")), Err(Error::NotFound.into()));
    assert_eq!(master.perform(undelete("/f", "/")), Err(Error::Exists.into()));
    master.perform(undelete("/f", "/new/g")).unwrap();
    master.change("/f", Change::Undelete).unwrap();
    assert_eq!(["/new/g", "/f"].map(|at| master.stat(&path(at)).unwrap().status.id), ids);
}

#[test]
fn locks_split_at_an_unlocked_range_and_end_with_their_session() {
    let mut master = Master::new();
    let id = master.make(file(name("/f")));
    let set = |lock| Op::Lock(id.into(), lock);
    let all = set(lock(1, LockMode::Exclusive, 0, u64::MAX));
    assert_eq!(master.perform(all.clone()), Err(InodeError::SessionEnded));
    for op in [renew(1, &[], 0), renew(2, &[], 0), all, set(lock(1, LockMode::Free, 10, 19))] {
        master.perform(op).unwrap();
    }
    master.perform(set(lock(2, LockMode::Shared, 10, 19))).unwrap();
    for byte in [9, 20, u64::MAX] {
        let op = set(lock(2, LockMode::Shared, byte, byte));
        assert_eq!(master.perform(op), Err(InodeError::Locked), "{byte}");
    }
    master.wait(8_000);
    master.perform(renew(2, &[], 0)).unwrap();
    master.wait(8_000);
    master.perform(set(lock(2, LockMode::Exclusive, 0, u64::MAX))).unwrap();
}

#[test]
fn a_delegation_is_recalled_and_only_its_own_return_ends_it() {
    let mut master = Master::new();
    let id = master.make(file(name("/f")));
    let [first, second] = [1, 2].map(|number| Delegation { session: SessionId(1), number });
    let wanted = |byte| Op::Lock(id.into(), lock(2, LockMode::Shared, byte, byte));
    let held = vec![lock(1, LockMode::Exclusive, 0, 0)];
    for op in [renew(1, &[], 0), renew(2, &[], 0)] {
        master.perform(op).unwrap();
    }
    assert!(!master.perform(Op::Delegate(id, first)).unwrap().is_granted, "below level 8");
    master.perform(Op::EnableLevel8).unwrap();
    assert!(master.perform(Op::Delegate(id, second)).unwrap().is_granted);

    master.perform(Op::Return(id, first, Vec::new())).unwrap();
    assert_eq!(master.perform_under(None, wanted(1)), Done::Reserved);
    let recalls = master.ask(InodeQuery::Recalls(SessionId(1)));
    assert_eq!(recalls, Ok(InodeAnswer::Recalls(vec![(id, second)])));
    master.wait(4_000);
    assert_eq!(master.perform(wanted(1)), Err(InodeError::Locked), "the mount is silent");

    master.perform(Op::Return(id, second, held)).unwrap();
    assert_eq!(master.perform(wanted(0)), Err(InodeError::Locked));
    assert!(!master.perform(Op::Delegate(id, first)).unwrap().is_granted, "just after a recall");
    master.wait(4_000);
    master.perform(wanted(1)).unwrap();
    assert!(!master.perform(Op::Delegate(id, first)).unwrap().is_granted, "beside another's lock");
}

#[test]
fn a_delegation_ends_with_its_inode() {
    let mut master = Master::new();
    let id = master.make(Make::new(name("/old"), Kind::Directory));
    let delegation = Delegation { session: SessionId(1), number: 1 };
    for op in [Op::EnableLevel8, renew(1, &[], 0), renew(2, &[], 0)] {
        master.perform(op).unwrap();
    }
    assert!(master.perform(Op::Delegate(id, delegation)).unwrap().is_granted);
    master.perform(Op::Remove { name: Name::In(ROOT, "old".into()), is_directory: true }).unwrap();

    // A client chooses the number of a new file, whose first lock must not meet a conflict.
    let mut make = file(name("/new"));
    make.id = Some(id);
    make.lock = Some(lock(2, LockMode::Exclusive, 0, 0));
    assert_eq!(master.make(make), id);
}

#[test]
fn a_logged_chunk_is_served_by_the_master_until_a_repair_has_moved_it() {
    let mut master = Master::new();
    let mut make = file(name("/f"));
    make.update.contents = Some("hello".into());
    let id = master.make(make);
    master.perform(resize(id, 4)).unwrap();
    let contents = |master: &Master| match master.ask(InodeQuery::Open(id.into())) {
        Ok(InodeAnswer::Open(opened)) => opened.contents,
        other => panic!("{other:?}"),
    };
    let Chunk { handle, stamp, .. } = master.chunks(id).remove(0).1;
    // A failed repair can leave one replica, which must not replace the master's copy.
    master.apply(Command::Adopt(NodeId(1), vec![(handle, stamp)])).unwrap();
    master.restore_twin();
    assert_eq!(contents(&master), Some("hell".into()));

    let repair = Command::Duty(Epoch(1), Duty::Repair(handle, vec![NodeId(2), NodeId(3)]));
    let Ok(Done::Repairing(lease)) = master.apply(repair) else { unreachable!() };
    assert_eq!(master.commit(&lease, None), Ok(Done::Moved(handle)));
    assert_eq!((contents(&master), master.lengths(id)), (None, vec![4]));
}

#[test]
fn others_wait_for_a_reserved_directory_until_it_is_released_or_expires() {
    let mut master = Master::new();
    let create = Change::MakeDirectory(Access::new("ann", 0o755));
    for directory in ["released", "expired"] {
        let make = Make::new(Name::In(ROOT, directory.into()), Kind::Directory);
        master.perform_under(Some(7), Op::Make(make.into()));
        master.restore_twin();
        let inside = format!("/{directory}/a/b");
        assert_eq!(master.change(&inside, create.clone()), Ok(Done::Reserved));
        match directory {
            "released" => drop(master.perform_under(Some(7), Op::Release)),
            _ => master.wait(5_000),
        }
        assert!(matches!(master.change(&inside, create.clone()), Ok(Done::Changed(_))));
    }
}

#[test]
fn an_ended_session_changes_nothing_and_does_not_return() {
    let in_session = |session, command| {
        Command::InSession(SessionId(session), Entry { now_ms: 1, command }.encode())
    };
    let mut master = Master::new();
    let id = master.make(file(name("/f")));
    master.perform(renew(1, &[], 0)).unwrap();
    let in_time = in_session(1, Command::Inode(master.id(), None, resize(id, 1)));
    let first_response = master.apply(in_time.clone());
    let write = RequestId { session: 2, number: 0 };
    let target = Target::Index(0);
    let request = LeaseRequest { id: write, file: id, target, failed: None, avoid: Vec::new() };
    let leased = master.apply(in_session(1, Command::Lease(request.clone())));
    let Ok(Done::Leased(_, lease)) = leased else { panic!("{leased:?}") };

    master.wait(20_000);
    assert_eq!(master.apply(in_time), first_response);
    assert_eq!(master.commit(&lease, Some(10)), Err(Error::Superseded));
    let renewal = Command::Inode(master.id(), None, renew(1, &[], 0));
    let truncation = Command::Inode(master.id(), None, resize(id, 0));
    for late in [renewal, Command::Lease(request), truncation.clone()] {
        assert_eq!(master.apply(in_session(1, late)), Ok(Done::SessionEnded));
    }
    assert_eq!(master.stat(id).unwrap().status.size, 1);

    // The next session may repeat a request that was refused.
    master.apply(Command::Inode(write, None, renew(2, &[], 0))).unwrap();
    master.apply(in_session(2, truncation)).unwrap();
    assert_eq!(master.stat(id).unwrap().status.size, 0);
}
