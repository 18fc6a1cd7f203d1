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

use super::target::Target;
use super::verdict::Verdict;

mod disks;
mod links;
mod members;
mod processes;

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "`ALL` says what each is")]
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
}

impl Kind {
    /// All kinds, with names and descriptions.
    pub const ALL: [(Self, &'static str, &'static str); 10] = [
        (Self::Kill, "kill", "kill -9, of one node, the leader or all, and started again"),
        (Self::Stop, "stop", "Suspended (SIGSTOP), and woken up"),
        (
            Self::Partition,
            "partition",
            "Links cut: halves, one node, one way, a bridge, a ring, a chain",
        ),
        (Self::Slow, "slow", "Links that delay and throttle"),
        (
            Self::Torn,
            "torn",
            "kill -9, and the torn end of a write that was never synced in its log",
        ),
        (
            Self::Damage,
            "damage",
            "kill -9, and a bit flipped in what was synced; repaired and taken in again",
        ),
        (
            Self::Restart,
            "restart",
            "All nodes stopped in order and started again, one after the other",
        ),
        (Self::Churn, "churn", "A node taken in, another let go, and leadership moved"),
        (Self::Lead, "lead", "Leadership moved"),
        (
            Self::Disk,
            "disk",
            "A disk that is full, or stands still; needs leave to mount file systems, and is off by default",
        ),
    ];

    /// The kinds that are enabled by default.
    #[must_use]
    pub fn usual() -> Vec<Self> {
        Self::ALL.iter().map(|(kind, ..)| *kind).filter(|kind| *kind != Self::Disk).collect()
    }

    /// The name of this kind.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// A description of this kind.
    #[must_use]
    pub fn words(self) -> &'static str {
        Self::ALL[self as usize].2
    }

    /// Mean pause between two faults of this kind.
    fn gap(self) -> Duration {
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
        })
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
    /// Starts injecting faults of these kinds, until the target is set to calm.
    pub(super) fn start(target: &Arc<Target>, kinds: &[Kind], seed: u64) -> Self {
        target.set_calm(false);
        let mut set = JoinSet::new();
        for kind in kinds {
            let random = Random::new(seed ^ (*kind as u64 + 1) << 32);
            set.spawn(rage(target.clone(), *kind, random));
        }
        Self(set)
    }

    /// Waits until a fault task detects a failure. Never returns otherwise.
    pub(super) async fn found(&mut self) -> Verdict {
        while let Some(ended) = self.0.join_next().await {
            if let Err(found) = ended.expect("a fault does not panic") {
                return found;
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

/// Injects faults of one kind repeatedly, until the target is set to calm.
async fn rage(target: Arc<Target>, kind: Kind, mut random: Random) -> Result<(), Verdict> {
    loop {
        let gap = random.duration(kind.gap() / 4, kind.gap() * 7 / 4);
        target.hold(gap).await;
        if target.is_calm() {
            return Ok(());
        }
        match kind {
            Kind::Kill => processes::kill(&target, &mut random).await?,
            Kind::Stop => processes::stop(&target, &mut random).await,
            Kind::Restart => processes::restart(&target, &mut random).await?,
            Kind::Partition => links::partition(&target, &mut random).await,
            Kind::Slow => links::slow(&target, &mut random).await,
            Kind::Torn => disks::torn(&target, &mut random).await?,
            Kind::Damage => disks::damage(&target, &mut random).await?,
            Kind::Churn => members::churn(&target, &mut random).await?,
            Kind::Lead => members::lead(&target, &mut random).await,
            Kind::Disk => disks::suffer(&target, &mut random).await?,
        }
    }
}

/// Draws a duration between the bounds, roughly uniform on a logarithmic scale.
fn span(random: &mut Random, least_ms: u64, most_ms: u64) -> Duration {
    let doublings = (most_ms / least_ms).ilog2();
    let least_ms = least_ms << random.below(u64::from(doublings) + 1);
    Duration::from_millis(random.between(least_ms, (2 * least_ms).min(most_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_one_name() {
        for (place, (kind, name, _)) in Kind::ALL.into_iter().enumerate() {
            let written = serde_json::to_value(kind).unwrap();
            assert_eq!((kind as usize, written), (place, name.into()));
            assert_eq!(kind.to_string(), name);
        }
    }

    #[test]
    fn spans_are_within_their_bounds_and_mostly_short() {
        let mut random = Random::new(1);
        let spans: Vec<_> = (0..1_000).map(|_| span(&mut random, 50, 8_000).as_millis()).collect();
        assert!(spans.iter().all(|ms| (50..=8_000).contains(ms)));
        assert!(spans.iter().filter(|ms| **ms < 800).count() > 400);
        assert!(spans.iter().filter(|ms| **ms > 3_000).count() > 100);
    }
}
