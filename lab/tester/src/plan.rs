//! The plan of a run: its requests and faults. In virtual time, a plan determines the whole run.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_engine::Random;

use crate::options::Options;
use crate::schedules::{self, Schedule};
use crate::{nemesis, workloads};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The source of delays, losses and the nodes' random numbers.
    pub(crate) seed: u64,
    /// The time at which requests and faults end.
    pub(crate) end_ms: u64,
    /// The requests, in the order of their times.
    pub(crate) requests: Vec<Request>,
    pub(crate) faults: Vec<Fault>,
    /// The name of the directed schedule that makes the requests and faults again in every run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) schedule: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) at_ms: u64,
    /// The index of the client, counted from 0.
    pub(crate) client: usize,
    /// The node that a directed schedule chose. Such a request is sent once, and has no timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<usize>,
    pub(crate) body: Value,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) at_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) effect: Effect,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Effect {
    /// No message passes between the two groups.
    Partition {
        left: Vec<usize>,
        right: Vec<usize>,
    },
    /// No message passes from the first group to the second.
    OneWay {
        from: Vec<usize>,
        to: Vec<usize>,
    },
    /// Messages from the first group to the second arrive when the fault ends.
    Hold {
        from: Vec<usize>,
        to: Vec<usize>,
    },
    /// Messages that are sent on one link during the fault are delayed, so later ones overtake them.
    Lag {
        from: usize,
        to: usize,
        delay_ms: u64,
    },
    /// Some requests and replies of clients are delayed.
    SlowClients {
        max_ms: u64,
    },
    /// Copies of the latest requests arrive at a node, as earlier attempts of a client may.
    LateRequests {
        node: usize,
    },
    Loss {
        percent: u64,
    },
    Delay {
        max_ms: u64,
    },
    Duplicate {
        percent: u64,
    },
    Pause {
        node: usize,
    },
    Kill {
        node: usize,
    },
}

impl Plan {
    pub(crate) fn new(options: &Options, seed: u64) -> Self {
        let mut rng = Random::new(seed);
        let mut faults = nemesis::schedule(options, &mut rng.fork());

        let mut workload = workloads::new(options);
        let mean_gap_us = ((1e6 / options.rate) as u64).clamp(1, options.time_limit_ms * 500);
        let mut requests = Vec::new();
        let mut time_us = rng.below(2 * mean_gap_us);
        while options.rate > 0.0 && time_us / 1_000 < options.time_limit_ms {
            let client = rng.below(options.clients as u64) as usize;
            let body = workload.generate(&mut rng);
            requests.push(Request { at_ms: time_us / 1_000, client, node: None, body });
            time_us += rng.between(0, 2 * mean_gap_us);
        }
        if let Some(node) = workload.coordinator() {
            // Each client begins at the node with its own index.
            requests.iter_mut().for_each(|request| request.client = node);
            faults.retain(|fault| fault.effect != Effect::Kill { node });
        }
        Self { seed, end_ms: options.time_limit_ms, requests, faults, schedule: None }
    }

    pub(crate) fn directed(options: &Options, schedule: &Schedule, seed: u64) -> Self {
        let schedule = Some(schedule.name.to_owned());
        Self { seed, end_ms: options.time_limit_ms, requests: vec![], faults: vec![], schedule }
    }

    pub(crate) fn schedule(&self) -> Option<&'static Schedule> {
        schedules::named(self.schedule.as_deref()?)
    }

    /// Whether the plan names only nodes and clients that exist. A plan from a file may not.
    pub(crate) fn fits(&self, options: &Options) -> bool {
        let is_valid = |fault: &Fault| {
            let is_known = match fault.effect {
                Effect::Pause { node } | Effect::Kill { node } | Effect::LateRequests { node } => {
                    node < options.nodes
                }
                Effect::Delay { max_ms }
                | Effect::SlowClients { max_ms }
                | Effect::Lag { delay_ms: max_ms, .. } => {
                    max_ms <= options.time_limit_ms + 1_000_000
                }
                _ => true,
            };
            is_known && fault.at_ms < fault.until_ms && fault.until_ms <= self.end_ms
        };
        let is_sendable = |request: &Request| {
            request.client < options.clients
                && request.node.is_none_or(|node| node < options.nodes)
                && request.at_ms <= self.end_ms
                && request.body.is_object()
        };
        // A schedule relies on its own settings, such as its number of nodes.
        let is_runnable = |schedule: &Schedule| {
            let has_size = schedule.sizes.contains(&options.nodes) || schedule.sizes.is_empty();
            let fits_any = schedules::PROGRESS.iter().any(|each| each.name == schedule.name);
            options.is_paced()
                && schedules::suits(schedule, options.workload)
                && (has_size || (fits_any && options.nodes >= 3))
        };
        self.end_ms <= options.time_limit_ms
            && (self.schedule.is_none() || self.schedule().is_some_and(is_runnable))
            && self.faults.iter().all(is_valid)
            && self.requests.iter().all(is_sendable)
    }
}

impl Effect {
    pub(crate) fn blocks(&self, sender: usize, receiver: usize) -> bool {
        let crosses =
            |from: &[usize], to: &[usize]| from.contains(&sender) && to.contains(&receiver);
        match self {
            Self::Partition { left, right } => crosses(left, right) || crosses(right, left),
            Self::OneWay { from, to } => crosses(from, to),
            _ => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time_ms: u64| time_ms as f64 / 1_000.0;
        write!(
            f,
            "{}, from {:.1} s to {:.1} s",
            self.effect,
            seconds(self.at_ms),
            seconds(self.until_ms)
        )
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition { left, right } => {
                write!(f, "partition between {} and {}", names(left), names(right))
            }
            Self::OneWay { from, to } => write!(f, "cut from {} to {}", names(from), names(to)),
            Self::Hold { from, to } => {
                write!(f, "holding of messages from {} to {}", names(from), names(to))
            }
            Self::Lag { from, to, delay_ms } => {
                write!(f, "delay of messages from n{from} to n{to} by {delay_ms} ms")
            }
            Self::SlowClients { max_ms } => write!(f, "delay of clients by up to {max_ms} ms"),
            Self::LateRequests { node } => write!(f, "arrival of late requests at n{node}"),
            Self::Loss { percent } => write!(f, "loss of {percent}% of the messages"),
            Self::Delay { max_ms } => write!(f, "delay of up to {max_ms} ms"),
            Self::Duplicate { percent } => write!(f, "duplication of {percent}% of the messages"),
            Self::Pause { node } => write!(f, "pause of n{node}"),
            Self::Kill { node } => write!(f, "crash of n{node}"),
        }
    }
}

/// The names of some nodes, for people.
pub(crate) fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" ")
}
