//! The settings of a ZAB node.

use core::time::Duration;

use synod_election::fle;
use synod_engine::quorum::Quorum;
use synod_engine::{ConfigError, NodeId, Sound};
use synod_log::{Bounds, MAX_TIMEOUT_MS, Part};

/// Upper limit for `max_epoch_entries`. A zxid's counter has 32 bits, and one batch of proposals
/// may exceed the setting a little.
const MAX_EPOCH_ENTRIES: u64 = (u32::MAX - (1 << 24)) as u64;

/// A node's settings. The defaults suit a cluster within one data centre on ordinary disks.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    /// The node's identity within its group.
    pub part: Part,
    /// Interval between heartbeats. Far above the round-trip time, far below `sync_limit_ms`.
    /// ZooKeeper pings twice in a `tickTime`.
    pub heartbeat_ms: u64,
    /// Timeout after which a follower with a silent leader, or a leader with a silent quorum,
    /// starts a new election. Several heartbeats, so that a lost or late one is not taken for a
    /// dead node. ZooKeeper's `syncLimit`, in milliseconds.
    pub sync_limit_ms: u64,
    /// Time after an election within which a quorum must accept the new epoch. Otherwise the
    /// elected node and its followers start a new election. Several times the length of an
    /// election, because a node that decides early waits for the rest. ZooKeeper's `initLimit`,
    /// except that it does not cover the synchronisation, which continues as long as both sides
    /// respond.
    pub init_limit_ms: u64,
    /// Time for which an election waits for a better vote: see [`fle::Config::finalize_ms`].
    pub finalize_ms: u64,
    /// Initial interval for resending a vote: see [`fle::Config::notify_min_ms`].
    pub notify_min_ms: u64,
    /// Maximum interval for resending a vote: see [`fle::Config::notify_max_ms`].
    pub notify_max_ms: u64,
    /// Number of entries after which an epoch ends and a new election is held, because a zxid's
    /// counter has 32 bits.
    pub max_epoch_entries: u64,
    /// Time for which a voter of higher priority must be responsive and up to date before it takes
    /// over. The wait grows for each voter of even higher priority, and after each failed takeover.
    /// The default is long enough that a restarted or flapping node moves leadership only once.
    /// `None` disables takeovers.
    pub priority_takeover_ms: Option<u64>,
    /// Whether a follower forwards its user's proposals to the leader, as ZooKeeper's servers do.
    /// On by default, so that a client can use any node.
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
            heartbeat_ms: 50,
            sync_limit_ms: 400,
            init_limit_ms: 1_000,
            finalize_ms: 50,
            notify_min_ms: 50,
            notify_max_ms: 1_000,
            max_epoch_entries: MAX_EPOCH_ENTRIES,
            priority_takeover_ms: Some(5_000),
            forward_proposals: true,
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
        self.bounds.check()?;
        self.election().check()?;
        ConfigError::among([
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (
                self.sync_limit_ms / 2 < self.heartbeat_ms,
                "sync_limit_ms must be at least twice heartbeat_ms",
            ),
            (self.sync_limit_ms > MAX_TIMEOUT_MS, "sync_limit_ms must be at most one day"),
            (
                self.init_limit_ms < self.sync_limit_ms,
                "init_limit_ms must be at least sync_limit_ms",
            ),
            (self.init_limit_ms > MAX_TIMEOUT_MS, "init_limit_ms must be at most one day"),
            (
                !(1..=MAX_EPOCH_ENTRIES).contains(&self.max_epoch_entries),
                "max_epoch_entries must be above 0, and 2^24 below what a counter of 32 bits holds",
            ),
            (
                self.priority_takeover_ms.is_some_and(|wait_ms| wait_ms > MAX_TIMEOUT_MS),
                "priority_takeover_ms must be at most one day",
            ),
        ])
    }

    /// The settings of the embedded election.
    pub(crate) fn election(&self) -> fle::Config {
        fle::Config {
            finalize_ms: self.finalize_ms,
            notify_min_ms: self.notify_min_ms,
            notify_max_ms: self.notify_max_ms,
            ..fle::Config::new(self.part.node, Quorum::default())
        }
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub(crate) fn sync_limit(&self) -> Duration {
        Duration::from_millis(self.sync_limit_ms)
    }

    pub(crate) fn init_limit(&self) -> Duration {
        Duration::from_millis(self.init_limit_ms)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn nothing_overflows() {
        let mut config = Config::new(NodeId(1), [1, 2, 3].map(NodeId));
        (config.heartbeat_ms, config.sync_limit_ms) = (u64::MAX, u64::MAX);
        assert!(config.check().is_err());
    }

    /// For each limit, the last valid value passes and the first invalid one gives an error that
    /// names the setting. The shared settings have their own tests; one of each kind here shows
    /// that their checks are called.
    #[test]
    fn every_setting_is_validated_at_its_limit() {
        type Set = fn(&mut Config, u64);
        let day_ms = 86_400_000;
        let settings: [(&str, Set, u64, u64); 13] = [
            ("heartbeat_ms", |config, to| config.heartbeat_ms = to, 1, 0),
            ("sync_limit_ms", |config, to| config.sync_limit_ms = to, 100, 99),
            (
                "sync_limit_ms",
                |config, to| (config.sync_limit_ms, config.init_limit_ms) = (to, to),
                day_ms,
                day_ms + 1,
            ),
            ("init_limit_ms", |config, to| config.init_limit_ms = to, 400, 399),
            ("init_limit_ms", |config, to| config.init_limit_ms = to, day_ms, day_ms + 1),
            ("finalize_ms", |config, to| config.finalize_ms = to, day_ms, day_ms + 1),
            ("notify_min_ms", |config, to| config.notify_min_ms = to, 1, 0),
            ("notify_max_ms", |config, to| config.notify_max_ms = to, 50, 49),
            ("max_epoch_entries", |config, to| config.max_epoch_entries = to, 1, 0),
            (
                "max_epoch_entries",
                |config, to| config.max_epoch_entries = to,
                (1 << 32) - 1 - (1 << 24),
                (1 << 32) - (1 << 24),
            ),
            (
                "priority_takeover_ms",
                |config, to| config.priority_takeover_ms = Some(to),
                day_ms,
                day_ms + 1,
            ),
            ("initial_voters", |config, to| config.part.node = NodeId(to), 3, 4),
            ("max_append_bytes", |config, to| config.bounds.max_append_bytes = to as usize, 1, 0),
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

    #[test]
    fn the_election_uses_the_settings_of_its_owner() {
        let mut config = Config::new(NodeId(2), [1, 2, 3].map(NodeId));
        (config.finalize_ms, config.notify_min_ms, config.notify_max_ms) = (1, 2, 3);
        let election = config.election();
        let timeouts = (election.finalize_ms, election.notify_min_ms, election.notify_max_ms);
        assert_eq!((election.node, timeouts), (NodeId(2), (1, 2, 3)));
    }
}
