//! The master by itself, command by command.

use synod_consensus::{Epoch, Index, StateMachine};
use synod_engine::{NodeId, SmallMap};
use synod_fs_namespace::chunks::{CHUNK_BYTES, Commit, Lease, RequestId, Stamp};
use synod_fs_namespace::{
    Access, Answer, Attribute, Change, Command, Done, Duty, Entry, Error, InodeId, Layout,
    LeaseRequest, Namespace, Path, Query, Response, Server, Target,
};

#[derive(Default)]
struct Master {
    state: Namespace,
    requests: u64,
}

pub(crate) fn path(text: &str) -> Path {
    text.parse().unwrap()
}

fn create() -> Change {
    Change::Create { access: Access::new("ann", 0o644), layout: Layout::default(), replace: false }
}

fn rename(to: &str) -> Change {
    Change::Rename { to: path(to), replace: true }
}

impl Master {
    /// With a server in each of these racks.
    fn with(racks: &str) -> Self {
        let mut master = Self::default();
        for (id, rack) in (1..).zip(racks.chars()) {
            let server = Server {
                address: String::new(),
                rack: rack.into(),
                is_up: true,
                is_full: false,
                is_alone: false,
            };
            master.apply(Command::Duty(Epoch(1), Duty::Register(NodeId(id), server))).unwrap();
        }
        master
    }

    fn apply(&mut self, command: Command) -> Response {
        self.state.apply(Index::ZERO, &Entry { now_ms: 0, command }.encode())
    }

    fn id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1, number: self.requests }
    }

    fn change(&mut self, at: &str, change: Change) -> Result<InodeId, Error> {
        let command = Command::Change(self.id(), path(at), change);
        let response = self.apply(command.clone());
        assert_eq!(self.apply(command), response, "a repeated request has the same answer");
        let Done::Changed(inode) = response? else { unreachable!() };
        Ok(inode)
    }

    fn lease(&mut self, file: InodeId, index: u32) -> Result<Lease, Error> {
        let request = LeaseRequest {
            id: self.id(),
            file,
            target: Target::Index(index),
            failed: None,
            avoid: Vec::new(),
        };
        let Done::Leased(_, lease) = self.apply(Command::Lease(request))? else { unreachable!() };
        Ok(*lease)
    }

    fn commit(&mut self, lease: &Lease) -> Response {
        let stamp = Stamp { version: lease.version, serial: lease.base.stamp.serial + 1, nonce: 0 };
        let writes = vec![(self.id(), 0)];
        self.apply(Command::Commit(Commit {
            handle: lease.handle,
            stamp,
            length: CHUNK_BYTES,
            writes,
        }))
    }

    fn wait(&mut self, elapsed_ms: u64) {
        self.apply(Command::Duty(Epoch(1), Duty::Tick { elapsed_ms, trash_ms: 1_000 })).unwrap();
    }

    fn tree(&self, at: &Path) -> Vec<String> {
        let Ok(Answer::Entries(entries)) =
            self.state.read(&Query::Entries(at.clone(), String::new()))
        else {
            return Vec::new();
        };
        let children = entries.iter().map(|(name, _)| at.join(name).unwrap());
        children.flat_map(|child| [vec![child.to_string()], self.tree(&child)].concat()).collect()
    }
}

#[test]
fn a_name_is_any_text_within_bounds() {
    for name in ["100%", "a b", "two\nlines", "...", &"n".repeat(255)] {
        assert_eq!(path(&format!("//d//{name}/")).as_str(), format!("/d/{name}"));
    }
    for bad in
        ["", "d", "/d/..", "/.", "/\0", &format!("/{}", "é".repeat(128)), &"/d".repeat(4_001)]
    {
        assert_eq!(bad.parse::<Path>(), Err(Error::BadPath));
    }
}

#[test]
fn a_refused_change_leaves_the_tree_as_it_was() {
    let mut master = Master::default();
    master.change("/a/b/f", create()).unwrap();
    for (at, change, error) in [
        ("/a", rename("/a/b/c"), Error::IntoItself),
        ("/a/b", rename("/a"), Error::NotEmpty),
        ("/a/b/f", rename("/a"), Error::Exists),
        ("/a", rename("/x/y"), Error::NotFound),
        ("/", rename("/x"), Error::IsRoot),
        ("/", Change::Delete { recursive: true }, Error::IsRoot),
        ("/a", Change::Delete { recursive: false }, Error::NotEmpty),
        ("/a/b/f", create(), Error::Exists),
        ("/a/b", create(), Error::IsADirectory),
        ("/a/b/f/g/h", create(), Error::NotADirectory),
        ("/x/y", Change::MakeDirectory(Access::new("ann", 0o7777)), Error::BadAccess),
        ("/a", Change::Snapshot(path("/a/b")), Error::Exists),
        ("/x/y", Change::Undelete, Error::NotFound),
    ] {
        assert_eq!(master.change(at, change), Err(error), "{at}");
        assert_eq!(master.tree(&Path::root()), ["/a", "/a/b", "/a/b/f"]);
    }
    master.change("/a", rename("/ab")).unwrap();
    assert_eq!(master.tree(&Path::root()), ["/ab", "/ab/b", "/ab/b/f"]);
}

#[test]
fn what_is_deleted_can_be_brought_back_for_a_while_and_then_frees_its_chunks() {
    let mut master = Master::with("aaa");
    let file = master.change("/d/f", create()).unwrap();
    let lease = master.lease(file, 0).unwrap();
    master.commit(&lease).unwrap();
    master.change("/d", Change::Snapshot(path("/copy"))).unwrap();
    for (at, elapsed_ms, is_back, counts) in
        [("/d", 900, true, (5, 1)), ("/d", 1_100, false, (3, 1)), ("/copy", 1_100, false, (1, 0))]
    {
        master.change(at, Change::Delete { recursive: true }).unwrap();
        master.wait(elapsed_ms);
        assert_eq!(master.change(at, Change::Undelete).is_ok(), is_back);
        assert_eq!((master.state.inode_count(), master.state.chunk_count()), counts);
    }
}

#[test]
fn snapshots_in_the_manner_of_hdfs_are_hidden_and_read_only() {
    let mut master = Master::with("aaa");
    master.change("/d/f", create()).unwrap();
    master.change("/d/.snapshot", Change::MakeDirectory(Access::new("ann", 0o755))).unwrap();
    master.change("/d", Change::Snapshot(path("/d/.snapshot/s"))).unwrap();
    assert_eq!(master.tree(&Path::root()), ["/d", "/d/f"]);
    let Ok(Answer::Status(copy)) = master.state.read(&Query::Status(path("/d/.snapshot/s/f")))
    else {
        panic!()
    };
    assert_eq!(master.lease(copy.id, 0), Err(Error::ReadOnly));
    for change in [create(), rename("/g"), Change::Delete { recursive: true }] {
        assert_eq!(master.change("/d/.snapshot/s/f", change), Err(Error::ReadOnly));
    }
}

#[test]
fn copies_go_to_different_racks_and_evenly_to_their_servers() {
    let (mut master, mut counts) = (Master::with("aabbcc"), SmallMap::<NodeId, u32>::new());
    let file = master.change("/f", create()).unwrap();
    for index in 0..1_000 {
        let mut chain = master.lease(file, index).unwrap().chain;
        chain.sort();
        assert_eq!(chain.iter().map(|id| id.0.div_ceil(2)).collect::<Vec<_>>(), [1, 2, 3]);
        chain.into_iter().for_each(|id| *counts.entry(id).or_default() += 1);
    }
    assert!(counts.values().all(|count| (440..560).contains(count)), "{counts:?}");
}

#[test]
fn one_server_of_several_takes_no_writes() {
    let mut master = Master::with("a");
    let file = master.change("/f", create()).unwrap();
    assert_eq!(master.lease(file, 0), Err(Error::TooFewServers));
}

#[test]
fn a_lease_ends_when_it_is_idle_or_the_file_grows_beyond_its_chunk() {
    let mut master = Master::with("aaa");
    let file = master.change("/f", create()).unwrap();
    let [first, second, third, fourth] =
        [0, 1, 2, 3].map(|index| master.lease(file, index).unwrap());
    master.commit(&second).unwrap();
    assert_eq!(master.commit(&first), Err(Error::Superseded));
    master.commit(&third).unwrap();
    assert_ne!(master.lease(file, 1).unwrap().version, second.version);
    master.wait(61_000);
    assert_eq!(master.commit(&fourth), Err(Error::Superseded));
}

#[test]
fn a_change_of_copies_ends_the_lease_and_the_copy_that_stays_is_checked() {
    let mut master = Master::with("aaa");
    let file = master.change("/f", create()).unwrap();
    for (copies, verify) in [(2, false), (1, true), (3, false)] {
        master.change("/f", Change::Set(vec![Attribute::Copies(copies)])).unwrap();
        let lease = master.lease(file, 0).unwrap();
        assert_eq!((lease.chain.len(), lease.verify), (copies.into(), verify));
        master.commit(&lease).unwrap();
    }
}

/// Otherwise a primary that restarts could copy the chunk again, over what was written since.
#[test]
fn the_repair_of_a_shared_chunk_ends_the_lease_that_copies_it() {
    let mut master = Master::with("aaa");
    let file = master.change("/f", create()).unwrap();
    let first = master.lease(file, 0).unwrap();
    master.commit(&first).unwrap();
    master.change("/f", Change::Snapshot(path("/copy"))).unwrap();
    let copying = master.lease(file, 0).unwrap();
    let repair = master.apply(Command::Duty(Epoch(1), Duty::Repair(first.handle, first.chain)));
    let Ok(Done::Repairing(repair)) = repair else { panic!() };
    master.commit(&repair).unwrap();
    assert_ne!(master.lease(file, 0).unwrap().version, copying.version);
}
