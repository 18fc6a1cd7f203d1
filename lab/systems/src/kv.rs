//! A key-value service on Raft, as courses build it: clients retry, and servers detect duplicates.
//!
//! The log and the store are the production code. The system is in this crate because the store's
//! simulation crate depends on sockets, which the static site lacks.

mod client;
mod history;
mod message;
mod node;
mod server;

use serde_json::{Value, json};
use synod_consensus::Scripted;
use synod_engine::{NodeId, Token, Unchecked, Violation, Without};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Goal, Setting, Setup, SimOf, Spec, System, Textbook, running, value};
use synod_lab_protocols::{RAFT_FIELDS, RAFT_MESSAGES, raft_text};
use synod_sim::{Entry, Sim, Transport};

use self::history::{AT_MOST_ONCE, History, LINEARIZABLE};
use self::message::{Call, Message, Operation};
use self::node::{CLIENTS, Config, Node, SERVERS};

pub(crate) static SPEC: Spec = Spec {
    title: "Key-value service",
    group: "Replication",
    about: "Clients retry until a leader answers, and a table of duplicates makes each write take effect once.",
    picture: "kv",
    settings: &[Setting::choice("sessions", "Idle sessions", &["stay", "expire"])],
    rules: &[
        "duplicates_are_answered_from_the_table",
        "read_is_confirmed",
        "expired_sessions_are_refused",
    ],
    meanings: &[
        "A server answers a repeated request from its table, and does not apply it again (§8).",
        "A Get waits until a majority confirms that the server still leads (§8).",
        "A server refuses a write whose session has expired, because it may be a duplicate.",
    ],
    invariants: &[
        (LINEARIZABLE, "Each request seems to take effect at one instant between its call and its reply."),
        (AT_MOST_ONCE, "A Put or an Append changes the store once, however often it is sent."),
    ],
    goals: &[ALL_ARE_ANSWERED],
    textbook: &Textbook::new(
        "Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm (2014), §8",
        "https://raft.github.io/raft.pdf",
        &[
            "A Get is not written to the log. The leader confirms its leadership with a round of heartbeats (§8). Many courses log reads, which is simpler and slower.",
            "Both clients have one session, from the start. If it is set to expire, it ends after 10 s without a write. synod's real clients keep theirs alive, and open new ones through the log.",
            "A client has one request at a time, so the table needs one row for each client. synod's store also allows several.",
            "Raft runs with pre-vote, and a new leader appends a no-op entry. The system \"Raft\" explains both.",
        ],
    )
    .fields(RAFT_FIELDS)
    .messages(RAFT_MESSAGES),
    actions: &[
        Action::on_node("put", "Put").with("key", "x").with("value", "a"),
        Action::on_node("append", "Append").with("key", "x").with("value", "b"),
        Action::on_node("get", "Get").with("key", "x"),
    ],
    scenarios: &[
        include_str!("../scenarios/kv/normal.txt"),
        include_str!("../scenarios/kv/lost-reply.txt"),
        include_str!("../scenarios/kv/new-leader.txt"),
        include_str!("../scenarios/kv/stale-get.txt"),
        include_str!("../scenarios/kv/expired-session.txt"),
        include_str!("../scenarios/kv/exercise-append-twice.txt"),
    ],
    ..Spec::of::<Service>("kv")
};

const ALL_ARE_ANSWERED: Goal = Goal::new(
    "Every request is answered",
    "While a majority of the servers runs, every request gets a reply.",
    15_000,
);

/// Limit on the requests of a run, which bounds the cost of the check.
const MAX_REQUESTS: usize = 60;

#[derive(Default)]
struct Service {
    history: History,
}

/// The rules of one layer, without the one that the user has removed.
fn layer_rules(setup: &Setup, names: &[&str]) -> Result<Without, ErrorMessage> {
    let mut rules = setup.spec().rules.iter().enumerate();
    let removed = rules.find(|(number, rule)| setup.rules().lacks(*number) && names.contains(rule));
    let removed = removed.map(|(_, rule)| *rule);
    Without::named(names, removed.as_slice()).map_err(ErrorMessage::new)
}

impl System for Service {
    type Engine = Node;
    type App = ();
    type Invariants = Unchecked;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let log_rules = layer_rules(setup, synod_raft::RULES)?;
        let store_rules = layer_rules(setup, synod_kv_core::rules::RULES)?;
        let sessions_expire = setup.choice("sessions") == "expire";
        let ids = SERVERS.into_iter().chain(CLIENTS);
        let nodes =
            ids.map(|node| (node, Config { node, log_rules, store_rules, sessions_expire }));
        Ok((Self::default(), Sim::new(setup.plan(Transport::Sessions), nodes, (), Unchecked, ())))
    }

    fn label(&self, node: NodeId) -> String {
        match CLIENTS.iter().position(|client| *client == node) {
            Some(position) => format!("client {}", position + 1),
            None => node.to_string(),
        }
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let rebuilt = sim.engine(node).is_none().then(|| sim.rebuilt(node)).flatten();
        let mut view = match sim.engine(node).or(rebuilt.as_ref()) {
            Some(Node::Server(server)) => server.view(),
            Some(Node::Client(client)) => client.view(),
            None => json!({}),
        };
        if sim.engine(node).is_none() {
            view["role"] = "down".into();
        }
        view
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        let mut overview = synod_lab::log::overview(<synod_raft::Raft>::NAME);
        overview["requests"] = self.history.to_json();
        overview
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        let text = |word| value(word).map(str::to_owned);
        let (word, key, operation) = match (name, words) {
            ("put", [word, key, new]) => (word, key, Operation::Put(text(new)?)),
            ("append", [word, key, end]) => (word, key, Operation::Append(text(end)?)),
            ("get", [word, key]) => (word, key, Operation::Get),
            ("get", _) => bail!("get takes a client and a key"),
            _ => bail!("{name} takes a client, a key and a value"),
        };
        let (node, key) = (running(sim, word)?, text(key)?);
        let Some(Node::Client(client)) = sim.engine(node) else {
            bail!("only a client makes requests; choose client 1 or client 2");
        };
        if client.is_busy() || sim.is_paused(node) {
            bail!("this client is paused, or still waits for its last request");
        }
        if self.history.len() == MAX_REQUESTS {
            bail!("a run has at most {MAX_REQUESTS} requests");
        }

        // The history numbers the requests, so that a restarted client uses no number twice.
        let call = Call { client: node, number: self.history.next_number(node), key, operation };
        let sentence = format!("{node} sent {call}.");
        self.history.begin(call.clone());
        sim.request(node, Token(0), call);
        Ok(sentence)
    }

    fn observe(&mut self, entry: &Entry<Node>) {
        self.history.observe(entry);
    }

    fn check(&self, _: &SimOf<Self>) -> Vec<Violation> {
        self.history.violations.clone()
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let servers = SERVERS.iter().filter(|server| sim.engine(**server).is_some()).count();
        let is_waiting = |node: &Node| matches!(node, Node::Client(client) if client.is_busy());
        let waiting =
            sim.engines().find(|(_, node)| 2 * servers > SERVERS.len() && is_waiting(node));
        Vec::from_iter(waiting.map(|(client, _)| ALL_ARE_ANSWERED.unmet(format!("{client} waits"))))
    }

    fn kind(message: &Message) -> String {
        match message {
            Message::Request(_) => "request".into(),
            Message::Reply { .. } => "reply".into(),
            Message::Raft(message) => {
                message.to_string().split(' ').next().unwrap_or_default().to_lowercase()
            }
        }
    }

    fn text(message: &Message) -> String {
        match message {
            Message::Raft(message) => raft_text(message),
            own => own.to_string(),
        }
    }
}
