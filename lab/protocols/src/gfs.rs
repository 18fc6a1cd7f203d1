//! A model of the Google File System's mutations, snapshots, locks and recovery, for teaching.
//!
//! synod's file system commits writes in its master's log, and appends records exactly once
//! (`services/fs/DESIGN.md`). Courses teach the paper's design, which no service runs, so it is
//! modelled here. Section numbers refer to the paper.

mod chunkserver;
mod client;
mod master;
mod message;
mod node;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use synod_engine::{NodeId, SmallMap, Token, Unchecked, Violation};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Setup, SimOf, Spec, System, number, running, value};
use synod_sim::{Entry, Sim, Transport};

use self::chunkserver::{Cell, Chunks};
use self::message::{CHUNK_UNITS, Handle, Message, Operation, Outcome, primary, units};
use self::node::{CLIENTS, MASTER, Node, SERVERS};
use crate::words::unknown;

synod_engine::rules! {
    /// The rules of the model.
    trait Rules {
        /// The master revokes the leases on a file's chunks before it takes a snapshot (§3.4).
        fn snapshot_revokes_leases;
        /// A primary orders no mutation after its lease has expired (§3.1).
        fn expired_leases_are_not_used;
    }
}

pub(crate) const SPEC: Spec = Spec {
    title: "GFS",
    group: "Services",
    about: "The Google File System as its paper describes it: a primary orders mutations, and the master stays out of them.",
    picture: "gfs",
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        (AT_LEAST_ONCE, "An acknowledged record is at the same offset on all replicas."),
        (SNAPSHOTS_STAY, "The contents of a snapshot never change."),
        (IDENTICAL, "Not guaranteed by GFS: when no mutation is running, all replicas are equal."),
        (AT_MOST_ONCE, "Not guaranteed by GFS: a record is in the file at most once."),
    ],
    textbook: &crate::papers::GFS,
    actions: &[
        Action::on_node("write", "Write to the table").with("offset", "0").with("value", "a"),
        Action::on_node("append", "Append to the log").with("record", "a"),
        Action::on_node("snapshot", "Snapshot").with("from", "/live/user").with("to", "/save/user"),
        Action::on_node("create", "Create").with("path", "/live/user/foo"),
    ],
    scenarios: &[
        include_str!("../scenarios/gfs/write.txt"),
        include_str!("../scenarios/gfs/record-append.txt"),
        include_str!("../scenarios/gfs/append-retry.txt"),
        include_str!("../scenarios/gfs/snapshot.txt"),
        include_str!("../scenarios/gfs/namespace-locks.txt"),
        include_str!("../scenarios/gfs/expired-lease.txt"),
        include_str!("../scenarios/gfs/master-recovery.txt"),
        include_str!("../scenarios/gfs/exercise-duplicate-record.txt"),
    ],
    latency_ms: 40,
    ..Spec::of::<Gfs>("gfs")
};

const AT_LEAST_ONCE: &str = "Records are stored at least once";
const AT_MOST_ONCE: &str = "Records are stored at most once";
const SNAPSHOTS_STAY: &str = "Snapshots never change";
const IDENTICAL: &str = "Replicas are identical";

/// Limit on the requests of a run, which bounds the size of the picture.
const MAX_REQUESTS: u64 = 40;
const MAX_PATH_CHARS: usize = 24;

#[derive(Default)]
struct Gfs {
    requests: u64,
    /// The requests that are record appends.
    appends: BTreeSet<u64>,
    /// The request, the chunk and the offset of each append that a primary has acknowledged.
    acknowledged: Vec<(u64, Handle, usize)>,
    /// The primary's copy of each chunk at the moment when a snapshot first shared it.
    frozen: Chunks,
}

/// A node's state, or that of its disk if it is down.
fn state(sim: &SimOf<Gfs>, node: NodeId) -> Option<Node> {
    sim.engine(node).cloned().or_else(|| sim.rebuilt(node))
}

/// The chunks on each chunkserver's disk.
fn disks(sim: &SimOf<Gfs>) -> SmallMap<NodeId, Chunks> {
    let disk = |id| match state(sim, id) {
        Some(Node::Server(server)) => (id, server.chunks),
        _ => (id, Chunks::new()),
    };
    SERVERS.into_iter().map(disk).collect()
}

fn cells(disk: &Chunks, handle: Handle) -> &[Cell] {
    disk.get(&handle).map_or(&[], Vec::as_slice)
}

fn path(word: &str) -> Result<String, ErrorMessage> {
    let is_path = word.strip_prefix('/').is_some_and(|rest| !rest.split('/').any(str::is_empty));
    if !is_path || word.chars().count() > MAX_PATH_CHARS {
        bail!("a path looks like /live/user, with at most {MAX_PATH_CHARS} characters");
    }
    Ok(word.into())
}

fn operation(name: &str, words: &[&str]) -> Result<Operation, ErrorMessage> {
    Ok(match (name, words) {
        ("write", [offset, word]) => {
            let last = CHUNK_UNITS - units(value(word)?);
            let offset = Some(number(offset)?).filter(|offset| *offset <= last as u64);
            let offset = offset.ok_or(format!("this value fits at the offsets 0 to {last}"))?;
            Operation::Mutate { value: (*word).into(), offset: Some(offset as usize) }
        }
        ("append", [word]) => Operation::Mutate { value: value(word)?.into(), offset: None },
        ("snapshot", [from, to]) => Operation::Snapshot { from: path(from)?, to: path(to)? },
        ("create", [word]) => Operation::Create(path(word)?),
        ("write", _) => bail!("write takes a client, an offset and a value"),
        ("append", _) => bail!("append takes a client and a value"),
        ("snapshot", _) => bail!("snapshot takes a client and two paths"),
        ("create", _) => bail!("create takes a client and a path"),
        _ => return Err(unknown(name)),
    })
}

impl Gfs {
    fn lost_record(&self, disks: &SmallMap<NodeId, Chunks>) -> Option<String> {
        self.acknowledged.iter().find_map(|(request, handle, offset)| {
            let has_it =
                |disk| cells(disk, *handle).get(*offset).and_then(Cell::request) == Some(*request);
            let (server, _) = disks.iter().find(|(_, disk)| !has_it(disk))?;
            Some(format!("{server} lacks the record at offset {offset} of chunk {handle}"))
        })
    }

    fn changed_snapshot(&self, disks: &SmallMap<NodeId, Chunks>) -> Option<String> {
        let mut frozen = self.frozen.iter();
        let (handle, _) =
            frozen.find(|(handle, old)| cells(&disks[&primary(**handle)], **handle) != *old)?;
        Some(format!("chunk {handle} changed after a snapshot had shared it"))
    }

    fn duplicate(sim: &SimOf<Self>, disks: &SmallMap<NodeId, Chunks>) -> Option<String> {
        let Some(Node::Master(master)) = state(sim, MASTER) else { return None };
        let handles = master.namespace.files.get(master::LOG)?;
        disks.iter().find_map(|(server, disk)| {
            let mut seen = BTreeSet::new();
            let mut records = handles.iter().flat_map(|handle| cells(disk, *handle));
            let twice = records.find(|cell| cell.request().is_some_and(|it| !seen.insert(it)))?;
            Some(format!("{server} has the record {twice} twice"))
        })
    }

    fn difference(sim: &SimOf<Self>, disks: &SmallMap<NodeId, Chunks>) -> Option<String> {
        // Replicas differ for a moment in every mutation, and in every copy of a chunk.
        let is_busy = sim.engines().any(|(_, node)| node.is_changing_chunks());
        if is_busy || !sim.in_flight().is_empty() {
            return None;
        }
        let Some(Node::Master(master)) = state(sim, MASTER) else { return None };
        master.namespace.files.values().flatten().find_map(|handle| {
            let own = cells(&disks[&primary(*handle)], *handle);
            let (server, _) = disks.iter().find(|(_, disk)| cells(disk, *handle) != own)?;
            Some(format!("chunk {handle} differs between {} and {server}", primary(*handle)))
        })
    }
}

impl System for Gfs {
    type Engine = Node;
    type App = ();
    type Invariants = Unchecked;
    type Workload = ();

    const NEEDS_ORDER: bool = true;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let ids = SERVERS.into_iter().chain([MASTER]).chain(CLIENTS);
        let nodes = ids.map(|node| (node, (node, setup.rules())));
        Ok((Self::default(), Sim::new(setup.plan(Transport::Sessions), nodes, (), Unchecked, ())))
    }

    fn label(&self, node: NodeId) -> String {
        match node {
            MASTER => "master".into(),
            _ if node < MASTER => format!("server {}", node.0),
            _ => format!("client {}", node.0 - MASTER.0),
        }
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let mut view = match state(sim, node) {
            Some(Node::Master(master)) => master.view(sim.now()),
            Some(Node::Server(server)) => server.view(),
            Some(Node::Client(client)) => client.view(),
            None => json!({}),
        };
        if sim.engine(node).is_none() {
            view["role"] = "down".into();
        }
        view
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let (word, words) = words.split_first().ok_or(format!("{name} takes a client"))?;
        let node = running(sim, word)?;
        let operation = operation(name, words)?;
        let Some(Node::Client(client)) = sim.engine(node) else {
            bail!("only a client makes requests; choose client 1 or client 2");
        };
        if client.is_busy() || sim.is_paused(node) {
            bail!("this client is paused, or still waits for its last request");
        }
        if self.requests == MAX_REQUESTS {
            bail!("a run has at most {MAX_REQUESTS} requests");
        }

        self.requests += 1;
        if name == "append" {
            self.appends.insert(self.requests);
        }
        let sentence = format!("{node} began to {operation}.");
        sim.request(node, Token(self.requests), operation);
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<Node>) {
        if let Entry::Sent { message: Message::Reply(id, outcome), .. } = entry
            && let Outcome::Stored { handle, offset } = outcome
            && self.appends.contains(&id.request)
        {
            self.acknowledged.push((id.request, *handle, *offset));
        }
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        if let Some(Node::Master(master)) = sim.engine(MASTER) {
            let handles = master.namespace.files.values().flatten();
            for handle in handles.filter(|handle| master.namespace.references(**handle) > 1) {
                let copy = || cells(&disks(sim)[&primary(*handle)], *handle).to_vec();
                self.frozen.entry(*handle).or_insert_with(copy);
            }
        }
        Vec::new()
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let disks = disks(sim);
        let details = [
            (AT_LEAST_ONCE, self.lost_record(&disks)),
            (SNAPSHOTS_STAY, self.changed_snapshot(&disks)),
            (IDENTICAL, Self::difference(sim, &disks)),
            (AT_MOST_ONCE, Self::duplicate(sim, &disks)),
        ];
        let violation =
            |(invariant, detail): (_, Option<_>)| Some(Violation { invariant, detail: detail? });
        details.into_iter().filter_map(violation).collect()
    }
}
