//! Histories of any model, as read from a file, and the consistency levels to check them for.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::io::BufRead;
use std::str::FromStr;

use synod_error::{ErrorMessage, message};

use crate::causal::{self, Level};
use crate::file::{self, ReadError};
use crate::lists::Lists;
use crate::maps::{self, Maps};
use crate::multicast::{self, Rule};
use crate::queues::{self, Queues};
use crate::recording::Place;
use crate::registers::{self, Registers};
use crate::sessions::{self, Guarantee};
use crate::source::Source;
use crate::transactions::{self, Transaction, Transactions};
use crate::unknown::Order;
use crate::{
    Counterexample, Evidence, Model, Operation, Progress, Verdict, check_with, draw, draw_as,
    lists, sequential, smallest,
};

pub use crate::recording::{Judgement, Recording, Written};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// [Lines of JSON](crate::file).
    Synod,
    /// [Jepsen's](crate::jepsen) `history.edn` or `history.txt`.
    Jepsen,
}

/// The model of a recorded history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Reads and writes of registers.
    Register,
    /// Reads, writes and compare-and-swap of registers.
    Cas,
    /// Appends to lists, and reads of whole lists.
    Append,
    /// A key-value store: put, append, get, delete, compare-and-swap, and ranges.
    Kv,
    Queue,
    /// Messages sent to a group.
    Multicast,
}

/// The guarantee to check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// A single order exists in which each operation takes effect between invocation and return.
    Linearizable,
    /// A single order exists that preserves the order of each client.
    Sequential,
    /// Every response reflects its causes.
    Causal(Level),
    /// Session guarantees for each client.
    Session(&'static [Guarantee]),
    /// Delivery and ordering guarantees of a multicast.
    Delivery(&'static [Rule]),
}

/// A history of any model.
pub enum History {
    Registers(Vec<Operation<registers::Input, registers::Output>>),
    /// Operations on registers, with range reads.
    Maps(Vec<Operation<maps::Input, maps::Output>>),
    Lists(Vec<Operation<lists::Input, lists::Output>>),
    Queues(Vec<Operation<queues::Input, queues::Output>>),
    /// The sends and deliveries of a group of processes.
    Multicast(Vec<multicast::Event>),
}

pub struct Report {
    pub verdict: Verdict,
    /// An explanation of the violation, if any.
    pub story: Option<String>,
    /// An SVG drawing of the violation, if any.
    pub svg: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size {
    pub operations: usize,
    /// Number of distinct clients.
    pub clients: usize,
    /// Number of distinct keys.
    pub keys: usize,
}

impl History {
    /// Reads a history. Without `kind`, the header selects the model. [`Recording`] also keeps the
    /// text, so that reports can quote the file.
    ///
    /// # Errors
    /// [`ReadError`], with the line number.
    pub fn read(from: impl BufRead, format: Format, kind: Option<Kind>) -> Result<Self, ReadError> {
        let why = "these are transactions or sets, which `Recording` reads";
        Recording::read(from, Some(format), kind)?
            .into_history()
            .ok_or_else(|| ReadError::at(1, why))
    }

    /// Parses synod's JSON lines. Also returns their positions in the text.
    pub(crate) fn of_lines(
        source: &Source,
        kind: Option<Kind>,
    ) -> Result<(Self, Vec<Place>), ReadError> {
        let named = file::model(source)?.as_deref().map(str::parse).transpose();
        let named = named.map_err(|why: String| ReadError::at(1, why))?;
        let kind = kind.or(named).unwrap_or(Kind::Kv);
        let read = match kind {
            Kind::Register => file::operations(source, is_register).map(with(Self::Registers)),
            Kind::Cas => file::operations(source, is_cas).map(with(Self::Registers)),
            Kind::Kv => file::operations(source, |_| Ok(())).map(with(Self::of_maps)),
            Kind::Append => file::operations(source, |_| Ok(())).map(with(Self::Lists)),
            Kind::Queue => file::operations(source, |_| Ok(())).map(with(Self::Queues)),
            Kind::Multicast => file::lines(source, |_| Ok(())).map(with(Self::Multicast)),
        };
        read.map_err(|ReadError { line, why }| {
            let why = format!("{why}; it was read as one of model {kind}, --model names another");
            ReadError { line, why }
        })
    }

    /// Uses the simpler register model if the history has no range reads.
    fn of_maps(history: Vec<Operation<maps::Input, maps::Output>>) -> Self {
        let register = |operation: &Operation<maps::Input, maps::Output>| {
            let maps::Input::One(input) = &operation.input else { return None };
            let returned = match &operation.returned {
                None => None,
                Some(returned) => {
                    let maps::Output::One(output) = &returned.output else { return None };
                    Some(crate::Return { at: returned.at, output: output.clone() })
                }
            };
            let Operation { client, invoked, .. } = *operation;
            Some(Operation { client, invoked, input: input.clone(), returned })
        };
        let registers: Option<Vec<_>> = history.iter().map(register).collect();
        registers.map_or(Self::Maps(history), Self::Registers)
    }

    /// Counts the operations, clients and keys.
    pub fn size(&self) -> Size {
        match self {
            Self::Registers(history) => size(&Registers, history),
            Self::Maps(history) => size(&Maps::default(), history),
            Self::Lists(history) => size(&Lists::default(), history),
            Self::Queues(history) => size(&Queues, history),
            Self::Multicast(events) => {
                let clients: BTreeSet<_> = events.iter().map(|event| event.process).collect();
                Size { operations: events.len(), clients: clients.len(), keys: 1 }
            }
        }
    }

    /// The default consistency level for this kind of history.
    pub fn usual(&self) -> Consistency {
        match self {
            Self::Registers(_) | Self::Maps(_) | Self::Lists(_) | Self::Queues(_) => {
                Consistency::Linearizable
            }
            Self::Multicast(_) => Consistency::Delivery(RELIABLE),
        }
    }

    pub fn judge(&self, consistency: Consistency, max_steps: u64) -> Report {
        self.find(consistency, max_steps, &mut |_| (), &|_| None).0
    }

    /// Checks the history. For a violation, also returns the indexes of a few operations that show it.
    pub fn prove(&self, consistency: Consistency, max_steps: u64) -> (Verdict, Vec<usize>) {
        let (report, involved) = self.find(consistency, max_steps, &mut |_| (), &|_| None);
        (report.verdict, involved)
    }

    /// Checks the history and returns a small set of operations that shows a violation. The drawing
    /// uses their original text if `written` supplies it.
    pub(crate) fn find(
        &self,
        consistency: Consistency,
        max_steps: u64,
        progress: &mut dyn FnMut(Progress),
        written: &dyn Fn(usize) -> Option<Written>,
    ) -> (Report, Vec<usize>) {
        let parameters = Parameters { consistency, max_steps, written };
        match self {
            Self::Registers(history) => parameters.of(&Registers, history, progress),
            Self::Maps(history) => parameters.of(&Maps::of(history), history, progress),
            Self::Lists(history) => parameters.of(&Lists::of(history), history, progress),
            Self::Queues(history) => parameters.of(&Queues, history, progress),
            Self::Multicast(events) => (delivered(events, consistency), Vec::new()),
        }
    }
}

/// Wraps the parsed lines in a `History` variant and keeps their positions.
fn with<T>(
    history: impl Fn(Vec<T>) -> History,
) -> impl Fn((Vec<T>, Vec<Place>)) -> (History, Vec<Place>) {
    move |(lines, indexes)| (history(lines), indexes)
}

/// The parameters of a check.
pub(crate) struct Parameters<'a> {
    pub(crate) consistency: Consistency,
    pub(crate) max_steps: u64,
    /// Looks up the original text of an operation.
    pub(crate) written: &'a dyn Fn(usize) -> Option<Written>,
}

impl Parameters<'_> {
    /// Checks a history of operations and returns a small set of them that shows a violation.
    pub(crate) fn of<M: Model>(
        &self,
        model: &M,
        history: &[Operation<M::Input, M::Output>],
        progress: &mut dyn FnMut(Progress),
    ) -> (Report, Vec<usize>)
    where
        M::Input: Display,
        M::Output: Display,
    {
        let max_steps = self.max_steps;
        let verdict = match self.consistency {
            Consistency::Linearizable => check_with(model, history, max_steps, progress),
            Consistency::Sequential => sequential::check(model, history, max_steps),
            Consistency::Causal(level) => causal::check(model, history, level),
            Consistency::Session(guarantees) => sessions::check(model, history, guarantees),
            Consistency::Delivery(_) => not_judged("has operations, and no messages"),
        };
        self.explain(model, history, verdict)
    }

    /// Like `of`, for transactions.
    pub(crate) fn of_transactions(
        &self,
        history: &[Transaction],
        progress: &mut dyn FnMut(Progress),
    ) -> (Report, Vec<usize>) {
        let kept = match self.consistency {
            Consistency::Linearizable => Order::Time,
            Consistency::Sequential => Order::Clients,
            Consistency::Causal(_) | Consistency::Session(_) | Consistency::Delivery(_) => {
                let why = "has transactions; they can be checked as linearizable or sequential";
                return (Report { verdict: not_judged(why), story: None, svg: None }, Vec::new());
            }
        };
        let verdict = transactions::check(history, kept, self.max_steps, progress);
        self.explain(&Transactions, history, verdict)
    }

    /// Builds the report. Shrinks the counterexample first if linearizability was checked.
    fn explain<M: Model>(
        &self,
        model: &M,
        history: &[Operation<M::Input, M::Output>],
        mut verdict: Verdict,
    ) -> (Report, Vec<usize>)
    where
        M::Input: Display,
        M::Output: Display,
    {
        let Verdict::Illegal(found) = &mut verdict else {
            return (Report { verdict, story: None, svg: None }, Vec::new());
        };
        let involved = match self.consistency {
            Consistency::Linearizable => smallest::shrink(model, history, found),
            _ => found.evidence.operations(),
        };
        let svg = match involved.iter().any(|index| (self.written)(*index).is_some()) {
            false => draw(found, history),
            true => draw_as(found, history, &|index| {
                let written = (self.written)(index);
                written.map(|it| (it.operation.clone(), it.to_string())).unwrap_or_default()
            }),
        };
        let story = found.explain(history).to_string();
        (Report { verdict, story: Some(story), svg: Some(svg) }, involved)
    }
}

fn delivered(events: &[multicast::Event], consistency: Consistency) -> Report {
    let rules = match consistency {
        Consistency::Delivery(rules) => rules,
        // The name "causal" applies to both operations and messages.
        Consistency::Causal(Level::Weak) => &[Rule::Causal],
        Consistency::Linearizable
        | Consistency::Sequential
        | Consistency::Causal(Level::Convergent | Level::Memory)
        | Consistency::Session(_) => {
            let verdict = not_judged("has messages, and no operations");
            return Report { verdict, story: None, svg: None };
        }
    };
    let Err(broken) = multicast::check(events, rules) else {
        return Report { verdict: Verdict::Ok, story: None, svg: None };
    };
    let about = format!("{:?}", broken.rule);
    let found = Counterexample { about, evidence: Evidence::Described(broken.detail) };
    let nothing: &[Operation<String, String>] = &[];
    let (story, svg) = (found.explain(nothing).to_string(), draw(&found, nothing));
    Report { verdict: Verdict::Illegal(found), story: Some(story), svg: Some(svg) }
}

fn not_judged(why: &str) -> Verdict {
    Verdict::Unknown { about: "the history".into(), why: why.into() }
}

pub(crate) fn size<M: Model>(model: &M, history: &[Operation<M::Input, M::Output>]) -> Size {
    let clients: BTreeSet<_> = history.iter().map(|operation| operation.client).collect();
    let keys: BTreeSet<_> = history.iter().map(|operation| model.key(&operation.input)).collect();
    Size { operations: history.len(), clients: clients.len(), keys: keys.len() }
}

type OfRegister = Operation<registers::Input, registers::Output>;

fn is_register(operation: &OfRegister) -> Result<(), ErrorMessage> {
    match operation.input {
        registers::Input::Get { .. } | registers::Input::Put { .. } => Ok(()),
        registers::Input::Append { .. }
        | registers::Input::Delete { .. }
        | registers::Input::Cas { .. } => {
            Err(message!("{} is not a read or a write", operation.input))
        }
    }
}

fn is_cas(operation: &OfRegister) -> Result<(), ErrorMessage> {
    match operation.input {
        registers::Input::Cas { .. } => Ok(()),
        registers::Input::Get { .. }
        | registers::Input::Put { .. }
        | registers::Input::Append { .. }
        | registers::Input::Delete { .. } => is_register(operation),
    }
}

/// A table of values, each with its name and description.
pub type Names<T, const N: usize> = [(T, &'static str, &'static str); N];

impl Kind {
    /// All models, with names and descriptions.
    pub const ALL: Names<Self, 6> = [
        (Self::Register, "register", "registers: read, write"),
        (Self::Cas, "cas", "registers: read, write, compare-and-swap"),
        (Self::Append, "append", "lists: append, read"),
        (Self::Kv, "kv", "a key-value store: put, append, get, cas, delete, range"),
        (Self::Queue, "queue", "queues: enqueue, dequeue"),
        (Self::Multicast, "multicast", "messages: send, deliver, crash"),
    ];

    /// The name used on the command line and in headers.
    pub(crate) fn name(self) -> &'static str {
        name(&self, &Self::ALL)
    }
}

impl Consistency {
    /// All consistency levels, with names and descriptions.
    pub const ALL: Names<Self, 14> = [
        (
            Self::Linearizable,
            "linearizable",
            "one order explains all responses and respects real time",
        ),
        (
            Self::Sequential,
            "sequential",
            "one order explains all responses and respects each client's order",
        ),
        (
            Self::Causal(Level::Weak),
            "causal",
            "no read misses a cause of a value that its client has read; no message is delivered before its causes",
        ),
        (
            Self::Causal(Level::Convergent),
            "causal-convergence",
            "causal, and all clients agree on the order of writes",
        ),
        (
            Self::Causal(Level::Memory),
            "causal-memory",
            "causal, and one order per client explains all its reads",
        ),
        (Self::Session(&Guarantee::ALL), "session", "the next four together"),
        (
            Self::Session(&[Guarantee::ReadYourWrites]),
            "read-your-writes",
            "a client reads its own writes, or newer ones",
        ),
        (
            Self::Session(&[Guarantee::MonotonicReads]),
            "monotonic-reads",
            "a client never reads an older value than before",
        ),
        (
            Self::Session(&[Guarantee::MonotonicWrites]),
            "monotonic-writes",
            "a client's writes take effect in their order",
        ),
        (
            Self::Session(&[Guarantee::WritesFollowReads]),
            "writes-follow-reads",
            "a client's write is newer than the values that it has read",
        ),
        (Self::Delivery(RELIABLE), "reliable", "all correct processes deliver the same messages"),
        (
            Self::Delivery(&[Rule::Uniform, Rule::Validity]),
            "uniform",
            "all correct processes deliver every message that any process delivers",
        ),
        (Self::Delivery(&[Rule::Fifo]), "fifo", "messages of one sender in the order it sent them"),
        (Self::Delivery(&[Rule::Total]), "total", "all deliveries follow one order"),
    ];
}

/// The default rules for multicast histories.
const RELIABLE: &[Rule] = &[Rule::Validity, Rule::Agreement];

impl Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(name(self, &Self::ALL))
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(named(name, &Self::ALL, "model")?)
    }
}

impl FromStr for Consistency {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(named(name, &Self::ALL, "consistency")?)
    }
}

fn name<T: PartialEq>(one: &T, all: &[(T, &'static str, &str)]) -> &'static str {
    all.iter().find(|(other, ..)| other == one).map_or("unnamed", |(_, name, _)| name)
}

fn named<T: Copy>(name: &str, all: &[(T, &str, &str)], what: &str) -> Result<T, ErrorMessage> {
    all.iter().find(|(_, its, _)| *its == name).map(|(one, ..)| *one).ok_or_else(|| {
        let names: Vec<_> = all.iter().map(|(_, name, _)| *name).collect();
        message!("{name} is not a {what}; choose from {}", names.join(", "))
    })
}
