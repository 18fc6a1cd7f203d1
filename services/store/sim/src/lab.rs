//! The store in the lab: N nodes that each hold a copy of one key, and a client whose requests the
//! user submits.

mod history;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Unchecked};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System, Textbook, running};
use synod_sim::{ClientId, Entry, Sim, Transport};
use synod_store_core::{
    Call, Command, Config, Conflicts, Job, Keyspace, Level, Message, Outcome, Row, Tuning,
};

use crate::machine::{Machine, Node, Shared, World};
use history::{Client, History, KEY, Kind, REGULAR, names, numbers};

const KEYSPACE: &str = "lab";
/// The place of [`KEYSPACE`] in the ring, after the default keyspace.
const KEYSPACE_PLACE: u8 = 1;
/// Maximum virtual time for each stage of the preparation.
const PREPARATION: Duration = Duration::from_secs(600);

pub static LAB: Spec = Spec {
    title: "Quorums",
    group: "Replication",
    about: "A key has N copies. A write waits for W of them, and a read for R.",
    picture: "quorums",
    settings: &[
        Setting::number("n", "N, copies", 2, 5, 3),
        Setting::number("w", "W, write quorum", 1, 5, 2).live(),
        Setting::number("r", "R, read quorum", 1, 5, 2).live(),
    ],
    rules: synod_store_core::RULES,
    meanings: synod_store_core::MEANINGS,
    invariants: &[(
        REGULAR,
        "A read returns every acknowledged value that no write has replaced, and no replaced value. This needs W + R > N.",
    )],
    textbook: &Textbook::new(
        "DeCandia and others, Dynamo: Amazon's Highly Available Key-value Store (2007)",
        "https://www.allthingsdistributed.com/files/amazon-dynamo-sosp2007.pdf",
        &[
            "In the lab, every node holds a copy of the one key, so there is no ring and no sloppy quorum.",
            "Versions are dotted version vectors. Dynamo's vector clocks serve the same purpose.",
        ],
    ),
    actions: &[
        Action::on_node("write", "Write a new value"),
        Action::on_node("read", "Read"),
        Action::on_node("update", "Replace what was last read"),
    ],
    scenarios: &[
        include_str!("../scenarios/normal.txt"),
        include_str!("../scenarios/stale-read.txt"),
        include_str!("../scenarios/overlap.txt"),
        include_str!("../scenarios/hinted-handoff.txt"),
        include_str!("../scenarios/siblings.txt"),
    ],
    latency_ms: 50,
    ..Spec::of::<Quorums>("quorums")
};

struct Quorums {
    world: Shared,
    history: Rc<RefCell<History>>,
    n: u8,
    w: u8,
    r: u8,
}

impl Quorums {
    fn submit(
        &self,
        sim: &mut SimOf<Self>,
        node: NodeId,
        kind: Kind,
        w: u8,
    ) -> Result<(), ErrorMessage> {
        let quorum = if kind == Kind::Read { self.r } else { w };
        let (index, operation) = self.history.borrow_mut().begin(node, kind, quorum)?;
        let tuning = Tuning { w: Level::Count(w), r: Level::Count(self.r), is_sloppy: false };
        sim.call(
            ClientId(index),
            node,
            Call { keyspace: KEYSPACE.into(), operation, tuning }.into(),
        );
        Ok(())
    }

    /// The values on a node's disk, whether or not the node is up.
    fn values(&self, sim: &SimOf<Self>, node: NodeId) -> Vec<String> {
        let row = match sim.app(node).and_then(|machine| machine.replica.as_ref()) {
            Some(replica) => replica.row_of(KEYSPACE_PLACE, KEY.into()),
            None => self.world.borrow().inspect(node).row_of(KEYSPACE_PLACE, KEY.into()),
        };
        names(&numbers(row.ok().flatten().unwrap_or_default().siblings()))
    }
}

impl System for Quorums {
    type Engine = Node;
    type App = Machine;
    type Invariants = Unchecked;
    type Workload = Client;

    const NEEDS_ORDER: bool = true;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let [n, w, r] = ["n", "w", "r"].map(|name| setup.number(name) as u8);
        // Hellos and repair are rare, so that the messages of a request stand out.
        let config = Config {
            tick_ms: 2_000,
            timeout_ms: 4_000,
            repair_ms: 20_000,
            round_ms: 1 << 40,
            partition_bits: 0,
            rules: setup.rules(),
            ..Config::new(NodeId(0))
        };
        let world = World::shared(config, n.into(), n.into());
        // The lab's disks sync at once, so no row has a sync to overtake.
        world.borrow_mut().sync = Duration::ZERO;
        world.borrow_mut().early_ppm = 0;
        let engines = (1..=n.into()).map(NodeId).map(|node| (node, Config { node, ..config }));
        let history = Rc::<RefCell<History>>::default();
        let (plan, client) = (setup.plan(Transport::Sessions), Client(history.clone()));
        let sim = Sim::new(plan, engines, world.clone(), Unchecked, client);
        Ok((Self { world, history, n, w, r }, sim))
    }

    /// Founds the store, and writes a first value to all copies.
    fn start(&mut self, sim: &mut SimOf<Self>) {
        let world = &self.world;
        let keyspace =
            Keyspace { name: KEYSPACE.into(), n: self.n, conflicts: Conflicts::Siblings };
        let create = Command::Create(keyspace);
        sim.run_until(PREPARATION, |_| world.borrow_mut().ring.obey(create.clone()).is_ok());
        sim.run_until(PREPARATION, |sim| {
            let mut views = sim.engines().map(|(_, engine)| engine.view());
            views.all(|view| view.ring == world.borrow().ring && view.is_settled())
        });
        let r = std::mem::replace(&mut self.r, 1);
        self.submit(sim, NodeId(1), Kind::Write, self.n).expect("the history is empty");
        self.r = r;
        sim.run_until(PREPARATION, |sim| {
            !self.history.borrow().is_waiting() && sim.in_flight().is_empty()
        });
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let values = self.values(sim, node);
        let Some(view) = sim.engine(node).map(Engine::view) else {
            return json!({ "role": "down", "values": values, "hints": 0, "unreachable": [] });
        };
        let own = view.nodes.iter().find(|other| other.node == node);
        let hints = own.and_then(|own| own.holdings).map_or(0, |holdings| holdings.hints);
        let troubled = view.nodes.iter().filter(|other| other.trouble.is_some());
        let unreachable: Vec<_> = troubled.map(|other| other.node).collect();
        json!({ "role": "replica", "values": values, "hints": hints, "unreachable": unreachable })
    }

    fn summary(&self, sim: &SimOf<Self>, node: NodeId) -> String {
        format!("{KEY} = {}", self.values(sim, node).join(" | "))
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        let requests = self.history.borrow().recent();
        json!({ "n": self.n, "w": self.w, "r": self.r, "last": requests.last(), "requests": requests })
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let [word] = words else { bail!("`{name}` takes one node") };
        let (node, Self { n, w, r, .. }) = (running(sim, word)?, &*self);
        if w.max(r) > n {
            bail!("W and R can be at most N, which is {n}");
        }
        let (kind, what) = match name {
            "read" => (Kind::Read, "read x"),
            "write" => (Kind::Write, "write x"),
            _ => (Kind::Update, "replace the values of its last read"),
        };
        self.submit(sim, node, kind, self.w)?;
        Ok(format!("The client asked {node} to {what}."))
    }

    fn set(&mut self, _: &mut SimOf<Self>, name: &str, value: &str) -> Result<(), String> {
        let quorum = synod_lab::number(value)? as u8;
        *if name == "w" { &mut self.w } else { &mut self.r } = quorum;
        Ok(())
    }

    fn observe(&mut self, entry: &Entry<Node>) {
        self.history.borrow_mut().observe(entry);
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Hello(_) => "hello",
            Message::Ask { job: Job::Read(_), .. } => "read",
            Message::Ask { job: Job::Peek(_), .. } => "peek",
            Message::Ask { job: Job::Merge(_) | Job::Write(..), .. } => "write",
            Message::Reply(_, Outcome::Row(_)) => "copy",
            Message::Reply(_, Outcome::Clock(_)) => "versions",
            Message::Reply(_, Outcome::Stored) => "stored",
            Message::Reply(_, Outcome::Refused(_)) => "refused",
            Message::Ask { .. } | Message::Reply(..) => "repair",
        };
        kind.into()
    }

    fn text(message: &Message) -> String {
        let values = |row: &Row| names(&numbers(row.siblings())).join(" | ");
        match message {
            Message::Ask { job: Job::Merge(rows), .. } if !rows.is_empty() => {
                format!("write {KEY} = {}", values(&rows[0].1))
            }
            Message::Reply(_, Outcome::Row(row)) => format!("copy {KEY} = {}", values(row)),
            Message::Reply(_, Outcome::Refused(why)) => format!("refused: the sender {why}"),
            _ => Self::kind(message),
        }
    }
}
