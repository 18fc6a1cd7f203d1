//! The nemesis, which injects faults. Each kind of fault runs in its own task, so faults overlap.
//!
//! A seed determines the time, target, variant and duration of each fault. The effects still differ
//! from run to run. Every fault heals its damage before it ends, and ends early when the round
//! does.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::Random;
use tokio::task::JoinSet;

use super::service::Service;
use super::subject::Pending;
use super::target::Target;
use super::verdict::Verdict;

mod bits;
mod disks;
mod links;
mod members;
mod power;
mod processes;
mod syncs;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Kill,
    Stop,
    Partition,
    Slow,
    Torn,
    Damage,
    Restart,
    Churn,
    Lead,
    Disk,
    Bitflip,
    Agent,
    Task,
    Greed,
    Hang,
    Errors,
    Power,
}

impl Kind {
    /// All kinds, with names and descriptions.
    pub const ALL: [(Self, &'static str, &'static str); 17] = [
        (Self::Kill, "kill", "Kill processes with SIGKILL, and start them again"),
        (Self::Stop, "stop", "Suspend a process with SIGSTOP, then continue it"),
        (
            Self::Partition,
            "partition",
            "Cut links between nodes: halves, one node, one direction, a bridge, a ring, a chain",
        ),
        (Self::Slow, "slow", "Delay and throttle links between nodes"),
        (Self::Torn, "torn", "Kill a node, and append a torn write to its log"),
        (
            Self::Damage,
            "damage",
            "Kill a node, flip a bit in its synced log, and let it rejoin; with --storage-nodes, destroy a disk",
        ),
        (Self::Restart, "restart", "Restart all nodes with SIGTERM, one after the other"),
        (Self::Churn, "churn", "Add a node and remove another; with --storage-nodes, also a disk"),
        (Self::Lead, "lead", "Transfer leadership, or move a guest to its backup"),
        (Self::Disk, "disk", "Fill or freeze a node's disk; needs root, and is off by default"),
        (
            Self::Bitflip,
            "bitflip",
            "Flip bits in a node's log, snapshots, chunks and rows, and wait until it has healed; off by default, except for fs",
        ),
        (Self::Agent, "agent", "Kill or suspend an agent of the cluster manager"),
        (Self::Task, "task", "Kill a task of the cluster manager"),
        (Self::Greed, "greed", "Let one service take all that it can get of a shared resource"),
        (Self::Hang, "hang", "Let a node's syncs hang; needs cc, and is off by default"),
        (
            Self::Errors,
            "errors",
            "Let a node's syncs or writes fail; needs cc, and is off by default",
        ),
        (
            Self::Power,
            "power",
            "Cut the power of all nodes, which lose unsynced data; needs root and python3, and is off by default",
        ),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub fn description(self) -> &'static str {
        Self::ALL[self as usize].2
    }

    /// Mean pause between two faults of this kind.
    pub fn mean_gap(self) -> Duration {
        Duration::from_millis(match self {
            Self::Kill => 5_000,
            Self::Stop => 6_000,
            Self::Partition => 4_000,
            Self::Slow => 8_000,
            Self::Torn => 9_000,
            Self::Damage => 20_000,
            Self::Restart => 25_000,
            Self::Churn => 15_000,
            Self::Lead => 10_000,
            Self::Disk => 10_000,
            Self::Bitflip => 3_000,
            Self::Agent => 4_000,
            Self::Task => 5_000,
            Self::Greed => 0,
            Self::Hang | Self::Errors => 8_000,
            Self::Power => 6_000,
        })
    }

    /// Whether this kind needs a file system for each node.
    pub(super) fn needs_disks(self) -> bool {
        matches!(self, Self::Disk | Self::Power)
    }

    /// Whether this kind needs a library in the nodes.
    pub(super) fn needs_library(self) -> bool {
        matches!(self, Self::Hang | Self::Errors)
    }

    /// Whether this kind needs control of the node processes.
    pub(super) fn needs_processes(self) -> bool {
        self != Self::Lead
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The running fault tasks.
pub(super) struct Nemesis(JoinSet<Result<(), Verdict>>);

impl Nemesis {
    /// Starts injecting faults of these kinds, until the target is set to healing.
    pub(super) fn start<S: Service>(
        service: &Arc<S>,
        target: &Arc<Target>,
        kinds: &[Kind],
        seed: u64,
    ) -> Self {
        target.set_healing(false);
        let mut set = JoinSet::new();
        for kind in kinds {
            let random = Random::new(seed ^ (*kind as u64 + 1) << 32);
            set.spawn(inject_repeatedly(service.clone(), target.clone(), *kind, random));
        }
        Self(set)
    }

    /// Waits until a fault task detects a failure. Never returns otherwise.
    pub(super) async fn failure(&mut self) -> Verdict {
        while let Some(ended) = self.0.join_next().await {
            if let Err(failure) = ended.expect("a fault does not panic") {
                return failure;
            }
        }
        std::future::pending().await
    }

    /// Waits until all fault tasks have healed their faults and ended.
    pub(super) async fn ended(&mut self) -> Result<(), Verdict> {
        while let Some(ended) = self.0.join_next().await {
            ended.expect("a fault does not panic")?;
        }
        Ok(())
    }
}

/// Injects faults of one kind repeatedly, until the target is set to healing.
async fn inject_repeatedly<S: Service>(
    service: Arc<S>,
    target: Arc<Target>,
    kind: Kind,
    mut random: Random,
) -> Result<(), Verdict> {
    let mean_gap = service.mean_gap(kind);
    loop {
        target.sleep_until_healing(random.duration(mean_gap / 4, mean_gap * 7 / 4)).await;
        if target.is_healing() {
            return Ok(());
        }
        service.inject(kind, &target, &mut random).await?;
    }
}

/// Injects one fault into the target's nodes, and heals it.
pub async fn inject_into_nodes(
    kind: Kind,
    target: &Target,
    random: &mut Random,
) -> Result<(), Verdict> {
    boxed_fault(kind, target, random).await
}

/// Boxes the future, so that it is compiled here and not in the crate of each service.
#[inline(never)]
fn boxed_fault<'a>(
    kind: Kind,
    target: &'a Target,
    random: &'a mut Random,
) -> Pending<'a, Result<(), Verdict>> {
    Box::pin(run_fault(kind, target, random))
}

async fn run_fault(kind: Kind, target: &Target, random: &mut Random) -> Result<(), Verdict> {
    match kind {
        Kind::Kill => processes::kill(target, random).await?,
        Kind::Stop => processes::stop(target, random).await,
        Kind::Restart => processes::restart(target, random).await?,
        Kind::Partition => links::partition(target, random).await,
        Kind::Slow => links::slow(target, random).await,
        Kind::Torn => disks::torn(target, random).await?,
        Kind::Damage => disks::damage(target, random).await?,
        Kind::Churn => members::churn(target, random).await?,
        Kind::Lead => members::lead(target, random).await,
        Kind::Disk => disks::fill_or_freeze(target, random).await?,
        Kind::Bitflip => bits::flip(target, random).await?,
        Kind::Hang => syncs::hang(target, random).await?,
        Kind::Errors => syncs::fail(target, random).await?,
        Kind::Power => power::cut(target, random).await?,
        Kind::Agent | Kind::Task | Kind::Greed => {
            unreachable!("the service that supports {kind} injects it")
        }
    }
    Ok(())
}

/// Draws one of `items`.
pub fn choose<'a, T>(items: &'a [T], random: &mut Random) -> Option<&'a T> {
    (!items.is_empty()).then(|| &items[random.below(items.len() as u64) as usize])
}

/// Draws a duration between the bounds, roughly uniform on a logarithmic scale.
pub fn log_uniform(random: &mut Random, min_ms: u64, max_ms: u64) -> Duration {
    let doublings = (max_ms / min_ms).ilog2();
    let min_ms = min_ms << random.below(u64::from(doublings) + 1);
    Duration::from_millis(random.between(min_ms, (2 * min_ms).min(max_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_one_name() {
        for (index, (kind, name, _)) in Kind::ALL.into_iter().enumerate() {
            let written = serde_json::to_value(kind).unwrap();
            assert_eq!((kind as usize, written), (index, name.into()));
            assert_eq!(kind.to_string(), name);
        }
    }

    #[test]
    fn log_uniform_durations_are_within_their_bounds_and_mostly_short() {
        let mut random = Random::new(1);
        let durations: Vec<_> =
            (0..1_000).map(|_| log_uniform(&mut random, 50, 8_000).as_millis()).collect();
        assert!(durations.iter().all(|ms| (50..=8_000).contains(ms)));
        assert!(durations.iter().filter(|ms| **ms < 800).count() > 400);
        assert!(durations.iter().filter(|ms| **ms > 3_000).count() > 100);
    }
}
