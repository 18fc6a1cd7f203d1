//! Runs all election measurements and formats them as tables.

use std::time::Duration;

use serde_json::{Value, json};

use super::downtime::{Downtimes, RANGES, Voting};
use super::messages::{CASES, Case};
use super::times::{SUCCESSIONS, Succession, Times};

pub struct Costs {
    nodes: Vec<u64>,
    counts: Vec<Counts>,
    times: Vec<(&'static Succession, Times)>,
    downtimes: Vec<Downtime>,
}

/// A table of results for display.
#[derive(Clone, Debug)]
pub struct Figures {
    pub title: &'static str,
    pub headings: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

/// The voting variants and their labels.
const VOTINGS: [(Voting, &str); 2] = [(Voting::Paper, "the paper's"), (Voting::Synod, "synod's")];

/// The reported percentiles and their labels.
const SHARES: [(&str, usize); 5] =
    [("p10", 10), ("p50", 50), ("p90", 90), ("p99", 99), ("worst", 100)];

impl Costs {
    /// Total number of rows.
    pub const ROWS: usize = CASES.len() + SUCCESSIONS.len() + VOTINGS.len() * RANGES.len();

    /// Counts messages for each cluster size in `nodes`, and crashes `crashes` Raft leaders for
    /// each timeout range. The other times are means over a tenth as many crashes. Calls `done`
    /// after each row.
    pub fn measure(nodes: &[u64], crashes: u64, mut done: impl FnMut()) -> Self {
        let few = crashes.div_ceil(10);
        let counts = CASES.iter().map(|case| Counts::of(case, nodes)).inspect(|_| done()).collect();
        let times = SUCCESSIONS.iter().map(|succession| (succession, (succession.times)(few)));
        let times = times.inspect(|_| done()).collect();
        let ranges = VOTINGS.iter().flat_map(|voting| RANGES.map(|range| (*voting, range)));
        let downtimes = ranges.map(|((voting, name), range)| {
            // With identical timeouts, each crash takes long to simulate.
            let crashes = if range.0 == range.1 { few } else { crashes };
            Downtime { name, range, crashes, times: Downtimes::measure(voting, range, crashes) }
        });
        let downtimes = downtimes.inspect(|_| done()).collect();
        Self { nodes: nodes.to_vec(), counts, times, downtimes }
    }

    pub fn as_json(&self) -> Value {
        let times = self.times.iter().map(|(succession, times)| {
            let Times { missed_ms, led_ms, known_ms } = times;
            let election = succession.election;
            json!({ "election": election, "missed_ms": missed_ms, "led_ms": led_ms, "known_ms": known_ms })
        });
        json!({
            "messages": self.counts.iter().map(Counts::as_json).collect::<Value>(),
            "times": times.collect::<Value>(),
            "downtimes": self.downtimes.iter().map(Downtime::as_json).collect::<Value>(),
        })
    }

    pub fn figures(&self) -> [Figures; 3] {
        let owned =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let sizes = self.nodes.iter().flat_map(|n| [format!("{n} nodes"), "expected".to_owned()]);
        let messages = Figures {
            title: "Messages of an election, on links that lose nothing, without heartbeats",
            headings: owned(&["election", "when", "formula"]).into_iter().chain(sizes).collect(),
            rows: self.counts.iter().map(Counts::as_row).collect(),
        };
        let times = self.times.iter().map(|(succession, Times { missed_ms, led_ms, known_ms })| {
            let times = [missed_ms, led_ms, known_ms].map(u64::to_string);
            [succession.election.to_owned()].into_iter().chain(times).collect()
        });
        let times = Figures {
            title: "The leader of five nodes dies: mean times since then, in ms",
            headings: owned(&["election", "missed", "led", "all know"]),
            rows: times.collect(),
        };
        let names = SHARES.iter().map(|(name, _)| *name).chain(["mean"]);
        let names: Vec<_> = ["elections", "timeouts", "crashes"].into_iter().chain(names).collect();
        let downtimes = Figures {
            title: "The leader of five nodes of Raft crashes: how long nobody leads, by the range of the election timeout, in ms\n\
                    (the paper's figure 16; never: not within a minute)",
            headings: owned(&names),
            rows: self.downtimes.iter().map(Downtime::as_row).collect(),
        };
        [messages, times, downtimes]
    }
}

/// The message counts of a case, for each cluster size.
struct Counts {
    case: &'static Case,
    /// Nodes, counted, expected.
    counts: Vec<(u64, f64, f64)>,
}

impl Counts {
    fn of(case: &'static Case, nodes: &[u64]) -> Self {
        let hundredths = |number: f64| (number * 100.0).round() / 100.0;
        let count = |n: &u64| (*n, hundredths((case.counted)(*n)), hundredths((case.expected)(*n)));
        Self { case, counts: nodes.iter().map(count).collect() }
    }

    fn as_json(&self) -> Value {
        let Case { election, when, formula, .. } = self.case;
        let counts = self.counts.iter().map(|(nodes, counted, expected)| {
            json!({ "nodes": nodes, "counted": counted, "expected": expected })
        });
        let counts: Value = counts.collect();
        json!({ "election": election, "when": when, "formula": formula, "counts": counts })
    }

    fn as_row(&self) -> Vec<String> {
        let words = [self.case.election, self.case.when, self.case.formula].map(str::to_owned);
        let numbers = self.counts.iter().flat_map(|(_, counted, expected)| [counted, expected]);
        words.into_iter().chain(numbers.map(f64::to_string)).collect()
    }
}

/// The leaderless times for one range of election timeouts.
struct Downtime {
    name: &'static str,
    range: (u64, u64),
    crashes: u64,
    times: Downtimes,
}

impl Downtime {
    /// The percentiles of [`SHARES`], then the mean, in milliseconds.
    fn ms(&self) -> impl Iterator<Item = Option<u64>> {
        let shares = SHARES.iter().map(|(_, percent)| self.times.percentile(*percent));
        let times = shares.chain([self.times.mean()]);
        times.map(|time: Option<Duration>| time.map(|time| time.as_millis() as u64))
    }

    fn as_json(&self) -> Value {
        let (min_ms, max_ms) = self.range;
        let mut row = json!({ "raft": self.name, "min_ms": min_ms, "max_ms": max_ms, "crashes": self.crashes });
        let names = SHARES.iter().map(|(name, _)| *name).chain(["mean"]);
        names.zip(self.ms()).for_each(|(name, ms)| row[format!("{name}_ms")] = json!(ms));
        row
    }

    fn as_row(&self) -> Vec<String> {
        let (min_ms, max_ms) = self.range;
        let head = [self.name.to_owned(), format!("{min_ms}-{max_ms}"), self.crashes.to_string()];
        let ms = self.ms().map(|ms| ms.map_or("never".to_owned(), |ms| ms.to_string()));
        head.into_iter().chain(ms).collect()
    }
}
