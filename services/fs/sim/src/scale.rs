//! Measures the repair of a lost disk in a large cluster, in virtual time.
//!
//! The master and its leader's duties are the code that ships. A disk is only a queue: it reads or
//! writes 100 MiB per second, one chunk at a time. A repair occupies each server of its chain for
//! one chunk, and one holder for each copy that is fetched. The network and the log are infinitely fast.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Outcome, Payload};
use synod_engine::{Instant, NodeId, SmallMap};
use synod_fs_namespace::chunks::{CHUNK_BYTES, Commit, Handle, Lease, RequestId, Stamp};
use synod_fs_namespace::disks::{DiskAnswer, DiskCommand, DiskQuery, Profile, Report};
use synod_fs_namespace::{
    Access, Answer, Change, Command, Done, Entry, Heartbeat, Layout, LeaseRequest, Maintenance,
    Namespace, Query, Response, Roster, Server, Target,
};
use synod_replica::Replica;

const STEP_MS: u64 = 250;
/// The time that a disk needs for a chunk of 64 MiB.
const CHUNK_MS: u64 = 640;
const CAPACITY_BYTES: u64 = 1 << 40;
const DISKS_PER_HOST: u64 = 2;

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RepairTime {
    /// The chunks that the lost disk held.
    pub chunks: u64,
    /// The time from the loss until each of them had three copies again, including the detection.
    pub time: Duration,
}

struct Cluster {
    replica: Replica<Namespace, Maintenance>,
    now_ms: u64,
    requests: u64,
    /// The disks that run, with the time at which each has done its queued work.
    idle_at_ms: SmallMap<NodeId, u64>,
    /// The repairs in flight, by the time of their commit.
    repairs: BTreeMap<(u64, Handle), Lease>,
}

/// Writes `chunks` chunks of 64 MiB with three copies to `disks` disks, and loses one disk.
///
/// # Panics
/// If the repair is not done after a day of virtual time.
pub fn repair_lost_disk(disks: u32, chunks: u32) -> RepairTime {
    let mut cluster = Cluster::new(disks);
    cluster.write(chunks);
    let (lost, _) = cluster.idle_at_ms.pop_first().expect("the cluster has disks");
    let (chunks, lost_at_ms) = (cluster.replica.state().load(lost).chunks, cluster.now_ms);
    let mut short = cluster.held_by(lost);
    while !short.is_empty() {
        assert!(cluster.now_ms < 86_400_000, "{} chunks are not repaired", short.len());
        cluster.step();
        short.retain(|handle| {
            let chunk = cluster.replica.state().chunk(*handle).expect("nothing is deleted");
            chunk.holders.iter().filter(|id| **id != lost).count() < 3
        });
    }
    RepairTime { chunks, time: Duration::from_millis(cluster.now_ms - lost_at_ms) }
}

impl Cluster {
    fn new(disks: u32) -> Self {
        let mut replica = Replica::new(Namespace::default(), Index::ZERO);
        replica.lead(Some(Epoch(1)));
        let (idle_at_ms, repairs) = Default::default();
        let mut cluster = Self { replica, now_ms: 0, requests: 0, idle_at_ms, repairs };
        while !cluster.replica.state().is_extended() {
            cluster.step();
        }
        for _ in 0..disks {
            let command = Command::Disk(cluster.request_id(), DiskCommand::Add);
            let Ok(Done::Disk(id)) = cluster.apply(command) else { panic!("too many disks") };
            cluster.idle_at_ms.insert(id, 0);
        }
        (0..4).for_each(|_| cluster.step());
        cluster
    }

    fn request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1, number: self.requests }
    }

    fn append(&mut self, entry: Bytes) -> Response {
        let (index, mut response) = (self.replica.applied().next(), None);
        let batch = Batch::new(index, Epoch(1), [Payload::Command(entry)]);
        let applied =
            self.replica.commit(&batch, vec![(index, ())], |(), got| response = Some(got));
        match (applied, response) {
            (Ok(_), Some(synod_replica::Answer::Written(Outcome::Done(response)))) => response,
            _ => unreachable!("every entry has a response"),
        }
    }

    fn apply(&mut self, command: Command) -> Response {
        self.append(Entry { now_ms: 0, command }.encode())
    }

    fn commit(&mut self, lease: &Lease, writes: Vec<(RequestId, u32)>) -> Response {
        let stamp = Stamp { version: lease.version, serial: lease.base.stamp.serial + 1, nonce: 0 };
        self.apply(Command::Commit(Commit {
            handle: lease.handle,
            stamp,
            length: CHUNK_BYTES,
            writes,
        }))
    }

    /// Writes one file, and waits until its leases have expired.
    fn write(&mut self, chunks: u32) {
        let (access, layout) = (Access::new("", 0), Layout::default());
        let path = "/data".parse().expect("the path is valid");
        let create = Change::Create { access, layout, replace: false };
        let command = Command::Change(self.request_id(), path, create);
        let Ok(Done::Changed(file)) = self.apply(command) else { unreachable!("the name is free") };
        for index in 0..chunks {
            let (id, target) = (self.request_id(), Target::Index(index));
            let request = LeaseRequest { id, file, target, failed: None, avoid: Vec::new() };
            let Ok(Done::Leased(_, lease)) = self.apply(Command::Lease(request)) else {
                panic!("too few disks")
            };
            self.commit(&lease, vec![(id, 0)]).expect("the lease is in force");
        }
        while self.replica.state().leases().next().is_some() {
            self.step();
        }
    }

    fn held_by(&mut self, id: NodeId) -> Vec<Handle> {
        let (mut handles, mut next) = (Vec::new(), Some(Handle::default()));
        while let Some(from) = next
            && let Ok(Answer::Holdings(holdings)) = self.replica.read(&Query::Holdings(id, from))
        {
            handles.extend(holdings.held.iter().map(|chunk| chunk.handle));
            next = holdings.next;
        }
        handles
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        while let Some(first) = self.repairs.first_entry()
            && first.key().0 <= self.now_ms
        {
            let lease = first.remove();
            // The leader repeats a repair that it has given up on.
            drop(self.commit(&lease, Vec::new()));
        }
        let (now, mut proposals) =
            (Instant::START + Duration::from_millis(self.now_ms), Vec::new());
        self.replica.attend(now, |entry| proposals.push(entry));
        for entry in proposals {
            drop(self.append(entry));
        }
        let roster = Roster { is_upgraded: true, is_extended: true, ..Roster::default() };
        drop(self.replica.read(&Query::Roster(roster)));
        for id in self.idle_at_ms.keys().copied().collect::<Vec<_>>() {
            self.report(id).into_iter().for_each(|lease| self.begin_repair(lease));
        }
    }

    fn report(&mut self, id: NodeId) -> Vec<Lease> {
        // All disks share one rack. An empty name, which no real server has, is slow to compare.
        let (address, rack) = (String::new(), "rack".into());
        let server = Server { address, rack, is_up: true, is_full: false, is_alone: false };
        let heartbeat = Heartbeat { server, range: Handle(0)..Handle(0), damaged: Vec::new() };
        let profile = Profile::new(&((id.0 - 1) / DISKS_PER_HOST).to_string(), CAPACITY_BYTES);
        let report = Box::new(Report::new(id, heartbeat, profile, CAPACITY_BYTES, 1));
        match self.replica.read(&Query::Disk(DiskQuery::Report(report))) {
            Ok(Answer::Disk(DiskAnswer::Report(receipt))) => receipt.repairs,
            answer => unreachable!("{answer:?}"),
        }
    }

    fn begin_repair(&mut self, lease: Lease) {
        let Lease { chain, base, .. } = &lease;
        let source = base.holders.iter().find(|id| self.idle_at_ms.contains_key(id));
        let reads = chain.iter().filter(|id| !base.holders.contains(id)).filter_map(|_| source);
        let mut done_at_ms = self.now_ms;
        for id in chain.iter().chain(reads) {
            let Some(idle_at_ms) = self.idle_at_ms.get_mut(id) else { return };
            *idle_at_ms = self.now_ms.max(*idle_at_ms) + CHUNK_MS;
            done_at_ms = done_at_ms.max(*idle_at_ms);
        }
        self.repairs.insert((done_at_ms, lease.handle), lease);
    }
}
