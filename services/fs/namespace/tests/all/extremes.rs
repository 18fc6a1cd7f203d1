//! Commands and queries with extreme arguments, under the master's duties. `inodes::random` checks
//! invariants of the tree with more sensible ones.

use synod_engine::NodeId;
use synod_extremes::{Extremes, Leader};
use synod_fs_namespace::chunks::{Commit, RequestId, Stamp};
use synod_fs_namespace::inode::{InodeQuery, Kind, Make, Name, Op, Update};
use synod_fs_namespace::objects::{Body, Key, ObjectOp, Put};
use synod_fs_namespace::quotas::{Amount, QUOTA};
use synod_fs_namespace::{
    Access, Change, Command, Done, Duty, Entry, Heartbeat, InodeId, Layout, LeaseRequest,
    Maintenance, Namespace, Query, Reports, Roster, Server,
};

use crate::master::path;

const WORDS: &[&str] = &[
    "/",
    "/a",
    "/a",
    "/b",
    "/a/a",
    "/a/b",
    "/.snapshot",
    "/.snapshot/a",
    "a",
    "b",
    "a/b",
    "s3.etag",
];
const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

struct Run<'a> {
    master: Leader<Namespace, Maintenance>,
    extremes: &'a mut Extremes,
    requests: u64,
    /// The newest inodes and uploads.
    inodes: Vec<InodeId>,
    uploads: Vec<u64>,
}

fn server() -> Server {
    let (address, rack) = Default::default();
    Server { address, rack, is_up: true, is_full: false, is_alone: false }
}

impl Run<'_> {
    fn id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId { session: 1 << 40, number: self.requests }
    }

    fn send(&mut self, command: Command) -> Option<Done> {
        let now_ms = 1_700_000_000_000 + self.master.now.as_nanos() / 1_000_000;
        let done = self.master.send(&Entry { now_ms, command }, self.extremes).ok()?;
        if let Done::Inode(Ok(outcome)) = &done {
            self.inodes.extend(outcome.stats.first().map(|stat| stat.status.id));
            self.uploads.extend(Some(outcome.number).filter(|number| *number > 0));
        }
        Some(done)
    }

    fn inode(&mut self) -> InodeId {
        self.extremes.pick(&self.inodes[self.inodes.len().saturating_sub(5)..])
    }

    fn perform(&mut self, op: Op) -> Option<Done> {
        let id = self.id();
        let reservation = if self.extremes.one_in(8) { self.extremes.value() } else { None };
        self.send(Command::Inode(id, reservation, op))
    }

    fn layout(&mut self) -> Layout {
        let chunk_bytes = self.extremes.pick(&[1, 100, Layout::default().chunk_bytes]);
        Layout { copies: self.extremes.pick(&[1, 3, 16]), chunk_bytes }
    }

    /// Few operations with all fields drawn pass their checks. These have only some drawn.
    fn likely_op(&mut self) -> Op {
        let layout = self.layout();
        let inode = self.inode();
        let extremes = &mut *self.extremes;
        let upload = extremes.pick(&self.uploads[self.uploads.len().saturating_sub(2)..]);
        let name = if extremes.is_extreme() { extremes.text() } else { "k".into() };
        let key = Key { bucket: path("/a"), name };
        let part = extremes.pick(&[1, 1, 2, u16::MAX]);
        let mut update = Update::default();
        update.size = extremes.value();
        let object = |op| Op::Object(Box::new(op));
        match extremes.below(20) {
            0..4 => {
                let kind = extremes.pick(&[Kind::File, Kind::File, Kind::Directory]);
                let mut make = Make::new(Name::Path(extremes.value()), kind);
                (make.layout, make.update, make.replace) = (layout, update, extremes.one_in(2));
                Op::Make(make.into())
            }
            4..7 => Op::Update(inode.into(), update.into()),
            7 => {
                let limit =
                    Amount { bytes: extremes.value(), files: extremes.pick(&[50, u64::MAX]) };
                let value = extremes.one_in(2).then(|| limit.encode());
                Op::SetAttribute {
                    subject: extremes.value(),
                    name: QUOTA.into(),
                    value,
                    exists: None,
                }
            }
            8 => object(ObjectOp::MakeBucket(key.bucket, String::new(), [].into())),
            9..12 => object(ObjectOp::Draft(layout, extremes.one_in(2).then_some((key, upload)))),
            12 => object(ObjectOp::BeginUpload(key, String::new(), [].into())),
            13..16 => object(ObjectOp::PutPart(key, upload, part, inode, [].into())),
            _ => {
                let parts = self.inodes.iter().rev().take(1 + extremes.below(2) as usize).rev();
                let parts = Body::Parts(upload, (1..).zip(parts.copied()).collect());
                let bytes = Body::Bytes(layout, extremes.bytes());
                let body = extremes.pick(&[bytes, Body::Draft(inode), parts]);
                let (owner, attributes, conditions) = Default::default();
                object(ObjectOp::Put(Put { key, body, owner, attributes, conditions }.into()))
            }
        }
    }

    /// Takes a lease, and commits as a chunk server would.
    fn write(&mut self) -> Option<Done> {
        let request = LeaseRequest {
            id: self.id(),
            file: self.inode(),
            avoid: Vec::new(),
            ..self.extremes.value()
        };
        let Done::Leased(_, lease) = self.send(Command::Lease(request))? else { return None };
        let stamp = Stamp { version: lease.version, serial: lease.base.stamp.serial + 1, nonce: 0 };
        let length =
            lease.base.length.max(self.extremes.pick(&[1, 1, 100, Layout::default().chunk_bytes]));
        let writes = vec![(self.id(), self.extremes.pick(&[0, lease.base.length]))];
        self.send(Command::Commit(Commit { handle: lease.handle, stamp, length, writes }))
    }

    fn step(&mut self) {
        let id = self.id();
        let command = match self.extremes.below(12) {
            0..4 => Command::Inode(id, None, self.likely_op()),
            4..6 => return drop(self.write()),
            6..8 => Command::Change(id, self.extremes.value(), self.extremes.value()),
            8..11 => {
                let op = self.extremes.value();
                return drop(self.perform(op));
            }
            _ => match self.extremes.value() {
                // The server refuses duties from clients.
                Command::Duty(..) => return,
                command => command,
            },
        };
        self.send(command);
    }

    fn ask(&mut self) {
        let query = match self.extremes.value() {
            // Only nodes send these.
            Query::Roster(_) | Query::Repairs(..) => {
                Query::Inode(InodeQuery::Open(self.inode().into()))
            }
            Query::Servers | Query::Reports => Query::Inode(self.extremes.value()),
            query => query,
        };
        // The times and sizes in the answers would displace the ids that commands reuse.
        self.extremes.sending(&query);
        drop(self.master.replica.read(&query));
    }

    fn beat(&mut self) {
        let roster = Roster {
            is_upgraded: true,
            is_extended: true,
            members: SERVERS.into(),
            ..Roster::default()
        };
        drop(self.master.replica.read(&Query::Roster(roster)));
        for id in SERVERS {
            let heartbeat = Heartbeat { server: server(), ..self.extremes.value() };
            drop(self.master.replica.read(&Query::Repairs(id, heartbeat)));
        }
    }
}

#[test]
fn no_command_or_query_panics() {
    synod_extremes::run(300, WORDS, |extremes| {
        let master = Leader::new(Namespace::default());
        let mut run =
            Run { master, extremes, requests: 0, inodes: vec![InodeId(1)], uploads: vec![0] };
        let duties = SERVERS.map(|id| Duty::Register(id, server()));
        for duty in duties.into_iter().chain([Duty::Drain([].into()), Duty::Extend]) {
            run.send(Command::Duty(run.master.epoch, duty)).unwrap();
        }
        run.perform(Op::EnableObjects).unwrap();
        let id = run.id();
        run.send(Command::Change(id, path("/a"), Change::MakeDirectory(Access::new("ann", 0o755))));

        for _ in 0..300 {
            run.step();
            run.ask();
            if run.extremes.one_in(4) {
                run.beat();
                run.master.disturb(run.extremes);
            }
            if run.extremes.one_in(50) {
                let state = run.master.replica.state();
                drop(state.survey(&Reports::default()));
                drop(state.check(&Reports::default(), &path("/"), run.extremes.value()));
                drop((
                    state.plan_logged_pack(),
                    state.plan_unpacking(),
                    state.trashed_bytes(SERVERS[0]),
                ));
            }
        }
        run.master.fail_over();
    });
}
