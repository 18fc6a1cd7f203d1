//! The steps of a run, for the picture, and a hash for comparing two runs.

use serde::Serialize;
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::arguments::LogArgs;
use crate::message::{Address, Message, describe};
use crate::problem::clip;
use crate::transcript::Transcript;

/// Limits on what is kept of a long run. Later steps and log lines are only counted.
const MAX_STEPS: usize = 400_000;
const MAX_LOG_LINES: usize = 200_000;
const MAX_LOG_LINES_PER_STEP: usize = 100;
const MAX_SENDS_PER_STEP: usize = 200;
const MESSAGE_CHARS: usize = 300;
const MAX_STATE_BYTES: usize = 4_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StepKind {
    Start,
    Crash,
    Receive,
    Lost,
    Timer,
    /// A client sends a request, or stops waiting for an answer.
    Action,
    /// A node in real time prints a message.
    Output,
    Fault,
}

#[derive(Debug, Serialize)]
pub(crate) struct Step {
    /// Counted from 1.
    pub(crate) step: usize,
    time_us: u64,
    /// The name of the node, client or service that takes the step.
    at: Option<String>,
    kind: StepKind,
    text: String,
    /// The message that is received or lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<Summary>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sent: Vec<Summary>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    log: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stored: Vec<String>,
    /// The node's whole reported state, if the step changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<Map<String, Value>>,
    /// The faults in effect after a step that begins or ends one. Crashes are not listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    faults: Option<Vec<String>>,
}

impl Step {
    /// The lines that the flags ask for, each with the time and the address of this step.
    pub(crate) fn log_lines(&self, flags: LogArgs) -> impl Iterator<Item = String> {
        let received =
            self.message.iter().filter(move |_| flags.received && self.kind == StepKind::Receive);
        let received =
            received.map(|message| format!("receives from {}: {}", message.from, message.text));
        let log = self.log.iter().filter(move |_| flags.stderr).map(|line| format!("logs: {line}"));
        let sent = self.sent.iter().filter(move |_| flags.sent);
        let sent = sent.map(|message| {
            (message.from.as_str(), format!("sends to {}: {}", message.to, message.text))
        });

        let seconds = self.time_us as f64 / 1e6;
        let at = self.at.as_deref().unwrap_or_default();
        received
            .chain(log)
            .map(move |text| (at, text))
            .chain(sent)
            .map(move |(at, text)| format!("{seconds:8.3} {at} {text}"))
    }
}

#[derive(Debug, Serialize)]
struct Summary {
    id: usize,
    from: String,
    to: String,
    kind: String,
    text: String,
}

impl Summary {
    fn of(message: &Message) -> Self {
        Self {
            id: message.id,
            from: message.from.to_string(),
            to: message.to.to_string(),
            kind: clip(message.kind(), 40),
            text: describe(&message.body, MESSAGE_CHARS),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Trace {
    /// The steps that are kept. A search keeps none, which makes it faster.
    pub(crate) steps: Vec<Step>,
    max_steps: usize,
    /// The number of the current step.
    pub(crate) count: usize,
    pub(crate) hash: u64,
    /// The lines that went into the hash.
    pub(crate) transcript: Transcript,
    /// The address that takes the current step.
    pub(crate) current: Option<Address>,
    /// The number of each node's latest step.
    latest: Vec<usize>,
    log_lines: usize,
}

impl Trace {
    pub(crate) fn new(nodes: usize, keeps_steps: bool) -> Self {
        Self {
            steps: Vec::new(),
            max_steps: if keeps_steps { MAX_STEPS } else { 0 },
            count: 0,
            hash: 0,
            transcript: Transcript::default(),
            current: None,
            latest: vec![0; nodes],
            log_lines: 0,
        }
    }

    /// Begins a step. `text` is called only if the step is kept.
    pub(crate) fn begin(
        &mut self,
        time_us: u64,
        at: Option<Address>,
        kind: StepKind,
        text: impl FnOnce() -> String,
    ) {
        self.count += 1;
        self.current = at;
        if let Some(Address::Node(node)) = at.filter(|_| kind != StepKind::Lost) {
            self.latest[node] = self.count;
        }
        if self.count <= self.max_steps {
            self.steps.push(Step {
                step: self.count,
                time_us,
                at: at.map(|address| address.to_string()),
                kind,
                text: text(),
                message: None,
                sent: Vec::new(),
                log: Vec::new(),
                stored: Vec::new(),
                state: None,
                faults: None,
            });
        }
    }

    pub(crate) fn receive(&mut self, time_us: u64, message: &Message) {
        let Message { from, to, .. } = message;
        let text = || format!("{to} receives from {from}");
        self.begin(time_us, Some(*to), StepKind::Receive, text);
        self.attach(message);
    }

    pub(crate) fn lose(&mut self, time_us: u64, message: &Message, why: &str) {
        let Message { from, to, .. } = message;
        let text = || format!("A message from {from} to {to} is lost ({why})");
        self.begin(time_us, Some(*to), StepKind::Lost, text);
        self.attach(message);
        // The receiver did not act, so its next output begins a new step.
        self.current = None;
    }

    fn attach(&mut self, message: &Message) {
        if let Some(step) = self.step(self.count) {
            step.message = Some(Summary::of(message));
        }
    }

    pub(crate) fn send(&mut self, message: &Message) {
        if let Some(step) =
            self.step(self.count).filter(|step| step.sent.len() < MAX_SENDS_PER_STEP)
        {
            step.sent.push(Summary::of(message));
        }
    }

    /// Adds a line of a node's output to the hash. The log is not part of it.
    pub(crate) fn hash_line(&mut self, time_us: u64, node: usize, line: &[u8]) {
        self.transcript.push(self.count, node, line);
        self.hash = xxh3_64_with_seed(line, self.hash ^ time_us);
    }

    pub(crate) fn log(&mut self, node: usize, mut lines: Vec<String>) {
        let room = MAX_LOG_LINES - self.log_lines;
        let Some(step) = self.step(self.latest[node]) else { return };
        lines.truncate(room.min(MAX_LOG_LINES_PER_STEP - step.log.len()));
        let added = lines.len();
        step.log.append(&mut lines);
        self.log_lines += added;
    }

    pub(crate) fn store(&mut self, key: &str, value: &Value) {
        if let Some(step) = self.step(self.count) {
            step.stored.push(clip(&format!("{key}={value}"), MESSAGE_CHARS));
        }
    }

    pub(crate) fn state(&mut self, node: usize, state: &Map<String, Value>) {
        let Some(step) = self.step(self.latest[node]) else { return };
        let shorten = |(name, value): (&String, &Value)| match value.to_string() {
            text if text.len() > MAX_STATE_BYTES => {
                (name.clone(), clip(&text, MESSAGE_CHARS).into())
            }
            _ => (name.clone(), value.clone()),
        };
        step.state = Some(state.iter().map(shorten).collect());
    }

    pub(crate) fn faults(&mut self, faults: impl Iterator<Item = String>) {
        if let Some(step) = self.step(self.count) {
            step.faults = Some(faults.collect());
        }
    }

    fn step(&mut self, number: usize) -> Option<&mut Step> {
        self.steps.get_mut(number.checked_sub(1)?)
    }
}
