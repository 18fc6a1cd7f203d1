//! A leader with its duties, and chunk servers that answer at once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Outcome, Payload};
use synod_engine::{Instant, NodeId, SmallMap, SmallSet};
use synod_fs_namespace::chunks::{Chunk, Commit, Handle, Lease, RequestId, Stamp};
use synod_fs_namespace::disks::{
    DiskAnswer, DiskCommand, DiskQuery, DiskState, Profile, Report, Space,
};
use synod_fs_namespace::{
    Access, Answer, Change, Command, Done, Drain, Entry, Error, Heartbeat, Layout, LeaseRequest,
    Maintenance, Namespace, Query, Reports, Response, Roster, Server, Survey, Target,
};
use synod_replica::Replica;

use crate::master::path;

pub(crate) const CHUNK_BYTES: u32 = 1 << 16;

/// The contents of a chunk server's heartbeats.
#[derive(Default)]
pub(crate) struct Process {
    pub(crate) address: String,
    rack: String,
    pub(crate) is_alone: bool,
    pub(crate) profile: Profile,
    pub(crate) instance: u64,
}

pub(crate) struct Leader {
    replica: Replica<Namespace, Maintenance>,
    now: Instant,
    requests: u64,
    pub(crate) roster: Roster,
    pub(crate) running: SmallSet<NodeId>,
    pub(crate) full: SmallSet<NodeId>,
    pub(crate) processes: SmallMap<NodeId, Process>,
    /// The committed state that each server has of each chunk. Nothing is ever deleted.
    pub(crate) disks: BTreeMap<(NodeId, Handle), Stamp>,
    /// The number of replicas that were copied from one server to another.
    pub(crate) fetches: u32,
}

pub(crate) fn nodes<const N: usize>(ids: [u64; N]) -> SmallSet<NodeId> {
    ids.map(NodeId).into()
}

impl Leader {
    pub(crate) fn new(servers: u64, is_upgraded: bool) -> Self {
        let members: SmallSet<_> = (1..=servers).map(NodeId).collect();
        let mut leader = Self {
            replica: Replica::new(Namespace::default(), Index::ZERO),
            now: Instant::START,
            requests: 0,
            roster: Roster { is_upgraded, members: members.clone(), ..Roster::default() },
            running: members,
            full: SmallSet::new(),
            processes: SmallMap::new(),
            disks: BTreeMap::new(),
            fetches: 0,
        };
        leader.elect(1);
        leader.run(2);
        leader
    }

    /// Starts new duties, as after an election.
    pub(crate) fn elect(&mut self, epoch: u64) {
        self.replica.lead(Some(Epoch(epoch)));
    }

    pub(crate) fn state(&self) -> &Namespace {
        self.replica.state()
    }

    pub(crate) fn run(&mut self, seconds: u32) {
        for _ in 0..4 * seconds {
            self.beat();
            drop(self.replica.read(&Query::Roster(self.roster.clone())));
        }
    }

    /// A quarter of a second, without a roster.
    pub(crate) fn beat(&mut self) {
        self.now = self.now + Duration::from_millis(250);
        let mut proposals = Vec::new();
        self.replica.attend(self.now, |entry| proposals.push(entry));
        proposals.into_iter().for_each(|entry| drop(self.append(entry)));
        for id in self.running.clone() {
            for lease in self.fetch_repairs(id).unwrap_or_default() {
                self.round(&lease, Vec::new());
            }
        }
    }

    fn heartbeat(&mut self, id: NodeId) -> Heartbeat {
        let Process { address, rack, is_alone, .. } = self.processes.entry(id).or_default();
        let (address, rack, is_full) = (address.clone(), rack.clone(), self.full.contains(&id));
        let server = Server { address, rack, is_up: true, is_full, is_alone: *is_alone };
        Heartbeat { server, range: Handle(0)..Handle(0), damaged: Vec::new() }
    }

    /// Sends one page of a server's damaged replicas.
    pub(crate) fn report_damage(&mut self, id: NodeId, range: Range<Handle>, damaged: Vec<Handle>) {
        let heartbeat = Heartbeat { range, damaged, ..self.heartbeat(id) };
        self.replica.read(&Query::Repairs(id, heartbeat)).unwrap();
    }

    fn fetch_repairs(&mut self, id: NodeId) -> Option<Vec<Lease>> {
        if self.state().is_extended() {
            let Ok(DiskAnswer::Report(receipt)) = self.report(id) else { return None };
            return Some(receipt.repairs);
        }
        if !self.roster.members.contains(&id) && !self.state().has_server(id) {
            return None;
        }
        let query = Query::Repairs(id, self.heartbeat(id));
        let Ok(Answer::Repairs(leases)) = self.replica.read(&query) else { return None };
        Some(leases)
    }

    pub(crate) fn report(&mut self, id: NodeId) -> Result<DiskAnswer, Error> {
        let (heartbeat, process) = (self.heartbeat(id), &self.processes[&id]);
        let report =
            Report::new(id, heartbeat, process.profile.clone(), u64::MAX, process.instance);
        let answer = self.replica.read(&Query::Disk(DiskQuery::Report(Box::new(report))))?;
        let Answer::Disk(answer) = answer else { panic!() };
        Ok(answer)
    }

    /// Raises the feature level. Each member has room for 1,000 chunks.
    pub(crate) fn extend(&mut self) {
        for (id, process) in &mut self.processes {
            process.profile = Profile::new(&id.0.to_string(), 1_000 * u64::from(CHUNK_BYTES));
        }
        self.roster.is_extended = true;
        self.run(1);
    }

    pub(crate) fn disk_command(&mut self, command: DiskCommand) -> Response {
        let id = self.request_id();
        self.apply(Command::Disk(id, command))
    }

    pub(crate) fn add_disk(&mut self, rack: &str, host: &str, chunks: u64) -> NodeId {
        let Ok(Done::Disk(id)) = self.disk_command(DiskCommand::Add) else { panic!() };
        let profile = Profile::new(host, chunks * u64::from(CHUNK_BYTES));
        self.processes.insert(id, Process { rack: rack.into(), profile, ..Process::default() });
        self.running.insert(id);
        id
    }

    pub(crate) fn set_disk(&mut self, id: NodeId, state: DiskState) {
        self.disk_command(DiskCommand::Set([id].into(), state)).unwrap();
    }

    pub(crate) fn space(&mut self) -> Space {
        let answer = self.replica.read(&Query::Disk(DiskQuery::Space));
        let Ok(Answer::Disk(DiskAnswer::Space(space))) = answer else { panic!() };
        space
    }

    pub(crate) fn departure(&mut self, leaving: &SmallSet<NodeId>) -> Drain {
        let reports = self.reports();
        self.state().departure(&reports, leaving).unwrap()
    }

    fn append(&mut self, entry: Bytes) -> Response {
        let (index, mut response) = (self.replica.applied().next(), None);
        let batch = Batch::new(index, Epoch(1), [Payload::Command(entry)]);
        self.replica
            .commit(&batch, vec![(index, ())], |(), answer| response = Some(answer))
            .unwrap();
        let Some(synod_replica::Answer::Written(Outcome::Done(response))) = response else {
            unreachable!()
        };
        response
    }

    pub(crate) fn apply(&mut self, command: Command) -> Response {
        self.append(Entry { now_ms: 0, command }.encode())
    }

    /// Runs a round under `lease`, unless a server of the chain is stopped or finds no source.
    fn round(&mut self, lease: &Lease, writes: Vec<(RequestId, u32)>) -> Option<()> {
        let Lease { handle, base, chain, .. } = lease;
        let has_base = |id: &NodeId| {
            base.length == 0 || self.disks.get(&(*id, base.handle)) == Some(&base.stamp)
        };
        let fetches = chain.iter().filter(|id| !has_base(id)).count() as u32;
        let has_source = base.holders.iter().any(|id| self.running.contains(id) && has_base(id));
        if chain.iter().any(|id| !self.running.contains(id)) || fetches > 0 && !has_source {
            return None;
        }
        self.fetches += fetches;
        let stamp = Stamp { version: lease.version, serial: base.stamp.serial + 1, nonce: 0 };
        let commit = Commit { handle: *handle, stamp, length: CHUNK_BYTES, writes };
        self.apply(Command::Commit(commit)).ok()?;
        let stamp = self.state().chunk(*handle)?.stamp;
        self.disks.extend(chain.iter().map(|id| ((*id, *handle), stamp)));
        Some(())
    }

    fn request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1, number: self.requests }
    }

    pub(crate) fn change(&mut self, at: &str, change: Change) -> Response {
        let id = self.request_id();
        self.apply(Command::Change(id, path(at), change))
    }

    pub(crate) fn put(&mut self, at: &str, copies: u8, chunks: u32) {
        let (access, layout) =
            (Access::new("ann", 0o644), Layout { copies, chunk_bytes: CHUNK_BYTES });
        self.change(at, Change::Create { access, layout, replace: false }).unwrap();
        (0..chunks).for_each(|index| self.write(at, index));
    }

    pub(crate) fn write(&mut self, at: &str, index: u32) {
        self.try_write(at, index).unwrap();
    }

    pub(crate) fn try_write(&mut self, at: &str, index: u32) -> Result<(), Error> {
        let lease = self.lease(at, index, Vec::new())?;
        let id = self.request_id();
        self.round(&lease, vec![(id, 0)]).unwrap();
        Ok(())
    }

    pub(crate) fn lease(
        &mut self,
        at: &str,
        index: u32,
        avoid: Vec<NodeId>,
    ) -> Result<Lease, Error> {
        let (id, file) = (self.request_id(), self.state().find(&path(at)).unwrap());
        let request = LeaseRequest { id, file, target: Target::Index(index), failed: None, avoid };
        let Done::Leased(_, lease) = self.apply(Command::Lease(request))? else { panic!() };
        Ok(*lease)
    }

    pub(crate) fn chunks(&mut self, at: &str) -> Vec<Chunk> {
        let query = Query::Chunks(self.state().find(&path(at)).unwrap(), 0);
        let Ok(Answer::Chunks((_, chunks))) = self.replica.read(&query) else { panic!() };
        chunks.into_values().collect()
    }

    /// The different sets of holders among the chunks of a file.
    pub(crate) fn holders(&mut self, at: &str) -> Vec<SmallSet<NodeId>> {
        let sets = self.chunks(at).into_iter().map(|chunk| chunk.holders.into_iter().collect());
        sets.collect::<SmallSet<_>>().into_iter().collect()
    }

    pub(crate) fn reports(&mut self) -> Reports {
        let Ok(Answer::Reports(reports)) = self.replica.read(&Query::Reports) else { panic!() };
        reports
    }

    pub(crate) fn survey(&mut self) -> Survey {
        let reports = self.reports();
        self.state().survey(&reports)
    }

    pub(crate) fn drain(&mut self, server: u64) -> Option<Drain> {
        let reports = self.reports();
        self.state().drain(&reports, NodeId(server))
    }
}
