//! Any replicated log as a system, for the lab and for script files.

mod action;
mod clients;
mod user;
mod view;

use std::marker::PhantomData;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_consensus::{Batch, Epoch, Index, Options, Payload, Request, Role, Scripted};
use synod_engine::{Input, Narrative, NodeId, Scene, Violation, Without, all};
use synod_error::{ErrorMessage, bail};
use synod_sim::{Entry, Plan, Sim, Transport, timer_name};

pub use action::LogAction;
pub use clients::{READS_ARE_FRESH, WRITES_SURVIVE};
pub use user::User;
pub use view::{command_text, entry_text, view};

use self::clients::Clients;
use crate::spec::{Goal, Setup};
use crate::system::{SimOf, System};
use crate::words::running;

pub const MAX_NODES: u64 = 99;
/// The liveness goal of every log.
pub const A_LEADER_IS_ELECTED: Goal = Goal::new(
    "A Leader Is Elected",
    "While a majority of the voters runs, some node leads.",
    10_000,
);
/// The number of entries and applied commands that a view shows.
const SHOWN_ENTRIES: usize = 40;

/// Derives the safety rules `R` of a log from the lab's settings.
pub trait RuleSource<R> {
    /// The rules, or `None` if the settings cannot express them.
    fn rules(setup: &Setup) -> Option<R>;
}

/// The rule source of a log whose rules can be removed.
pub struct Removable;

impl RuleSource<Without> for Removable {
    fn rules(setup: &Setup) -> Option<Without> {
        Some(setup.rules())
    }
}

/// The rule source of a log that is built with [`LogSystem::new`], whatever its rules.
pub struct Given;

impl<R> RuleSource<R> for Given {
    fn rules(_: &Setup) -> Option<R> {
        None
    }
}

/// A cluster of the log `L`, whose users apply commands to a list.
pub struct LogSystem<L: Scripted, R = Removable> {
    rules: L::Rules,
    options: Options,
    /// The number of voters at the start.
    founders: u64,
    clients: Clients,
    source: PhantomData<R>,
}

impl<L: Scripted, R: RuleSource<L::Rules>> LogSystem<L, R> {
    /// Builds a new group of `count` voters.
    /// The error is a message that describes the invalid option.
    pub fn new(
        plan: Plan,
        count: u64,
        options: Options,
        rules: L::Rules,
    ) -> Result<(Self, SimOf<Self>), String> {
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let configs =
            ids.iter().map(|id| L::founded(*id, &ids, &options, rules).map(|config| (*id, config)));
        let configs = configs.collect::<Result<Vec<_>, _>>()?;
        let sim = Sim::new(plan, configs, (), L::Invariants::default(), ());
        let clients = Clients::default();
        Ok((Self { rules, options, founders: count, clients, source: PhantomData }, sim))
    }

    /// Submits requests in one batch. Each comes with its description.
    fn ask(
        &mut self,
        sim: &mut SimOf<Self>,
        node: NodeId,
        requests: Vec<(String, Request)>,
    ) -> String {
        let texts: Vec<&str> = requests.iter().map(|(text, _)| &text[..]).collect();
        let sentence = format!("A client asked {node} to {}.", texts.join(" and "));
        let numbered = requests.into_iter().map(|(text, request)| {
            (self.clients.begin(node, text, matches!(request, Request::Read)), request)
        });
        sim.request_all(node, numbered);
        sentence
    }

    /// Writes a snapshot on each node that has applied `entries` entries since its last one. The
    /// logs must have the option `snapshot_every=1`, so that they always ask for one.
    pub fn snapshot_after(sim: &mut SimOf<Self>, entries: u64) {
        let is_due = |(node, log): (NodeId, &L)| {
            let status = log.status();
            (status.applied.0 >= status.snapshot.0 + entries).then_some(node)
        };
        for node in sim.engines().filter_map(is_due).collect::<Vec<_>>() {
            if !sim.is_paused(node) {
                sim.with_app(node, User::finish_snapshot);
            }
        }
    }

    fn join(&self, sim: &mut SimOf<Self>, node: NodeId) -> Result<String, ErrorMessage> {
        if sim.nodes().contains(&node) {
            bail!("there is {node} already");
        }
        if sim.nodes().len() as u64 >= MAX_NODES {
            bail!("a cluster has at most {MAX_NODES} nodes");
        }
        sim.install(node, L::founded(node, &[], &self.options, self.rules)?, Vec::new());
        Ok(format!("{node} started, and is not a member yet."))
    }
}

impl<L: Scripted, R: RuleSource<L::Rules>> System for LogSystem<L, R> {
    type Engine = L;
    type App = User;
    type Invariants = L::Invariants;
    type Workload = ();

    const COMMANDS: &'static [&'static str] = LogAction::NAMES;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let rules = R::rules(setup).ok_or("this log's rules cannot be chosen by a setting")?;
        Self::new(setup.plan(Transport::Sessions), setup.number("nodes"), Options::new(), rules)
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let Some((engine, user)) = sim.engine(node).zip(sim.app(node)) else {
            let on_disk = sim.rebuilt(node).map(|engine| view(&engine, SHOWN_ENTRIES));
            let mut view = on_disk.unwrap_or_default();
            (view["role"], view["phase"]) = ("down".into(), Value::Null);
            return view;
        };
        let mut view = view(engine, SHOWN_ENTRIES);
        view["applies"] = user.last_commands(SHOWN_ENTRIES).into();
        view
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        let mut overview = overview(L::NAME);
        overview["replies"] = self.clients.to_json();
        overview
    }

    fn fact(&self, sim: &SimOf<Self>, node: NodeId, name: &str) -> Option<String> {
        match name {
            "log" => Some(epochs(sim.engine(node)?).join(",")),
            "applies" => Some(sim.app(node)?.last_commands(usize::MAX).join(",")),
            _ => None,
        }
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if (name, words) == ("timeout", &[]) {
            return time_out_followers(sim);
        }
        let (node, action) = LogAction::parse(name, words)?;
        if !matches!(action, LogAction::Join) {
            running(sim, &node.to_string())?;
        }
        match action {
            LogAction::Join => self.join(sim, node),
            LogAction::Ask(requests) => Ok(self.ask(sim, node, requests)),
            LogAction::Cancel(token) => {
                sim.with_app(node, |_, context| context.submit(Input::Cancel(token)));
                Ok(format!("A client of {node} cancelled request {token}."))
            }
            LogAction::Snapshot => match sim.with_app(node, User::finish_snapshot) {
                Some(true) => Ok(format!("{node} finished its snapshot.")),
                _ => bail!("{node} has not asked for a snapshot"),
            },
            LogAction::Given { epoch, log } => {
                let ids = sim.nodes().to_vec();
                let config = L::founded(node, &ids, &self.options, self.rules)?;
                sim.install(node, config, L::lived(&ids, epoch, batches(&log)));
                Ok(format!("{node} was given a prepared disk."))
            }
        }
    }

    fn observe(&mut self, entry: &Entry<L>) {
        match entry {
            Entry::Emitted { node, event } => self.clients.observe(*node, event),
            Entry::Crashed { node, .. } => self.clients.crashed(*node),
            _ => {}
        }
    }

    fn check(&self, _: &SimOf<Self>) -> Vec<Violation> {
        self.clients.violations.clone()
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        if sim.engines().any(|(_, log)| log.status().role == Role::Leader) {
            return Vec::new();
        }

        // The committed members count, because a stuck node may not know of the last change.
        let is_up = |node| sim.engine(node).is_some();
        let has_majority = match &self.clients.members {
            Some((_, members)) => members.quorum().is_quorum(is_up),
            None => {
                2 * (1..=self.founders).filter(|id| is_up(NodeId(*id))).count() as u64
                    > self.founders
            }
        };
        Vec::from_iter(has_majority.then(|| A_LEADER_IS_ELECTED.unmet("no node leads")))
    }

    fn narrate(scene: &Scene<'_, L>, narrative: &mut Narrative) {
        L::tell(scene, narrative);
    }
}

/// Fires the election timers of all nodes that do not lead.
fn time_out_followers<L: Scripted>(
    sim: &mut Sim<L, User, L::Invariants, ()>,
) -> Result<String, ErrorMessage> {
    let followers = sim.engines().filter(|(_, log)| log.status().role != Role::Leader);
    let timers = followers.filter_map(|(node, _)| {
        let mut timers = sim.timers(node).into_iter().map(|set| set.timer);
        Some((node, timers.find(|timer| timer_name(timer) == "election")?))
    });
    let timers: Vec<_> = timers.collect();
    if timers.is_empty() {
        bail!("no follower has an election timer");
    }
    timers.iter().for_each(|(node, timer)| sim.fire(*node, *timer));
    Ok(format!(
        "The election timers of {} ran out at once.",
        all(timers.iter().map(|(node, _)| *node))
    ))
}

/// The overview of the log called `name`, before any request. Null for other systems.
pub fn overview(name: &str) -> Value {
    let epoch_name = match name {
        "raft" => "term",
        "paxos" => "ballot",
        "zab" => "epoch",
        _ => return Value::Null,
    };
    json!({ "epoch_name": epoch_name, "replies": [] })
}

/// The epoch of each entry that a log retains.
pub fn epochs<L: Scripted>(log: &L) -> Vec<String> {
    let of_batch = |batch: Batch| std::iter::repeat_n(batch.epoch().to_string(), batch.len());
    log.entries().into_iter().flat_map(of_batch).collect()
}

/// Builds entries with these epochs from index 1 on. Each command is the text `index@epoch`.
fn batches(log: &[Epoch]) -> Vec<Batch> {
    let mut first = Index(1);
    let mut batches = Vec::new();
    for run in log.chunk_by(|a, b| a == b) {
        let command = |index| Payload::Command(Bytes::from(format!("{index}@{}", run[0])));
        let payloads: Vec<_> = (first.0..).take(run.len()).map(command).collect();
        let batch = Batch::new(first, run[0], payloads);
        first = batch.last().next();
        batches.push(batch);
    }
    batches
}
