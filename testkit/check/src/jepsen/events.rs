//! Parses the events of a Jepsen-style history. These notations are accepted:
//!
//! ```text
//! {:process 0, :type :invoke, :f :cas, :value [1 2], :index 4}
//! {"process": 0, "type": "invoke", "f": "cas", "value": [1, 2], "index": 4}
//! 0    :invoke    :cas    [1 2]
//! 2026-02-26 11:42:48,813{GMT}    INFO    [jepsen worker 0] jepsen.util: 0    :invoke    :cas    [1 2]
//! ```

use std::collections::{HashMap, HashSet};

use synod_error::{ErrorMessage, bail};

use crate::file::ReadError;
use crate::form::{self, Form, Forms, Notation};
use crate::source::Source;

/// The invocation or the completion of an operation.
#[derive(Debug)]
pub(super) struct Event<'a> {
    /// Byte offset in the text.
    pub(super) place: usize,
    pub(super) client: u64,
    pub(super) kind: Kind,
    pub(super) function: String,
    pub(super) key: Option<Form<'a>>,
    pub(super) value: Form<'a>,
    index: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub(super) fn named(name: &str) -> Option<Self> {
        match name.trim_start_matches(':') {
            "invoke" => Some(Self::Invoke),
            "ok" => Some(Self::Ok),
            "fail" => Some(Self::Fail),
            "info" => Some(Self::Info),
            _ => None,
        }
    }
}

/// Name of the fault-injecting process. Its events are ignored.
const NEMESIS: &str = "nemesis";

/// Reads all events, in the order in which they happened.
pub(super) fn read(source: &Source, notation: Notation) -> Result<Vec<Event<'_>>, ReadError> {
    let mut processes = Processes::default();
    let mut events = match notation {
        Notation::Lines => of_lines(source, &mut processes)?,
        Notation::Json | Notation::Edn => {
            let mut events = Vec::new();
            let mut forms = Forms::new(source, notation)?;
            while let Some(place) = forms.next_place()? {
                let event = of_map(place, &forms.form()?, &mut processes);
                events.extend(event.map_err(|why| ReadError::at(source.line(place), why))?);
            }
            events
        }
    };
    // Restore the order by `:index`, but only if it is unique: some tools count per process.
    let numbers: HashSet<_> = events.iter().filter_map(|event| event.index).collect();
    if numbers.len() == events.len() {
        events.sort_by_key(|event| event.index);
    }
    Ok(events)
}

/// Assigns ids to processes whose names are not numbers.
#[derive(Default)]
struct Processes(HashMap<String, u64>);

impl Processes {
    fn number(&mut self, name: &str) -> u64 {
        const NAMED: u64 = 1 << 32;
        if let Ok(number) = name.parse::<u32>() {
            return number.into();
        }
        let next = NAMED + self.0.len() as u64;
        *self.0.entry(name.into()).or_insert(next)
    }
}

/// Parses an event from a map. Returns `None` for nemesis events.
fn of_map<'a>(
    place: usize,
    map: &Form<'a>,
    processes: &mut Processes,
) -> Result<Option<Event<'a>>, ErrorMessage> {
    if !matches!(map, Form::Map(_)) {
        bail!("{map} is not a map with :process, :type, :f and :value");
    }
    let missing = |name: &str| {
        format!(
            "an operation has no {name}; it needs process, type (invoke, ok, fail or info), f and value"
        )
    };
    // Events without a process all belong to one process.
    let process = map.field("process").unwrap_or(&Form::Nil);
    if process.word() == Some(NEMESIS) {
        return Ok(None);
    }
    let kind = map.field("type").ok_or_else(|| missing("type"))?;
    let kind = kind.word().and_then(Kind::named).ok_or_else(|| no_type(&kind.to_string()))?;
    let value = map.field("value").cloned().unwrap_or(Form::Nil);
    let function = match map.field("f").and_then(Form::word) {
        Some(function) => function.to_owned(),
        // Elle's own examples leave it out.
        None if is_transaction(&value) => "txn".into(),
        None => return Err(missing("f").into()),
    };
    let index = map.field("index").and_then(|index| index.to_string().parse().ok());
    let client = processes.number(&process.to_string());
    Ok(Some(Event { place, client, kind, function, key: map.field("key").cloned(), value, index }))
}

fn no_type(found: &str) -> String {
    format!("{found} is not an event type; the types are :invoke, :ok, :fail and :info")
}

/// Whether `value` is a list of steps such as `[:append 1 2]` and `[:r 1 nil]`.
pub(super) fn is_transaction(value: &Form<'_>) -> bool {
    let is_step = |step: &Form<'_>| match step {
        Form::List(parts) => {
            (2..=3).contains(&parts.len()) && matches!(parts[0].word(), Some("r" | "w" | "append"))
        }
        _ => false,
    };
    matches!(value, Form::List(steps) if !steps.is_empty() && steps.iter().all(is_step))
}

/// Parses one event per line. In a log file, unrelated lines are skipped.
fn of_lines<'a>(
    source: &'a Source,
    processes: &mut Processes,
) -> Result<Vec<Event<'a>>, ReadError> {
    let mut events = Vec::new();
    let mut is_log = false;
    let mut other = None;
    let mut place = 0;
    for line in source.text().split_inclusive('\n') {
        let begin = place;
        place += line.len();
        let text = line.trim();
        if text.is_empty() || text.starts_with(';') {
            continue;
        }
        let Some((process, rest, has_prefix)) = words(text) else {
            other = other.or(Some(begin));
            continue;
        };
        is_log |= has_prefix;
        let event = of_words(begin, process, rest, processes);
        events.extend(event.map_err(|why| ReadError::at(source.line(begin), why))?);
    }
    match other {
        Some(place) if !is_log => {
            let line = source.text()[place..].lines().next().unwrap_or_default();
            let why = format!(
                "{} is neither a map nor a line of process, type, operation and value, as in `0 :invoke :write 1`",
                form::shown(line)
            );
            Err(ReadError::at(source.line(place), why))
        }
        _ => Ok(events),
    }
}

/// Splits a line into the process, the rest, and whether a log prefix preceded them.
pub(super) fn words(line: &str) -> Option<(&str, &str, bool)> {
    let next = |text: &str| text.find(char::is_whitespace).unwrap_or(text.len());
    let mut text = line;
    let mut has_prefix = false;
    loop {
        let (process, rest) = text.split_at(next(text));
        let rest = rest.trim_start();
        let kind = &rest[..next(rest)];
        let is_process = process.parse::<u64>().is_ok() || process.ends_with(NEMESIS);
        // Without a prefix, a line that starts like an event must be a valid event.
        if is_process && Kind::named(kind).is_some() && kind.starts_with(':')
            || !has_prefix && kind.starts_with(':')
        {
            return Some((process, rest, has_prefix));
        }
        if rest.is_empty() {
            return None;
        }
        (text, has_prefix) = (rest, true);
    }
}

fn of_words<'a>(
    place: usize,
    process: &str,
    rest: &'a str,
    processes: &mut Processes,
) -> Result<Option<Event<'a>>, ErrorMessage> {
    if process.trim_start_matches(':') == NEMESIS {
        return Ok(None);
    }
    if process.parse::<u64>().is_err() {
        bail!("{process} is not a process; processes are numbers");
    }
    let mut words = rest.splitn(2, char::is_whitespace);
    let kind = words.next().unwrap_or_default();
    let kind = Kind::named(kind).ok_or_else(|| no_type(kind))?;
    let rest = words.next().unwrap_or_default().trim_start();
    let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
    let (function, rest) = rest.split_at(end);
    if function.is_empty() {
        bail!("the line ends before the operation: is the file cut off?");
    }
    let value = match kind {
        Kind::Invoke | Kind::Ok if !rest.trim().is_empty() => {
            let (value, rest) = form::first(rest)?;
            if rest.split_whitespace().any(|word| Kind::named(word).is_some()) {
                bail!("several events are on one line; put each on its own line");
            }
            value
        }
        // The value's position may hold an error description instead.
        Kind::Invoke | Kind::Ok | Kind::Fail | Kind::Info => Form::Nil,
    };
    let function = function.trim_start_matches(':').to_owned();
    let client = processes.number(process);
    Ok(Some(Event { place, client, kind, function, key: None, value, index: None }))
}
