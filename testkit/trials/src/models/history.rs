//! Histories of a small cluster as text. An exploration reports a failure in this form, and the
//! failure can be replayed from it.

use std::collections::BTreeMap;
use std::fmt;

use synod_explore::{Budget, Network, Trail};

use super::{Model, Size};

/// The largest possible fault budget.
pub(crate) const ANY_FAULTS: Budget =
    Budget { timeouts: 255, crashes: 255, losses: 255, duplicates: 255, stalls: 255 };

/// A sequence of steps in a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// The cluster's size, with the largest possible fault budget.
    pub size: Size,
    /// The steps, as commands.
    pub commands: Vec<String>,
    /// The line number of each command.
    pub lines: Vec<usize>,
}

/// An error in the text of a history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mistake {
    /// The line number, starting at 1. `None` if the error concerns the whole text.
    pub line: Option<usize>,
    pub what: String,
}

impl History {
    /// Parses a history for this model. `size` applies unless the text overrides it.
    /// Fails with [`Mistake`] if a line is invalid, the history is for another model, or it has no commands.
    pub fn read(model: &Model, mut size: Size, text: &str) -> Result<Self, Mistake> {
        (size.network, size.is_settled) = (Network::Lanes, false);
        size.budget = ANY_FAULTS;
        let (mut commands, mut lines) = (Vec::new(), Vec::new());
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            let mistake = |what: &str| Mistake { line: Some(number), what: what.to_owned() };
            match line.split_once(' ') {
                None if line.is_empty() => {}
                _ if line.starts_with('#') => {}
                None if line == "datagrams" => size.network = Network::Datagrams,
                Some(("engine", name)) if name == model.name => {}
                Some(("engine", name)) => return Err(mistake(&format!("this is for {name}"))),
                Some(("nodes", count)) => {
                    let count = count.parse().ok().filter(|count| (1..=9).contains(count));
                    size.nodes = count.ok_or_else(|| mistake("1 to 9 nodes"))?;
                }
                _ => {
                    commands.push(line.to_owned());
                    lines.push(number);
                }
            }
        }
        if commands.is_empty() {
            return Err(Mistake { line: None, what: "nothing happens in it".into() });
        }
        size.requests = commands.len().min(64) as u8;
        Ok(Self { size, commands, lines })
    }
}

impl Model {
    /// Formats a trail as a scenario, which the script player for logs also accepts.
    pub fn scenario(&self, size: Size, trail: &Trail) -> String {
        let datagrams = if size.network == Network::Datagrams { "datagrams\n" } else { "" };
        let mut text = format!("engine {}\n{datagrams}nodes {}\n", self.name, size.nodes);
        trail.commands.iter().for_each(|command| text.extend([command, "\n"]));
        text
    }
}

/// Returns the nodes that consider themselves leader at the end of a standalone election, with
/// their epochs. `steps` holds the output of each command.
pub fn leaders(steps: &[(String, Vec<String>)]) -> Vec<String> {
    let mut leaders = BTreeMap::new();
    for (command, came) in steps {
        if let Some(node) = command.strip_prefix("crash ") {
            leaders.remove(node);
        }
        for (node, what) in came.iter().filter_map(|line| line.split_once(' ')) {
            match what.strip_prefix("led by ") {
                Some(leadership) if leadership.split(' ').next() == Some(node) => {
                    leaders.insert(node, leadership.to_owned());
                }
                Some(_) => drop(leaders.remove(node)),
                None if what == "leaderless" => drop(leaders.remove(node)),
                None => {}
            }
        }
    }
    leaders.into_values().collect()
}

/// Describes the allowed requests and faults.
impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Budget { timeouts, crashes, losses, duplicates, stalls } = self.budget;
        if self.is_settled {
            write!(f, "a leader at first, ")?;
        }
        let counts = [
            (self.requests, "request", "requests"),
            (timeouts, "timeout", "timeouts"),
            (crashes, "crash", "crashes"),
            (losses, "loss", "losses"),
            (duplicates, "duplicate", "duplicates"),
            (stalls, "stall", "stalls"),
        ];
        for (count, one, many) in counts.into_iter().filter(|(count, ..)| *count > 0) {
            write!(f, "{count} {}, ", if count == 1 { one } else { many })?;
        }
        write!(f, "{}", self.network)
    }
}
