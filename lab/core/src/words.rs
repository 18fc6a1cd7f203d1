//! Parses and formats the words of commands: nodes, numbers, times and links.

use std::fmt;
use std::time::Duration;

use synod_engine::{Engine, Invariants, NodeId};
use synod_error::{ErrorMessage, message};
use synod_sim::{App, Sim, Workload};

/// The longest duration in a command.
pub(crate) const MAX_TIME: Duration = Duration::from_secs(24 * 3_600);
/// The latest instant in a command. It is far below the overflow of the simulator's clock.
pub(crate) const MAX_CLOCK: Duration = Duration::from_secs(1_000 * 24 * 3_600);

/// Parses a node such as `n1`.
pub fn node(word: &str) -> Result<NodeId, String> {
    let id = word.strip_prefix('n').and_then(|id| id.parse().ok());
    id.map(NodeId).ok_or_else(|| format!("{word:?} is no node; nodes are n1, n2, …"))
}

/// Parses a node that must be up.
pub fn running<E, A, I, W>(sim: &Sim<E, A, I, W>, word: &str) -> Result<NodeId, String>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    let id = node(word)?;
    match (sim.nodes().contains(&id), sim.engine(id)) {
        (false, _) => Err(format!("there is no {id}")),
        (true, None) => Err(format!("{id} is down")),
        (true, Some(_)) => Ok(id),
    }
}

/// Parses a whole number.
pub fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("{word:?} is not a number"))
}

/// Checks a value that a user types. It may be in any script, and must fit into a picture.
pub fn value(word: &str) -> Result<&str, String> {
    const MAX_CHARS: usize = 20;
    if word.chars().count() > MAX_CHARS || word.contains(char::is_control) {
        return Err(format!("a value has at most {MAX_CHARS} characters, all printable"));
    }
    Ok(word)
}

pub(crate) fn nodes(words: &[&str]) -> Result<Vec<NodeId>, ErrorMessage> {
    words.iter().map(|word| Ok(node(word)?)).collect()
}

/// Parses a position such as `#1`.
pub(crate) fn position(word: &str) -> Result<u64, ErrorMessage> {
    let digits = word.strip_prefix('#').ok_or_else(|| format!("{word:?} is not #1, #2, …"))?;
    Ok(number(digits)?)
}

/// Parses a time such as `500ms` or `1.5s`, exactly to the nanosecond.
pub(crate) fn time(command: &str, word: &str) -> Result<Duration, ErrorMessage> {
    let parse = || {
        let (value, digits) = match word.strip_suffix("ms") {
            Some(value) => (value, 6),
            None => (word.strip_suffix('s')?, 9),
        };
        let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
        let is_decimal = whole.chars().chain(fraction.chars()).all(|c| c.is_ascii_digit());
        let nanos = format!("{whole}{fraction:0<digits$.digits$}").parse().ok();
        nanos.filter(|_| is_decimal && !whole.is_empty()).map(Duration::from_nanos)
    };
    let max = if command == "clock" { MAX_CLOCK } else { MAX_TIME };
    match parse() {
        Some(time) if time <= max => Ok(time),
        Some(_) => Err(message!("{command} takes at most {} s", max.as_secs())),
        None => Err(message!("{command} takes a time, as in 500ms")),
    }
}

/// Formats a time so that [`time`] parses it exactly.
pub(crate) fn spell_time(time: Duration) -> String {
    let text = format!("{}.{:06}", time.as_millis(), time.subsec_nanos() % 1_000_000);
    format!("{}ms", text.trim_end_matches('0').trim_end_matches('.'))
}

/// The first word of a message's text, in lower case.
pub(crate) fn first_word(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '-').collect::<String>().to_lowercase()
}

/// Directed links, as in `n1->n2` or `n1->*`. `None` stands for any node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Links {
    from: Option<NodeId>,
    to: Option<NodeId>,
}

impl Links {
    pub(crate) fn parse(word: &str) -> Result<Self, ErrorMessage> {
        let (from, to) =
            word.split_once("->").ok_or_else(|| format!("{word}: a link is n1->n2"))?;
        let end = |word: &str| if word == "*" { Ok(None) } else { node(word).map(Some) };
        Ok(Self { from: end(from)?, to: end(to)? })
    }

    pub(crate) fn contains(self, from: NodeId, to: NodeId) -> bool {
        self.from.is_none_or(|end| end == from) && self.to.is_none_or(|end| end == to)
    }
}

impl fmt::Display for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to] =
            [self.from, self.to].map(|end| end.map_or("*".into(), |id| id.to_string()));
        write!(f, "{from}->{to}")
    }
}
