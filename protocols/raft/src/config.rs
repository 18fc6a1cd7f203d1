//! The settings of a Raft node.

use synod_engine::{ConfigError, NodeId, Sound};
use synod_log::{Bounds, MAX_TIMEOUT_MS, Part, Timing};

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
    /// Number of idle heartbeats after which the leader and its group hibernate until the next
    /// activity. Intended for nodes with thousands of groups. Needs a driver that closes the links
    /// to dead or paused peers. `None` disables hibernation.
    pub hibernate_after_heartbeats: Option<u32>,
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
            hibernate_after_heartbeats: None,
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
                self.hibernate_after_heartbeats == Some(0),
                "hibernate_after_heartbeats must be above 0",
            ),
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
        let settings: [(&str, Set, u64, u64); 5] = [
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
                "hibernate_after_heartbeats",
                |config, to| config.hibernate_after_heartbeats = Some(to as u32),
                1,
                0,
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
