//! The settings of a Multi-Paxos node.

use synod_engine::{ConfigError, NodeId, Sound};
use synod_log::{Bounds, MAX_TIMEOUT_MS, Part, Timing};

use crate::Ballot;

/// A node's settings. The defaults suit a cluster within one data centre on ordinary disks.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    /// The node's identity within its group.
    pub part: Part,
    /// The heartbeat interval, election timeouts and lease setting.
    pub timing: Timing,
    /// Time for which a voter of higher priority must be responsive and up to date before it takes
    /// over. The wait grows for each voter of even higher priority, and after each failed takeover.
    /// The default is long enough that a restarted or flapping node moves leadership only once.
    /// `None` disables takeovers.
    pub priority_takeover_ms: Option<u64>,
    /// Whether an acceptor with a live leader refuses other candidates, except during a transfer. A
    /// node that lost its link or was paused then cannot disrupt the group. If off, as in the
    /// papers, any node whose election timeout fires can take over.
    pub sticky_leader: bool,
    /// Whether a follower forwards its user's proposals to the leader. Off by default, because a
    /// client that contacts the leader directly saves a hop.
    pub forward_proposals: bool,
    /// Limits on what the node accepts, sends and keeps.
    pub bounds: Bounds,
    /// The safety rules in force.
    pub rules: R,
}

impl Config<Sound> {
    /// The defaults for `node` of a new cluster of `voters`.
    pub fn new(node: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, voters, Sound)
    }
}

impl<R> Config<R> {
    /// The upper limit for `max_uncommitted_bytes`.
    pub const MAX_UNCOMMITTED_BYTES: usize = 1 << 30;

    /// The default settings, with the safety rules `rules`.
    pub fn with_rules(node: NodeId, voters: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        Self::of(Part::founder(node, voters), rules)
    }

    /// The default settings for the node that `part` describes, with the safety rules `rules`.
    pub fn of(part: Part, rules: R) -> Self {
        Self {
            part,
            timing: Timing::default(),
            priority_takeover_ms: Some(5_000),
            sticky_leader: true,
            forward_proposals: false,
            bounds: Bounds::default(),
            rules,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.part.check()?;
        self.timing.check()?;
        self.bounds.check()?;
        ConfigError::among([
            (
                self.priority_takeover_ms.is_some_and(|wait_ms| wait_ms > MAX_TIMEOUT_MS),
                "priority_takeover_ms must be at most one day",
            ),
            (
                self.bounds.max_uncommitted_bytes > Self::MAX_UNCOMMITTED_BYTES,
                "max_uncommitted_bytes must be at most 1 GiB",
            ),
            (self.part.node > Ballot::LAST_PROPOSER, "node must be below 65536"),
        ])
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    /// For each limit, the last valid value passes and the first invalid one gives an error that
    /// names the setting. The shared settings have their own tests; one of each kind here shows
    /// that their checks are called.
    #[test]
    fn every_setting_is_validated_at_its_limit() {
        type Set = fn(&mut Config, u64);
        let day_ms = 86_400_000;
        let settings: [(&str, Set, u64, u64); 6] = [
            ("initial_voters", |config, to| config.part.node = NodeId(to), 3, 4),
            ("heartbeat_ms", |config, to| config.timing.heartbeat_ms = to, 1, 0),
            ("max_append_bytes", |config, to| config.bounds.max_append_bytes = to as usize, 1, 0),
            (
                "priority_takeover_ms",
                |config, to| config.priority_takeover_ms = Some(to),
                day_ms,
                day_ms + 1,
            ),
            (
                "max_uncommitted_bytes",
                |config, to| config.bounds.max_uncommitted_bytes = to as usize,
                1 << 30,
                (1 << 30) + 1,
            ),
            (
                "node",
                |config, to| (config.part.node, config.part.initial_voters) = (NodeId(to), None),
                65_535,
                65_536,
            ),
        ];
        for (name, set, passes, refused) in settings {
            let mut config = Config::new(NodeId(1), [1, 2, 3].map(NodeId));
            set(&mut config, passes);
            assert_eq!(config.check(), Ok(()), "{name} {passes}");
            set(&mut config, refused);
            let fault = config.check().expect_err(name).to_string();
            assert!(fault.starts_with(name), "{name} {refused}: {fault}");
        }
    }
}
