//! The settings of a Paxos node.

use core::time::Duration;

use synod_engine::quorum::Voters;
use synod_engine::{ConfigError, NodeId, SmallSet, Sound};

/// The assignment of roles, the timeouts and the limits. The roles must be the same on all nodes.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// The proposers. One is enough for progress. Several tolerate a crash, but may compete.
    pub proposers: SmallSet<NodeId>,
    /// The acceptors. A majority of them chooses the value.
    pub acceptors: Voters,
    /// The nodes that must learn the outcome.
    pub learners: SmallSet<NodeId>,
    /// The learners that acceptors notify directly.
    pub learning: Learning,
    /// Base timeout of a ballot: several round trips and syncs. The first ballot is abandoned after
    /// one to two times this. The timeout doubles with each attempt, so that some ballot gets
    /// enough time on slow disks and links.
    pub attempt_ms: u64,
    /// Upper limit for the doubling of `attempt_ms`.
    pub attempt_max_ms: u64,
    /// Maximum backoff after the first refused ballot, before a higher one is tried. Doubles with
    /// each attempt. About the time that a competing proposer needs to finish.
    pub backoff_ms: u64,
    /// Upper limit for the doubling of `backoff_ms`.
    pub backoff_max_ms: u64,
    /// A client without an outcome turns to the next proposer after one to two times this. Longer
    /// than an attempt.
    pub resend_ms: u64,
    /// Base interval at which a learner without the outcome asks all acceptors and learners. Trades
    /// the delay after a lost message against needless requests.
    pub ask_ms: u64,
    /// Number of fruitless `Ask` rounds after which a learner that knows of an acceptance requests
    /// a new ballot. Long enough for a ballot in progress to finish by itself.
    pub vain_asks: u32,
    /// Maximum size of a value, in bytes. The default fits in a packet, because all messages are
    /// datagrams.
    pub max_value_bytes: usize,
    /// Maximum number of requests that wait for the outcome. Further requests are refused.
    pub max_open_requests: usize,
    /// The safety rules in force.
    pub rules: R,
}

/// The strategy by which learners find out what the acceptors have accepted (§2.3).
///
/// In every mode, a learner that misses the outcome asks all acceptors and learners for it. Losing
/// distinguished learners therefore costs time, never the outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Learning {
    /// Every acceptor notifies every learner: one message delay, and one message per pair.
    Everyone,
    /// Every acceptor notifies this learner, which notifies the others: one more delay, and about
    /// one message per node. While it is down, all others have to ask.
    One(NodeId),
    /// Every acceptor notifies these learners, each of which notifies the others. Delay and message
    /// count lie between the other two modes.
    Few(SmallSet<NodeId>),
}

impl Learning {
    /// Whether acceptors notify `learner` directly.
    pub fn is_notified(&self, learner: NodeId) -> bool {
        match self {
            Self::Everyone => true,
            Self::One(one) => *one == learner,
            Self::Few(few) => few.contains(&learner),
        }
    }

    /// The distinguished learners.
    fn distinguished(&self) -> impl Iterator<Item = &NodeId> {
        let (one, few) = match self {
            Self::Everyone => (None, None),
            Self::One(one) => (Some(one), None),
            Self::Few(few) => (None, Some(few)),
        };
        one.into_iter().chain(few.into_iter().flatten())
    }
}

impl Config<Sound> {
    /// The defaults for `node`, where all `nodes` play all roles.
    pub fn new(node: NodeId, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, nodes, Sound)
    }
}

impl<R> Config<R> {
    /// The defaults for `node`, where all `nodes` play all roles, with the safety rules `rules`.
    pub fn with_rules(node: NodeId, nodes: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        let nodes: SmallSet<_> = nodes.into_iter().collect();
        Self {
            node,
            acceptors: nodes.iter().copied().collect(),
            learners: nodes.clone(),
            learning: Learning::Everyone,
            proposers: nodes,
            attempt_ms: 200,
            attempt_max_ms: 5000,
            backoff_ms: 20,
            backoff_max_ms: 1000,
            resend_ms: 500,
            ask_ms: 1000,
            vain_asks: 2,
            max_value_bytes: 1024,
            max_open_requests: 1024,
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.proposers.is_empty(), "proposers must name at least one node"),
            (self.acceptors.is_empty(), "acceptors must name at least one node"),
            (self.learners.is_empty(), "learners must name at least one node"),
            (
                self.learning == Learning::Few(SmallSet::new()),
                "learning must distinguish at least one learner",
            ),
            (
                !self.learning.distinguished().all(|node| self.learners.contains(node)),
                "learning must distinguish learners only",
            ),
            (self.attempt_ms == 0, "attempt_ms must be above 0"),
            (self.attempt_max_ms < self.attempt_ms, "attempt_max_ms must be at least attempt_ms"),
            (self.backoff_ms == 0, "backoff_ms must be above 0"),
            (self.backoff_max_ms < self.backoff_ms, "backoff_max_ms must be at least backoff_ms"),
            (self.resend_ms < self.attempt_ms, "resend_ms must be at least attempt_ms"),
            (self.ask_ms == 0, "ask_ms must be above 0"),
            (self.max_value_bytes == 0, "max_value_bytes must be above 0"),
            (self.max_open_requests == 0, "max_open_requests must be above 0"),
        ])
    }

    /// The learners that acceptors notify directly.
    pub(crate) fn notified(&self) -> impl Iterator<Item = NodeId> {
        self.learners.iter().copied().filter(|node| self.learning.is_notified(*node))
    }

    /// The learners that receive the outcome from distinguished learners.
    pub(crate) fn not_notified(&self) -> impl Iterator<Item = NodeId> {
        self.learners.iter().copied().filter(|node| !self.learning.is_notified(*node))
    }

    /// Whether acceptors notify `node` of their acceptances.
    pub(crate) fn is_notified(&self, node: NodeId) -> bool {
        self.learners.contains(&node) && self.learning.is_notified(node)
    }

    /// The minimum timeout of an attempt after `failed` failed ones.
    pub(crate) fn attempt(&self, failed: u32) -> Duration {
        doubled(self.attempt_ms, failed, self.attempt_max_ms)
    }

    /// The maximum backoff after a refusal that follows `failed` failed attempts.
    pub(crate) fn backoff(&self, failed: u32) -> Duration {
        doubled(self.backoff_ms, failed, self.backoff_max_ms)
    }

    pub(crate) fn resend(&self) -> Duration {
        Duration::from_millis(self.resend_ms)
    }

    pub(crate) fn ask(&self) -> Duration {
        Duration::from_millis(self.ask_ms)
    }
}

/// Doubles `ms` the given number of times, up to `max_ms`.
fn doubled(ms: u64, times: u32, max_ms: u64) -> Duration {
    let factor = 1_u64.checked_shl(times).unwrap_or(u64::MAX);
    Duration::from_millis(ms.saturating_mul(factor).min(max_ms))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let mut config = Config::new(NodeId(1), [1, 2, 3].map(NodeId));
        assert_eq!(config.check(), Ok(()));
        config.resend_ms = config.attempt_ms - 1;
        assert!(config.check().unwrap_err().to_string().starts_with("resend_ms"));
        assert!(
            Config::new(NodeId(1), []).check().unwrap_err().to_string().starts_with("proposers")
        );
        for learning in [Learning::Few(SmallSet::new()), Learning::One(NodeId(4))] {
            let config = Config { learning, ..Config::new(NodeId(1), [1, 2, 3].map(NodeId)) };
            assert!(config.check().unwrap_err().to_string().starts_with("learning"));
        }
    }

    #[test]
    fn settings_are_accepted_down_to_their_minimum() {
        type Set = fn(&mut Config, u64);
        let lowest: [(&str, u64, Set); 9] = [
            ("attempt_ms", 1, |config, to| config.attempt_ms = to),
            ("attempt_max_ms", 200, |config, to| config.attempt_max_ms = to),
            ("backoff_ms", 1, |config, to| config.backoff_ms = to),
            ("backoff_max_ms", 20, |config, to| config.backoff_max_ms = to),
            ("resend_ms", 200, |config, to| config.resend_ms = to),
            ("ask_ms", 1, |config, to| config.ask_ms = to),
            ("max_value_bytes", 1, |config, to| config.max_value_bytes = to as usize),
            ("max_open_requests", 1, |config, to| config.max_open_requests = to as usize),
            ("learners", 1, |config, to| config.learners = (0..to).map(NodeId).collect()),
        ];
        for (name, low, set) in lowest {
            let mut config = Config::new(NodeId(0), [NodeId(0)]);
            set(&mut config, low);
            assert_eq!(config.check(), Ok(()), "{name}");
            set(&mut config, low - 1);
            assert!(config.check().unwrap_err().to_string().starts_with(name), "{name}");
        }
    }

    #[test]
    fn the_delay_doubles_with_each_failed_attempt_up_to_its_limit() {
        let config = Config::new(NodeId(1), [NodeId(1)]);
        let delays = [0, 1, 2, 5, 6, 63, 1000].map(|failed| config.backoff(failed).as_millis());
        assert_eq!(delays, [20, 40, 80, 640, 1000, 1000, 1000]);
    }
}
