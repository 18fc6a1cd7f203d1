//! The virtual machine in the lab: the relay, a primary, a backup and spares. The guest answers
//! each of the user's requests with a count and a random number.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, SmallMap, Token};
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System, Textbook, running};
use synod_sim::{Entry, Sim, Transport};
use synod_vm_core::{
    Checks, Config, Event, Inbound, Message, Order, Outbound, Request, Standing, Vm,
};

use crate::guest::{answer, digits, word};
use crate::machine::{Environment, Machine};

/// The system `vmware-ft`.
pub static LAB: Spec = Spec {
    title: "Fault-tolerant VM",
    group: "Services",
    about: "A backup replays the primary's log, and output waits until the backup has that log.",
    picture: "vm",
    settings: &[
        Setting::number("replicas", "Replicas", 2, 4, 3),
        Setting::choice("arbiter", "Arbiter", &["reachable", "unreachable"]).live(),
        Setting::number("max_lag", "Backup's maximum lag (ms)", 1_000, 60_000, CONFIG.max_lag_ms),
    ],
    rules: synod_vm_core::RULES,
    meanings: synod_vm_core::MEANINGS,
    invariants: &[
        ("one primary", "In each epoch, at most one replica sends output."),
        ("one output", "All replicas that send the same output send the same bytes."),
        ("exactly once", "Each answer to the client continues from the answer before it."),
        ("monotonic clocks", "The guest's clocks never run backwards."),
        ("one relay", "The guest never returns to a relay that a newer one has replaced."),
        ("replay", "The backup's guest makes the same calls as the primary's."),
    ],
    textbook: &Textbook::new(
        "Scales, Nelson and Venkitachalam, The Design of a Practical System for Fault-Tolerant Virtual Machines (2010), which describes VMware FT",
        "https://doi.org/10.1145/1899928.1899932",
        &[
            "The guest is one program, and the log holds the results of its calls. VMware FT replays a whole machine, with its interrupts.",
            "Clients connect to a relay, which passes their bytes to the primary. In VMware FT, the new primary announces its address on the network.",
            "The arbiter stands for the paper's test-and-set on shared storage. In the lab it is a setting, not a node.",
        ],
    ),
    actions: &[
        Action::global("request", "Send a request"),
        Action::global("move", "Let the backup take over"),
        Action::global("relay", "Start a new relay"),
        Action::on_node("slow", "Make its guest slow, or fast again"),
    ],
    scenarios: &[
        include_str!("../scenarios/normal.txt"),
        include_str!("../scenarios/failover.txt"),
        include_str!("../scenarios/split-brain.txt"),
        include_str!("../scenarios/slow-backup.txt"),
    ],
    latency_ms: 100,
    ..Spec::of::<Pair>("vmware-ft")
};

/// Heartbeats are a second apart, so that the messages of a request stand out.
const CONFIG: Config = Config {
    replicated: true,
    timeout_ms: 5_000,
    max_lag_ms: 60_000,
    buffer_bytes: 8 << 20,
    has_own_address: false,
};
/// Maximum virtual time until the guest runs with a backup.
const PREPARATION: Duration = Duration::from_secs(120);
/// The time that the guest of a slow replica needs for each log entry.
const SLOW_ENTRY: Duration = Duration::from_secs(1);
const SHOWN_ENTRIES: usize = 8;
const SHOWN_OUTPUTS: usize = 4;

struct Pair {
    environment: Rc<RefCell<Environment>>,
    channels: SmallMap<NodeId, Channel>,
    /// The answers that relays have passed on.
    answers: Vec<Outbound>,
    requests: u64,
}

/// The progress of a replica, as its messages show it.
#[derive(Clone, Copy, Default)]
struct Channel {
    /// Number of entries that the replica's backup has acknowledged.
    acknowledged: u64,
    /// The first output that the replica has sent as a primary, and the number after the last.
    released: Option<(u64, u64)>,
    /// Whether the replica has paused its guest for its backup.
    is_paused: bool,
}

/// An answer of the guest: its count, the random number that it drew, and the one before.
fn describe_output(output: &Outbound) -> Value {
    let Outbound::Data(_, bytes) = output else { return Value::Null };
    let [token, previous] = [answer::TOKEN, answer::PREVIOUS_TOKEN].map(|at| digits(bytes, at));
    json!({ "count": word(bytes, answer::COUNT), "random": token, "previous": previous })
}

fn is_answer(output: &Outbound) -> bool {
    matches!(output, Outbound::Data(..))
}

fn describe_entry(entry: &synod_vm_core::Entry) -> String {
    match entry.inputs.last() {
        Some(Inbound::Connected(..)) => "connect".into(),
        Some(Inbound::Attached(_)) => "new relay".into(),
        Some(Inbound::HangUp | Inbound::RelayLost) => "hang up".into(),
        Some(_) => "request".into(),
        None if entry.random.is_empty() => "clock".into(),
        None => format!("random {}", digits(&entry.random, 0)),
    }
}

impl Pair {
    fn is_waiting(&self) -> bool {
        self.requests > self.answers.len() as u64
    }

    /// Turns the last spare into a relay. The client connects to it, and gives up its last request.
    fn start_relay(&mut self, sim: &mut SimOf<Self>) -> Result<String, ErrorMessage> {
        let old = self.environment.borrow().relay();
        let spares = sim.engines().filter(|(_, engine)| engine.view().standing == Standing::Spare);
        let relay = spares.map(|(id, _)| id).filter(|id| *id > old).max();
        let relay = relay.ok_or("no spare is left that could become the newest relay")?;
        sim.with_app(relay, Machine::become_relay);
        self.requests = self.answers.len() as u64;
        Ok(format!("Spare {} became a relay, and the client connected to it.", relay.0))
    }

    fn toggle_speed(&self, sim: &SimOf<Self>, words: &[&str]) -> Result<String, ErrorMessage> {
        let [word] = words else { bail!("`slow` takes one replica") };
        let node = running(sim, word)?;
        if sim.engine(node).is_some_and(|engine| engine.view().standing == Standing::Relay) {
            bail!("a relay runs no guest; choose a replica");
        }

        let slow = &mut self.environment.borrow_mut().slow;
        if slow.remove(&node).is_some() {
            return Ok(format!("The guest of {node} runs at the usual speed again."));
        }
        slow.insert(node, SLOW_ENTRY);
        Ok(format!("The guest of {node} now needs {SLOW_ENTRY:?} for each log entry."))
    }

    /// The latest log entries and outputs of a replica's guest.
    fn guest(&self, node: NodeId, is_primary: bool) -> [Vec<Value>; 2] {
        let environment = self.environment.borrow();
        let Some(transcript) = environment.transcript(node) else { return Default::default() };
        let channel = self.channels.get(&node).copied().unwrap_or_default();
        let skipped = transcript.entries.len().saturating_sub(SHOWN_ENTRIES);
        let entries = transcript.entries.iter().enumerate().skip(skipped).map(|(number, entry)| {
            let is_acknowledged = (number as u64) < channel.acknowledged;
            json!({ "number": number, "text": describe_entry(entry), "acknowledged": is_acknowledged })
        });
        let skipped = transcript.outputs.len().saturating_sub(SHOWN_OUTPUTS);
        let outputs =
            transcript.outputs.iter().enumerate().skip(skipped).map(|(number, output)| {
                let (first, end) = channel.released.unwrap_or_default();
                let state = match number as u64 {
                    number if (first..end).contains(&number) => "sent",
                    _ if !is_primary || self.answers.contains(output) || !is_answer(output) => {
                        "unsent"
                    }
                    _ => "held",
                };
                json!({ "number": number, "state": state, "answer": describe_output(output) })
            });
        [entries.collect(), outputs.collect()]
    }
}

impl System for Pair {
    type Engine = Vm;
    type App = Machine;
    type Invariants = Checks;
    type Workload = ();

    const NEEDS_ORDER: bool = true;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let (rules, plan) = (setup.rules(), setup.plan(Transport::Sessions));
        let mut environment = Environment::scripted(rules);
        environment.is_arbiter_down = setup.choice("arbiter") == "unreachable";
        let environment = Rc::new(RefCell::new(environment));
        let config = Config { max_lag_ms: setup.number("max_lag"), ..CONFIG };
        let nodes = (0..=setup.number("replicas")).map(NodeId).map(|id| (id, (id, config, rules)));
        let sim = Sim::new(plan, nodes, environment.clone(), Checks::default(), ());
        Ok((Self { environment, channels: SmallMap::new(), answers: Vec::new(), requests: 0 }, sim))
    }

    /// Runs until the backup has replayed the guest's start.
    fn start(&mut self, sim: &mut SimOf<Self>) {
        sim.run_until(PREPARATION, |sim| {
            let mut statuses = sim.engines().map(|(_, engine)| engine.view());
            statuses
                .any(|status| status.standing == Standing::Backup && status.position.entries > 0)
                && sim.in_flight().is_empty()
        });
    }

    fn label(&self, node: NodeId) -> String {
        match node {
            Vm::RELAY => "relay".into(),
            _ if self.environment.borrow().later_relays.contains(&node) => {
                format!("relay {}", node.0)
            }
            _ => format!("replica {}", node.0),
        }
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let status = sim.engine(node).map(Engine::view);
        let (role, epoch, backup) = match status.map(|status| status.standing) {
            None => ("down", None, None),
            Some(Standing::Relay) => {
                return json!({ "role": "relay", "answers": self.answers.len() });
            }
            Some(Standing::Spare) => ("spare", None, None),
            Some(Standing::Joining) => ("joining", None, None),
            Some(Standing::Backup) => ("backup", None, None),
            Some(Standing::Primary { epoch, follower, .. }) => ("primary", Some(epoch), follower),
            Some(Standing::Halted) => ("halted", None, None),
        };
        let [log, outputs] = self.guest(node, epoch.is_some());
        json!({
            "role": role,
            "epoch": epoch,
            "backup": backup,
            "claiming": status.is_some_and(|status| status.is_claiming),
            "held": outputs.iter().filter(|output| output["state"] == "held").count(),
            "slow": self.environment.borrow().slow.contains_key(&node),
            "waiting": epoch.is_some() && self.channels.get(&node).is_some_and(|own| own.is_paused),
            "log": log,
            "outputs": outputs,
        })
    }

    fn summary(&self, sim: &SimOf<Self>, node: NodeId) -> String {
        let role = self.view(sim, node)["role"].as_str().unwrap_or_default().to_owned();
        match self.environment.borrow().entries(node) {
            0 => role,
            entries => format!("{role}, {entries} log entries"),
        }
    }

    fn overview(&self, _: &SimOf<Self>) -> Value {
        let environment = self.environment.borrow();
        let latest = &self.answers[self.answers.len().saturating_sub(SHOWN_OUTPUTS)..];
        let winners = environment.winners.iter();
        let winners = winners.map(|(epoch, winner)| json!({ "epoch": epoch, "node": winner }));
        json!({
            "requests": self.requests,
            "answered": self.answers.len(),
            "answers": latest.iter().map(describe_output).collect::<Vec<_>>(),
            "arbiter": { "up": !environment.is_arbiter_down, "winners": winners.collect::<Vec<_>>() },
        })
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        if name == "slow" {
            return self.toggle_speed(sim, words);
        }
        if !words.is_empty() {
            bail!("`{name}` takes no argument");
        }
        if name == "relay" {
            return self.start_relay(sim);
        }
        let relay = self.environment.borrow().relay();
        if sim.engine(relay).is_none_or(|engine| engine.view().standing != Standing::Relay) {
            bail!("the relay has ended, but the guest continues; start a new relay");
        }
        if name == "move" {
            sim.request(relay, Token(0), Request::Move);
            return Ok("The user asked the relay to move the guest.".into());
        }
        if self.is_waiting() {
            bail!("the client still waits for the answer to its last request");
        }
        self.requests += 1;
        sim.with_app(relay, |machine, context| machine.send_request(context, 0));
        Ok(format!("The client sent request {}.", self.requests))
    }

    fn set(&mut self, _: &mut SimOf<Self>, _: &str, value: &str) -> Result<(), String> {
        self.environment.borrow_mut().is_arbiter_down = value == "unreachable";
        Ok(())
    }

    fn observe(&mut self, entry: &Entry<Vm>) {
        match entry {
            Entry::Delivered { to, message: Message::Ack { received, .. }, .. } => {
                self.channels.entry(*to).or_default().acknowledged = *received;
            }
            Entry::Sent { from, message: Message::Outputs { first, outputs, .. }, .. }
                if !outputs.is_empty() =>
            {
                let released = &mut self.channels.entry(*from).or_default().released;
                released.get_or_insert((*first, *first)).1 = first + outputs.len() as u64;
            }
            Entry::Emitted { node, event: Event::Order(Order::Pause(is_paused)) } => {
                self.channels.entry(*node).or_default().is_paused = *is_paused;
            }
            Entry::Emitted { event: Event::Output(output), .. } if is_answer(output) => {
                self.answers.push(output.clone());
            }
            _ => {}
        }
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Inputs { inputs, .. } if !inputs.is_empty() => "input",
            Message::Outputs { outputs, .. } if !outputs.is_empty() => "output",
            Message::Log { entries, .. } if !entries.is_empty() => "log",
            Message::Ack { .. } => "ack",
            Message::Inputs { .. }
            | Message::Outputs { .. }
            | Message::Log { .. }
            | Message::Heartbeat => "heartbeat",
            Message::Status(_) | Message::Notice(_) => "status",
            Message::Appoint => "appoint",
            Message::Follow(_) => "follow",
            Message::TakeOver | Message::Unreachable => "takeover",
            Message::Join(_) => "join",
            Message::Backlog { .. } => "backlog",
            Message::Dismiss | Message::Replaced => "dismiss",
        };
        kind.into()
    }

    fn text(message: &Message) -> String {
        match message {
            Message::Log { entries, .. } if !entries.is_empty() => {
                format!(
                    "log: {}",
                    entries.iter().map(describe_entry).collect::<Vec<_>>().join(", ")
                )
            }
            Message::Ack { received, replayed, .. } => {
                format!("ack: {received} entries received, {replayed} replayed")
            }
            Message::Notice(notice) => format!("status: the sender {notice}"),
            _ => Self::kind(message),
        }
    }
}
