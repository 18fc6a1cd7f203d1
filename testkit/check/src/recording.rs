//! A history together with its source text, so that reports can quote the file.

use std::fmt::{self, Display};
use std::io::Read;

use serde_json::Value;

use crate::file::{self, ReadError};
use crate::foreign::{Foreign, Judged};
use crate::form::Notation;
use crate::recorded::{Consistency, Format, History, Kind, Parameters, Size};
use crate::source::Source;
use crate::transactions::{self, Transaction};
use crate::{Evidence, Progress, Verdict, jepsen, vacuous};

/// A history and the text that it was read from.
pub struct Recording {
    source: Source,
    notation: Notation,
    format: Format,
    content: Content,
    places: Vec<Place>,
    has_keys: bool,
    /// Describes a kind of operation that was often tried, and never succeeded.
    never_served: Option<String>,
}

/// The parsed operations of a recording.
pub(crate) enum Content {
    History(History),
    Transactions(Vec<Transaction>),
    Foreign(Box<dyn Judged>),
}

/// Byte offsets of an operation's invocation and, if separate, its completion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    begin: usize,
    end: usize,
}

impl Place {
    const NOWHERE: usize = usize::MAX;
    /// Marks a synthetic initial write, which is not in the file.
    pub(crate) const BEFORE: Self = Self { begin: Self::NOWHERE, end: Self::NOWHERE };

    pub(crate) fn at(begin: usize, end: Option<usize>) -> Self {
        Self { begin, end: end.unwrap_or(Self::NOWHERE) }
    }
}

pub struct Judgement {
    pub verdict: Verdict,
    /// The key with the violation, as spelled in the file. `None` if the history has no keys.
    pub key: Option<String>,
    /// A small set of operations that shows the violation, in invocation order.
    pub operations: Vec<Written>,
    /// An explanation of the violation, if any.
    pub story: Option<String>,
    /// An SVG drawing of the violation, if any.
    pub svg: Option<String>,
}

/// An operation as it was written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    /// The operation's line number, or the line numbers of its invocation and completion.
    pub lines: Vec<u64>,
    pub process: String,
    /// The request and its response.
    pub operation: String,
}

impl Recording {
    /// Reads a history in any supported notation. `format` and `kind` are detected if not given.
    pub fn read(
        from: impl Read,
        format: Option<Format>,
        kind: Option<Kind>,
    ) -> Result<Self, ReadError> {
        Self::read_among(from, format, kind.map(Kind::name), &[])
    }

    /// Like `read`, but selects the model by name: `model`, or else the name in the header. Either
    /// may name one of `others`.
    pub fn read_among(
        from: impl Read,
        format: Option<Format>,
        model: Option<&str>,
        others: &[Foreign],
    ) -> Result<Self, ReadError> {
        let source = Source::read(from)?;
        let notation = Notation::of(source.text()).ok_or_else(ReadError::empty)?;
        let format = format.unwrap_or_else(|| Format::of(&source, notation));
        let named = match (model, format) {
            (None, Format::Synod) => file::model(&source)?,
            (model, _) => model.map(str::to_owned),
        };
        let other = others.iter().find(|other| named.as_deref() == Some(other.name()));
        let kind = model.filter(|_| other.is_none()).map(str::parse).transpose();
        let kind = kind.map_err(|why: String| ReadError::at(1, why))?;
        let mut never_served = None;
        let (content, places, has_keys) = match (format, other) {
            (Format::Synod, Some(other)) => {
                let (history, places) = other.read(&source)?;
                (Content::Foreign(history), places, true)
            }
            (Format::Jepsen, Some(other)) => {
                let why = format!("{} are read as whole operations in JSON", other.name());
                return Err(ReadError::at(1, why));
            }
            (Format::Synod, None) => {
                let (history, places) = History::of_lines(&source, kind)?;
                (Content::History(history), places, true)
            }
            (Format::Jepsen, None) => {
                let parsed = jepsen::history(&source, notation, kind)?;
                never_served = parsed.never_served;
                (parsed.content, parsed.places, parsed.has_keys)
            }
        };
        if places.is_empty() {
            return Err(ReadError::empty());
        }
        Ok(Self { source, notation, format, content, places, has_keys, never_served })
    }

    /// Returns the history without the text. `None` for transactions, sets and external models.
    pub(crate) fn into_history(self) -> Option<History> {
        match self.content {
            Content::History(history) => Some(history),
            Content::Transactions(_) | Content::Foreign(_) => None,
        }
    }

    /// The default consistency level for this kind of history.
    pub fn usual(&self) -> Consistency {
        match &self.content {
            Content::History(history) => history.usual(),
            Content::Transactions(_) | Content::Foreign(_) => Consistency::Linearizable,
        }
    }

    /// Counts the operations, clients and keys.
    pub fn size(&self) -> Size {
        let before = self.initial_writes();
        let Size { operations, clients, keys } = match &self.content {
            Content::History(history) => history.size(),
            Content::Transactions(history) => transactions::size(history),
            Content::Foreign(history) => history.size(),
        };
        Size { operations: operations - before, clients: clients - usize::from(before > 0), keys }
    }

    /// The number of synthetic writes at the start of the history.
    fn initial_writes(&self) -> usize {
        self.places.iter().take_while(|place| **place == Place::BEFORE).count()
    }

    /// Explains why the absence of a violation proves nothing in this history, if so.
    fn why_vacuous(&self) -> Option<String> {
        let reason = vacuous::reason(&self.content, self.initial_writes());
        reason.map(str::to_owned).or_else(|| self.never_served.clone())
    }

    /// Checks the history, with at most `max_steps` steps per search, and reports progress. A legal
    /// history is undecided if it shows no write, or if a frequent kind of operation never succeeded.
    pub fn judge(
        &self,
        consistency: Consistency,
        max_steps: u64,
        progress: &mut dyn FnMut(Progress),
    ) -> Judgement {
        let written = &|place| self.written(place);
        let (mut report, involved) = match &self.content {
            Content::History(history) => history.find(consistency, max_steps, progress, written),
            Content::Transactions(history) => {
                Parameters { consistency, max_steps, written }.of_transactions(history, progress)
            }
            Content::Foreign(history) => {
                history.find(&Parameters { consistency, max_steps, written }, progress)
            }
        };
        if report.verdict.is_ok()
            && let Some(why) = self.why_vacuous()
        {
            report.verdict = Verdict::Unknown { about: "the history".into(), why };
        }

        let operations: Vec<_> = involved.iter().filter_map(|place| self.written(*place)).collect();
        let key = involved.first().and_then(|place| self.key(*place));
        let story = match &report.verdict {
            Verdict::Illegal(found) if !operations.is_empty() => {
                Some(self.explain(&found.evidence, &involved, key.as_deref()))
            }
            _ => report.story,
        };
        Judgement { verdict: report.verdict, key, operations, story, svg: report.svg }
    }

    /// Explains a violation by quoting the file.
    fn explain(&self, evidence: &Evidence, involved: &[usize], key: Option<&str>) -> String {
        const SHOWN: usize = 30;
        let on_key = key.map(|key| format!(" on key {key}")).unwrap_or_default();
        let mut story = format!("No order explains these operations{on_key}:\n");
        match evidence {
            Evidence::Stuck { candidates, .. } => {
                let (next, before): (Vec<_>, Vec<_>) =
                    involved.iter().partition(|place| candidates.contains(place));
                let hidden = before.len().saturating_sub(SHOWN);
                if hidden > 0 {
                    story += &format!("  {hidden} more, and then\n");
                }
                let list = |places: &[usize]| {
                    let written = places.iter().filter_map(|place| self.written(*place));
                    written.map(|written| format!("  {written}\n")).collect::<String>()
                };
                story += &list(&before[hidden..]);
                story += "One of these would have to be next, and none can:\n";
                story += &list(&next);
            }
            Evidence::Cycle(cycle) => {
                story =
                    "Each of these comes before the next, and the last before the first:\n".into();
                for before in cycle {
                    let written = self.written(before.operation);
                    story.extend(written.map(|it| format!("  {it}\n    {}\n", before.because)));
                }
            }
            Evidence::Described(what) => story.clone_from(what),
        }
        story
    }

    /// Returns the original text of an operation, or `None` if it is not in the file.
    fn written(&self, operation: usize) -> Option<Written> {
        let Place { begin, end } = *self.places.get(operation)?;
        if begin == Place::NOWHERE {
            return None;
        }
        let end = Some(end).filter(|end| *end != Place::NOWHERE);
        let lines = [begin].into_iter().chain(end).map(|place| self.source.line(place)).collect();
        let (process, operation) = match self.format {
            Format::Synod => {
                let written = self.json(begin)?;
                let found = match written.get("returned") {
                    Some(returned) => returned["output"].to_string(),
                    None => "unknown".into(),
                };
                (written["client"].to_string(), format!("{} -> {found}", written["input"]))
            }
            Format::Jepsen => jepsen::written(&self.source, self.notation, begin, end)?,
        };
        Some(Written { lines, process, operation })
    }

    /// The key of an operation as it is written, if there are keys.
    fn key(&self, operation: usize) -> Option<String> {
        let begin = self.places.get(operation)?.begin;
        match self.format {
            Format::Jepsen => {
                self.has_keys.then(|| jepsen::key(&self.source, self.notation, begin))?
            }
            Format::Synod => {
                let written = self.json(begin)?;
                let asked = written.get("input")?.as_object()?;
                let key = asked.get("key").or_else(|| asked.values().next()?.get("key"));
                Some(key?.to_string())
            }
        }
    }

    fn json(&self, place: usize) -> Option<Value> {
        let text = self.source.text().get(place..)?;
        serde_json::Deserializer::from_str(text).into_iter().next()?.ok()
    }
}

impl Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lines, process, operation } = self;
        match &lines[..] {
            [begin, end] if begin != end => write!(f, "lines {begin}, {end}")?,
            [line, ..] => write!(f, "line {line}")?,
            [] => {}
        }
        write!(f, "  process {process}  {operation}")
    }
}

impl Format {
    /// Detects the format of a history.
    fn of(source: &Source, notation: Notation) -> Self {
        // Jepsen events have a `type`, `process` or `f` field. synod's operations and header do
        // not.
        let is_event = || {
            let text = source.text().trim_start_matches(|it: char| it.is_whitespace() || it == '[');
            let first = serde_json::Deserializer::from_str(text).into_iter::<Value>().next();
            let Some(Ok(first)) = first else { return false };
            ["type", "process", "f"].iter().any(|name| first.get(name).is_some())
                && first.get("does").is_none()
        };
        if notation == Notation::Json && !is_event() { Self::Synod } else { Self::Jepsen }
    }
}
