//! The decisions about single replicas and packs.

use std::ops::Range;

use synod_consensus::{Epoch, Index, StateMachine};
use synod_engine::NodeId;
use synod_fs_core::server::Inventory;
use synod_fs_core::server::audit::{Audit, Input, Locations, Step};
use synod_fs_namespace::chunks::{Chunk, Commit, Fault, Handle, Lease, RequestId, Stamp, Version};
use synod_fs_namespace::disks::DiskCommand;
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::objects::{Attributes, Body, Key, ObjectOp, Put};
use synod_fs_namespace::packs::{Losses, PackOp};
use synod_fs_namespace::{
    Command, Done, Duty, Entry, Heartbeat, Holdings, InodeId, Layout, LeaseRequest, Namespace,
    Server, Target,
};

const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LAYOUT: Layout = Layout { copies: 2, chunk_bytes: 100 };

/// A master with one small object.
#[derive(Default)]
struct Master {
    state: Namespace,
    requests: u64,
}

impl Master {
    /// Also returns the handle of the object's logged chunk.
    fn new() -> (Self, Handle) {
        let mut master = Self::default();
        SERVERS.iter().for_each(|id| master.register(*id, true));
        master.apply(Command::Duty(Epoch(1), Duty::Drain([].into())));
        master.apply(Command::Duty(Epoch(1), Duty::Extend));
        master.perform(Op::EnableObjects);

        let key = Key { bucket: "/b".parse().unwrap(), name: "k".into() };
        let bucket = ObjectOp::MakeBucket(key.bucket.clone(), String::new(), Attributes::new());
        master.perform(Op::Object(bucket.into()));
        let body = Body::Bytes(LAYOUT, "x".into());
        let (owner, attributes, conditions) = Default::default();
        let put = Put { key, body, owner, attributes, conditions };
        master.perform(Op::Object(ObjectOp::Put(put.into()).into()));

        let handle = (0..100).map(Handle).find(|handle| master.state.chunk(*handle).is_some());
        (master, handle.unwrap())
    }

    fn apply(&mut self, command: Command) -> Done {
        self.state.apply(Index::ZERO, &Entry { now_ms: 1, command }.encode()).unwrap()
    }

    fn id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1, number: self.requests }
    }

    fn perform(&mut self, op: Op) -> Done {
        let id = self.id();
        self.apply(Command::Inode(id, None, op))
    }

    fn skip_handles(&mut self, random: u64) {
        let id = self.id();
        self.apply(Command::Disk(id, DiskCommand::SkipHandles(random)));
    }

    /// A master that starts from a snapshot of this one.
    fn copy(&self) -> Self {
        Self { state: self.state.restore(Namespace::chunks(&self.state)).unwrap(), ..*self }
    }

    /// Leases the first chunk of a new draft.
    fn lease(&mut self) -> (InodeId, Box<Lease>) {
        let drafted = self.perform(Op::Object(ObjectOp::Draft(LAYOUT, None).into()));
        let Done::Inode(Ok(drafted)) = drafted else { panic!("{drafted:?}") };
        let file = drafted.stats[0].status.id;

        let (id, target) = (self.id(), Target::Index(0));
        let request = LeaseRequest { id, file, target, failed: None, avoid: Vec::new() };
        let Done::Leased(_, lease) = self.apply(Command::Lease(request)) else { unreachable!() };
        (file, lease)
    }

    fn register(&mut self, id: NodeId, is_up: bool) {
        let (address, rack) = Default::default();
        let server = Server { address, rack, is_up, is_full: false, is_alone: false };
        self.apply(Command::Duty(Epoch(1), Duty::Register(id, server)));
    }

    /// Moves the object into a pack of `length` bytes, and returns the pack.
    fn pack(&mut self, length: u32) -> Chunk {
        let (file, lease) = self.lease();
        let stamp = Stamp { version: lease.version, serial: 1, nonce: 0 };
        let writes = [(self.id(), 0)].into();
        self.apply(Command::Commit(Commit { handle: lease.handle, stamp, length, writes }));

        let members = self.state.plan_logged_pack().members.into_iter().map(|(member, _)| member);
        self.perform(Op::Pack(PackOp::Pack(file, members.collect()).into()));
        self.state.chunk(lease.handle).unwrap()
    }

    /// Audits a member whose only replica is unlisted. Returns the chunk that was probed, with
    /// `probe` as the result, and the replicas that are then deleted.
    fn audit(&self, replica: Handle, probe: Result<(), Fault>) -> (Option<Handle>, Vec<Handle>) {
        let (mut audit, mut inventory) = (Audit::new(SERVERS[0]), Inventory::new([replica].into()));
        let holdings = Input::Holdings(holdings(Vec::new()));
        let Step::Locate(handles) = audit.step(holdings, &mut inventory) else { unreachable!() };

        let located = Input::Located(Locations::find(&self.state, &handles));
        let (probed, last) = match audit.step(located, &mut inventory) {
            Step::Probe(chunk) => {
                (Some(chunk.handle), audit.step(Input::Probed(probe), &mut inventory))
            }
            step => (None, step),
        };
        let Step::Delete(garbage, _) = last else { unreachable!() };
        (probed, garbage)
    }
}

fn holdings(held: Vec<Chunk>) -> Holdings {
    Holdings { next: None, held, leased: Vec::new(), horizon: Version(1) }
}

#[test]
fn every_pass_checks_listed_replicas_that_are_missing() {
    let (mut audit, mut inventory) = (Audit::new(NodeId(1)), Inventory::default());
    let mut pass = |held| {
        assert!(matches!(audit.step(Input::Ready, &mut inventory), Step::Holdings(_)));
        audit.step(Input::Holdings(holdings(held)), &mut inventory)
    };
    assert!(matches!(pass(Vec::new()), Step::Pause));
    assert!(matches!(pass(vec![Chunk::default()]), Step::Check(missing) if missing.len() == 1));
}

#[test]
fn heartbeats_claim_to_be_complete_only_after_the_first_pass() {
    let (mut audit, mut inventory) = (Audit::new(NodeId(1)), Inventory::default());
    let (address, rack) = Default::default();
    let server = Server { address, rack, is_up: true, is_full: false, is_alone: false };
    audit.step(Input::Holdings(holdings(vec![Chunk::default()])), &mut inventory);
    assert_eq!(inventory.heartbeat(server.clone()).range.end, Heartbeat::UNAUDITED_END);
    audit.step(Input::Checked, &mut inventory);
    assert_eq!(inventory.heartbeat(server).range.end, Handle(u64::MAX));
}

#[test]
fn a_replica_of_a_logged_chunk_is_deleted_at_once() {
    let (master, object) = Master::new();
    assert_eq!(master.audit(object, Ok(())), (None, vec![object]));
}

#[test]
fn a_replica_of_a_packed_chunk_stays_until_the_pack_is_served() {
    let (mut master, object) = Master::new();
    let pack = master.pack(1);
    assert_eq!(master.audit(object, Ok(())), (Some(pack.handle), vec![object]));
    assert_eq!(master.audit(object, Err(Fault::Damaged)), (Some(pack.handle), Vec::new()));

    pack.holders.iter().for_each(|holder| master.register(*holder, false));
    assert_eq!(master.audit(object, Ok(())), (None, Vec::new()));
}

#[test]
fn a_damaged_pack_is_dissolved_only_while_it_has_a_readable_member() {
    let (mut master, object) = Master::new();
    let pack = master.pack(3).handle;
    let planned = |lost: Range<u32>| {
        let (_, members) = master.state.plan_dissolving(&Losses::from([(pack, vec![lost])]))?;
        Some(members)
    };
    assert_eq!(planned(1..3), Some(vec![(object, 0..1)]));
    // The pack is mostly empty, and would otherwise be the first choice for ever.
    assert_eq!(planned(0..1), None);
}

#[test]
fn a_replica_without_a_file_is_deleted_only_by_the_history_that_issued_its_handle() {
    for (skip, other_skip) in [(1_000, 2_000), (2_000, 1_000), (u64::MAX, 1_000)] {
        let (mut master, _) = Master::new();
        let before_upgrade = master.lease().1.handle;
        master.skip_handles(500);
        let shared = master.lease().1.handle;

        let mut old_copy = master.copy();
        let in_same_range = master.lease().1.handle;
        master.skip_handles(skip);
        let in_next_range = master.lease().1.handle;
        old_copy.skip_handles(other_skip);
        let own = [(); 10].map(|()| old_copy.lease().1.handle);

        let old_copy = old_copy.copy();
        let deletes = |master: &Master, handle| master.audit(handle, Ok(())).1 == [handle];
        assert!(deletes(&old_copy, before_upgrade) && deletes(&old_copy, shared));
        for handle in [in_same_range, in_next_range] {
            assert!(deletes(&master, handle) && !deletes(&old_copy, handle));
        }
        assert!(own.iter().all(|handle| deletes(&old_copy, *handle) && !deletes(&master, *handle)));
    }
}
