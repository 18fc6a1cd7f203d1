//! Seeded sequences of sensible and senseless commands, with the invariants checked after each.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_fs_namespace::chunks::Lease;
use synod_fs_namespace::inode::{
    InodeAnswer, InodeQuery, Kind, Lock, LockFamily, LockMode, Make, Name, Op, Owner, Renewal,
    SessionId, Stat, Subject, Time, Update,
};
use synod_fs_namespace::{
    Access, Attribute, Change, Command, Done, Duty, InodeId, Path, Response, SNAPSHOTS,
};

use super::{DELETE, LAYOUT, Master, ROOT, TRASH_MS, lock, path};

const SEEDS: u64 = 30;
const STEPS: usize = 300;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// The inodes in the tree and in the trash, each with its number of names.
type Inodes = BTreeMap<InodeId, (Stat, u32)>;

pub(super) struct Run {
    pub(super) master: Master,
    random: u64,
    /// All inodes that have existed.
    pub(super) ids: Vec<InodeId>,
    /// All leases that were granted.
    leases: Vec<Lease>,
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        Self { master: Master::new(), random: seed, ids: vec![ROOT], leases: Vec::new() }
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.random = synod_codec::hash(&self.random.to_le_bytes());
        self.random % limit
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    fn rarely<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        self.one_in(5).then(|| self.pick(items))
    }

    pub(super) fn inode(&mut self) -> InodeId {
        let recent = self.ids[self.ids.len().saturating_sub(10)..].to_vec();
        match self.below(20) {
            0 => InodeId(self.pick(&[0, 2, u64::MAX])),
            1..5 => ROOT,
            _ => self.pick(&recent),
        }
    }

    /// Only the root gets a directory of snapshots, since those in the trash cannot be listed.
    pub(super) fn path(&mut self) -> Path {
        let start = if self.one_in(10) { "/.snapshot" } else { "/" };
        let depth = self.pick(&[0, 1, 1, 1, 1, 2, 2, 2, 3]);
        (0..depth).fold(path(start), |path, _| path.join(self.pick(&NAMES)).unwrap())
    }

    pub(super) fn name(&mut self) -> Name {
        match self.below(20) {
            0 => Name::In(self.inode(), self.pick(&["", "..", "a/b", SNAPSHOTS]).into()),
            1..12 => Name::In(self.inode(), self.pick(&NAMES).into()),
            _ => Name::Path(self.path()),
        }
    }

    fn subject(&mut self) -> Subject {
        if self.one_in(2) { self.inode().into() } else { Subject::Path(self.path()) }
    }

    fn update(&mut self) -> Update {
        let times = [(i64::MIN, 0), (5, 7), (i64::MAX, 999_999_999), (0, u32::MAX)];
        let mut update = Update::default();
        update.mode = self.rarely(&[0, 0o644, 0o7777, 0o10000]);
        update.group = self.rarely(&[Owner { name: "staff".into(), id: Some(50) }]);
        update.size = self.rarely(&[0, 3, 50, 100, 150, 100 << 32, u64::MAX]);
        update.modified = self.rarely(&times).map(|(seconds, nanos)| Time { seconds, nanos });
        update.contents = self.rarely(&[0, 7, 60, 100, 101]).map(|bytes| vec![1; bytes].into());
        update
    }

    fn lock(&mut self) -> Lock {
        let mode = self.pick(&[LockMode::Free, LockMode::Shared, LockMode::Exclusive]);
        let (first, last) = (self.pick(&[0, 5, u64::MAX]), self.pick(&[0, 5, 9, u64::MAX]));
        let mut lock = lock(self.below(2), mode, first, last);
        lock.family = self.pick(&[LockFamily::Posix, LockFamily::Upload]);
        lock
    }

    fn make(&mut self) -> Make {
        let odd = [Kind::Symlink("a".into()), Kind::Symlink("".into()), Kind::Fifo];
        let kind = self.rarely(&odd).unwrap_or(self.pick(&[Kind::File, Kind::Directory]));
        let mut make = Make::new(self.name(), kind);
        (make.layout, make.replace) = (LAYOUT, self.one_in(2));
        make.update = if self.one_in(2) { self.update() } else { Update::default() };
        make.lock = self.one_in(8).then(|| self.lock());
        make.id = self.one_in(6).then(|| self.inode());
        make.numbers = self.rarely(&[1, u16::MAX]).unwrap_or(0);
        make
    }

    fn op(&mut self) -> Op {
        match self.below(24) {
            0..7 => Op::Make(self.make().into()),
            7..11 => Op::Link(self.subject(), self.name()),
            11..14 => Op::Remove { name: self.name(), is_directory: self.one_in(2) },
            14..17 => Op::Rename { from: self.name(), to: self.name(), replace: !self.one_in(4) },
            17..19 => Op::Update(self.subject(), self.update().into()),
            19 => Op::SetAttribute {
                subject: self.subject(),
                name: self.pick(&["", "user.a", "user.b"]).into(),
                value: self.pick(&[None, Some(1), Some(40_000)]).map(|bytes| vec![0; bytes].into()),
                exists: self.rarely(&[false, true]),
            },
            20 => match self.master.trash().first() {
                Some(deleted) => {
                    let (path, number) = (deleted.path.clone(), deleted.number);
                    Op::Undelete { path, number, to: self.path() }
                }
                None => Op::Release,
            },
            21 => Op::Lock(self.subject(), self.lock()),
            22 => Op::Renew(Renewal {
                session: SessionId(self.below(2)),
                timeout_ms: self.pick(&[0, 5_000, 500_000, u32::MAX]),
                open: self.one_in(2).then(|| [self.inode(), self.inode()].into()),
                seen: self.pick(&[0, u64::MAX - 1, u64::MAX]),
            }),
            _ => Op::Release,
        }
    }

    fn change(&mut self) -> Change {
        let access = Access::new("ann", 0o700);
        match self.below(12) {
            0 | 1 => Change::MakeDirectory(access),
            2 | 3 => Change::Create { access, layout: LAYOUT, replace: self.one_in(2) },
            4 | 5 => Change::Rename { to: self.path(), replace: true },
            6 => Change::Delete { recursive: !self.one_in(4) },
            7 => Change::Undelete,
            8 => Change::Purge,
            9 | 10 => Change::Snapshot(self.path()),
            _ => Change::Set(vec![Attribute::Modified(self.below(9)), Attribute::Copies(3)]),
        }
    }

    /// Applies one command, or a lease and a commit.
    pub(super) fn step(&mut self) -> Response {
        match self.below(20) {
            0..11 => {
                let (reservation, op) = (self.rarely(&[1, 2]), self.op());
                Ok(self.master.perform_under(reservation, op))
            }
            11..15 => {
                let (path, change) = (self.path(), self.change());
                self.master.change(path.as_str(), change)
            }
            15..18 => {
                let (file, index) = (self.inode(), self.pick(&[0, 0, 1, u32::MAX]));
                self.leases.push(self.master.lease(file, index)?);
                let recent = self.leases[self.leases.len().saturating_sub(2)..].to_vec();
                let lease = self.pick(&recent);
                let end = self.pick(&[10, 70, 100, 101]);
                self.master.commit(&lease, Some(end))
            }
            18 => {
                let file = self.inode();
                let chunks = self.master.stat(file).map(|_| self.master.chunks(file));
                let Some((_, chunk)) = chunks.unwrap_or_default().pop() else {
                    return Ok(Done::Noted);
                };
                let repair = Duty::Repair(chunk.handle, vec![NodeId(1), NodeId(3)]);
                match self.master.apply(Command::Duty(Epoch(1), repair))? {
                    Done::Repairing(lease) => self.master.commit(&lease, None),
                    done => Ok(done),
                }
            }
            _ => {
                let elapsed_ms = self.pick(&[1, 4_000, 4_000, 60_000, 700_000]);
                self.master.wait(elapsed_ms);
                Ok(Done::Noted)
            }
        }
    }
}

/// Lists all inodes, and checks their link counts, sizes and chunks.
fn check(master: &Master) -> Inodes {
    master.state.assert_invariants();
    let trashed = master.trash().into_iter().map(|deleted| (deleted.status.id, 0));
    let mut stack: Vec<_> = trashed.chain([(ROOT, 0)]).collect();
    stack.extend(master.state.find(&path("/.snapshot")).map(|id| (id, 1)));
    let mut inodes = Inodes::new();
    while let Some((id, names)) = stack.pop() {
        if let Some((stat, count)) = inodes.get_mut(&id) {
            assert!(!stat.status.is_directory() && *count * names > 0, "{id:?} is found twice");
            *count += 1;
            continue;
        }
        let stat = master.stat(id).unwrap();
        let listed = master.ask(InodeQuery::Entries(id.into(), String::new()));
        if let Ok(InodeAnswer::Entries((_, entries))) = listed {
            let directories = entries.iter().filter(|(_, child)| child.status.is_directory());
            assert!([0, 2 + directories.count() as u32].contains(&stat.links), "{stat:?}");
            assert_eq!(stat.status.size, entries.len() as u64);
            stack.extend(entries.iter().map(|(_, child)| (child.status.id, 1)));
        }
        for (index, chunk) in master.chunks(id) {
            let end = u64::from(index) * u64::from(LAYOUT.chunk_bytes) + u64::from(chunk.length);
            assert!(end <= stat.status.size && !chunk.holders.is_empty(), "{chunk:?} of {stat:?}");
        }
        master.ask(InodeQuery::Open(id.into())).unwrap();
        master.ask(InodeQuery::Attributes(id.into())).unwrap();
        inodes.insert(id, (stat, names));
    }
    for (stat, names) in inodes.values().filter(|(stat, _)| !stat.status.is_directory()) {
        assert_eq!(stat.links, *names, "{stat:?}");
    }
    inodes
}

/// Returns the number of steps after which some file had several names.
fn run(seed: u64) -> usize {
    let mut run = Run::new(seed);
    let (mut before, mut linked_steps) = (check(&run.master), 0);
    for step in 0..STEPS {
        let response = run.step();
        let after = check(&run.master);
        if matches!(response, Err(_) | Ok(Done::Inode(Err(_)) | Done::Reserved)) {
            assert!(after == before, "step {step} has changed the tree despite {response:?}");
        }
        run.ids.extend(after.keys().filter(|id| !before.contains_key(id)));
        linked_steps += usize::from(after.values().any(|(_, names)| *names > 1));
        before = after;
    }

    // Once everything is deleted and has expired, nothing is left.
    let master = &mut run.master;
    master.wait(1_000_000);
    for name in NAMES.into_iter().chain([SNAPSHOTS]) {
        master.change(&format!("/{name}"), DELETE).ok();
    }
    master.wait(TRASH_MS + 1);
    master.restore_twin();
    let held: u64 = (1..=3).map(|server| master.state.load(NodeId(server)).chunks).sum();
    assert_eq!((master.state.inode_count(), master.state.chunk_count(), held), (1, 0, 0));
    assert_eq!(master.state.leases().count(), 0);
    linked_steps
}

#[test]
fn random_commands_keep_the_invariants_and_a_restored_master_in_step() {
    let run_seed =
        |seed| catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed} fails"));
    let linked_steps: usize = (0..SEEDS).map(run_seed).sum();
    assert!(linked_steps > STEPS, "the commands make too few hard links: {linked_steps}");
}
