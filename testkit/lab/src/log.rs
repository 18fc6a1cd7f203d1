//! Any replicated log as a system, for the lab and for script files.

mod action;
mod user;
mod view;

use std::collections::VecDeque;
use std::marker::PhantomData;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_consensus::{Batch, Epoch, Event, Index, Options, Payload, Request, Role, Scripted};
use synod_engine::{Input, Narrative, NodeId, Scene, Token, Without, all};
use synod_sim::{Entry, Plan, Sim, Transport, timer_name};

pub use action::LogAction;
pub use user::User;
pub use view::{command_text, view};

use crate::spec::Setup;
use crate::system::{SimOf, System};
use crate::words::running;

/// Limit on the number of nodes.
pub const MAX_NODES: u64 = 99;
/// The number of requests whose outcome is shown.
const SHOWN_REQUESTS: usize = 10;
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
    last_token: u64,
    requests: VecDeque<Asked>,
    source: PhantomData<R>,
}

/// A request of a local user, and its outcome so far.
struct Asked {
    token: Token,
    node: NodeId,
    text: String,
    outcome: &'static str,
}

impl<L: Scripted, R: RuleSource<L::Rules>> LogSystem<L, R> {
    /// Builds a new group of `count` voters.
    ///
    /// # Errors
    /// A message that describes the invalid option.
    pub fn new(
        plan: Plan,
        count: u64,
        options: Options,
        rules: L::Rules,
    ) -> Result<(Self, SimOf<Self>), String> {
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let configs = ids.iter().map(|id| Ok((*id, L::founded(*id, &ids, &options, rules)?)));
        let configs = configs.collect::<Result<Vec<_>, String>>()?;
        let sim = Sim::new(plan, configs, (), L::Invariants::default(), ());
        let requests = VecDeque::new();
        Ok((Self { rules, options, last_token: 0, requests, source: PhantomData }, sim))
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
            self.last_token += 1;
            let token = Token(self.last_token);
            if self.requests.len() == SHOWN_REQUESTS {
                self.requests.pop_front();
            }
            self.requests.push_back(Asked { token, node, text, outcome: "pending" });
            (token, request)
        });
        sim.request_all(node, numbered);
        sentence
    }

    fn conclude(&mut self, token: Token, outcome: &'static str) {
        let asked = self.requests.iter_mut().find(|asked| asked.token == token);
        asked.into_iter().for_each(|asked| asked.outcome = outcome);
    }

    fn join(&self, sim: &mut SimOf<Self>, node: NodeId) -> Result<String, String> {
        if sim.nodes().contains(&node) {
            return Err(format!("there is {node} already"));
        }
        if sim.nodes().len() as u64 >= MAX_NODES {
            return Err(format!("a cluster has at most {MAX_NODES} nodes"));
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
        let replies = self.requests.iter().map(|Asked { token, node, text, outcome }| {
            json!({ "request": token, "node": node, "text": text, "outcome": outcome })
        });
        let mut overview = overview(L::NAME);
        overview["replies"] = replies.collect();
        overview
    }

    fn fact(&self, sim: &SimOf<Self>, node: NodeId, name: &str) -> Option<String> {
        match name {
            "log" => Some(epochs(sim.engine(node)?).join(",")),
            "applies" => Some(sim.app(node)?.last_commands(usize::MAX).join(",")),
            _ => None,
        }
    }

    fn act(&mut self, sim: &mut SimOf<Self>, name: &str, words: &[&str]) -> Result<String, String> {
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
                _ => Err(format!("{node} has not asked for a snapshot")),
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
            Entry::Emitted { event, .. } => match event {
                Event::Committed { own, .. } => {
                    own.iter().for_each(|(_, token)| self.conclude(*token, "committed"));
                }
                Event::ReadReady { tokens, .. } => {
                    tokens.iter().for_each(|token| self.conclude(*token, "answered"));
                }
                Event::Transferred { token } => self.conclude(*token, "answered"),
                Event::Refused { token, .. } => self.conclude(*token, "refused"),
                Event::Unknown { token } => self.conclude(*token, "unknown"),
                Event::Install(_) | Event::Members(_) | Event::Leadership { .. } => {}
            },
            Entry::Crashed { node, .. } => {
                let pending = self.requests.iter_mut().filter(|asked| asked.outcome == "pending");
                pending
                    .filter(|asked| asked.node == *node)
                    .for_each(|asked| asked.outcome = "unknown");
            }
            _ => {}
        }
    }

    fn narrate(scene: &Scene<'_, L>, narrative: &mut Narrative) {
        L::tell(scene, narrative);
    }
}

/// Fires the election timers of all nodes that do not lead.
fn time_out_followers<L: Scripted>(
    sim: &mut Sim<L, User, L::Invariants, ()>,
) -> Result<String, String> {
    let followers = sim.engines().filter(|(_, log)| log.status().role != Role::Leader);
    let timers = followers.filter_map(|(node, _)| {
        let mut timers = sim.timers(node).into_iter().map(|set| set.timer);
        Some((node, timers.find(|timer| timer_name(timer) == "election")?))
    });
    let timers: Vec<_> = timers.collect();
    if timers.is_empty() {
        return Err("no follower has an election timer".into());
    }
    timers.iter().for_each(|(node, timer)| sim.fire(*node, *timer));
    Ok(format!(
        "The election timers of {} ran out at once.",
        all(timers.iter().map(|(node, _)| *node))
    ))
}

/// The overview of the log called `name`, before any request. Null for other systems.
#[must_use]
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
