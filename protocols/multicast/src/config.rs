//! The settings of a member.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

/// Maximum overhead of a message that carries a packet, in bytes.
pub(crate) const HEADER_BYTES: usize = 72;

/// Maximum size of one cause or one range in a packet, in bytes.
pub(crate) const ENTRY_BYTES: usize = 8;

/// Maximum size of one member of the next view in a flush, in bytes.
const MEMBER_BYTES: usize = 20;

/// Maximum size of a flush's report on one member of the old view, without gaps, in bytes.
const STREAM_BYTES: usize = 8;

/// Maximum size of one gap in a list of packet numbers, in bytes.
const GAP_BYTES: usize = 4;

/// The settings of a member. Some must be equal on all members, as noted.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    /// This node.
    pub node: NodeId,
    /// The nodes to contact: all members of a fixed group, or any one member of an open group,
    /// which introduces the others. Nodes that are down cost almost nothing. The list may include
    /// this node.
    pub members: Arc<[NodeId]>,
    /// Interval between heartbeats. Replacing a failed sequencer takes about five intervals.
    pub heartbeat_ms: u64,
    /// Heartbeats of silence after which a member is removed. The timeout grows for a member that
    /// had long silences before.
    pub silent_heartbeats: u32,
    /// Minimum view size for sending. In a smaller view, messages stay queued. With 1, every side
    /// of a partition continues. With a majority of all members, at most one side does. Must be
    /// equal on all members.
    pub min_members: usize,
    /// Maximum number of members in a view.
    pub max_members: usize,
    /// Maximum size of an encoded message. The default fits into 1280 bytes with the IPv6 and
    /// transport headers, so it needs no IP fragmentation.
    pub max_message_bytes: usize,
    /// Maximum size of a payload; a larger one is refused. A payload that does not fit in one
    /// message is fragmented.
    pub max_payload_bytes: usize,
    /// Maximum total size of the payloads that wait to be sent. Further payloads are refused.
    pub max_backlog_bytes: usize,
    /// Maximum number of a member's packets in flight, that is, not acknowledged by all members.
    /// This bounds the memory that the others use for them. Must be equal on all members.
    pub window_packets: u64,
    /// Whether one datagram reaches all members (IP multicast). If so, large groups stagger their
    /// repair requests and send repairs to all. Otherwise a member requests a missing packet at
    /// once and gets its own reply.
    pub is_shared: bool,
    /// Whether every batch is acknowledged at once, and retransmitted if it is not. The loss of a
    /// last message is then detected within two round trips instead of a heartbeat. Costs one
    /// datagram per member and batch.
    pub acks_at_once: bool,
    /// Parity packets are sent while some member's packet loss exceeds this value. 100 disables
    /// them. Below the default, few packets wait for a repair anyway.
    pub parity_above_percent: u8,
    /// A member counts as slow after it has held up the others for this long.
    pub slow_ms: u64,
    /// The policy for slow members.
    pub slow: Slow,
    /// Number of recent messages that are replayed to members that join late or return. Must be
    /// equal on all members.
    pub past_messages: usize,
    /// The safety rules in force.
    pub rules: R,
}

/// The policy for a member that is too slow.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Slow {
    /// The other members wait for the slow one.
    Wait,
    /// The other members remove the slow one. It may rejoin, and misses the messages sent in
    /// between.
    Leave,
}

impl Config<Sound> {
    /// The default settings for `node`, which contacts `members`.
    pub fn new(node: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, members, Sound)
    }
}

impl<R> Config<R> {
    /// The default settings for `node`, which contacts `members` and follows `rules`.
    pub fn with_rules(node: NodeId, members: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        let mut members: Vec<_> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Self {
            node,
            members: members.into(),
            heartbeat_ms: 40,
            silent_heartbeats: 4,
            min_members: 1,
            max_members: 32,
            max_message_bytes: 1180,
            max_payload_bytes: 1 << 20,
            max_backlog_bytes: 4 << 20,
            window_packets: 512,
            is_shared: false,
            acks_at_once: false,
            parity_above_percent: 3,
            slow_ms: 1000,
            slow: Slow::Wait,
            past_messages: 0,
            rules,
        }
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        let least_bytes =
            self.max_members * (MEMBER_BYTES + STREAM_BYTES + GAP_BYTES) + HEADER_BYTES;
        ConfigError::among([
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (self.silent_heartbeats < 2, "silent_heartbeats must be at least 2"),
            (self.min_members == 0, "min_members must be above 0"),
            (self.max_members < self.min_members, "max_members must be at least min_members"),
            (self.max_members > 32, "max_members must be at most 32"),
            (
                self.max_message_bytes < least_bytes,
                "max_message_bytes must have room for 32 bytes of each of max_members, and 72",
            ),
            (self.max_message_bytes > 65_000, "max_message_bytes must fit in a datagram"),
            (
                self.max_backlog_bytes < self.max_payload_bytes,
                "max_backlog_bytes must have room for max_payload_bytes",
            ),
            (self.window_packets < 4, "window_packets must be at least 4"),
            (self.window_packets > 8192, "window_packets must be at most 8192"),
        ])
    }

    /// The heartbeat interval for a group of this size. Large groups use a longer one to limit
    /// traffic.
    pub(crate) fn heartbeat(&self, members: usize) -> Duration {
        Duration::from_millis(self.heartbeat_ms) * (1 + members as u32 / 16)
    }

    /// Maximum number of gaps in one repair request.
    pub(crate) fn max_runs(&self) -> usize {
        (self.max_message_bytes - HEADER_BYTES) / GAP_BYTES
    }

    /// Maximum number of gaps that a member of a group of this size accepts over all streams, so
    /// that one flush can list them all.
    pub(crate) fn max_gaps(&self, members: usize) -> usize {
        let taken = HEADER_BYTES + self.max_members * MEMBER_BYTES + members * STREAM_BYTES;
        self.max_message_bytes.saturating_sub(taken) / GAP_BYTES
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn defaults_are_valid_and_conflicting_settings_are_named() {
        let mut config = Config::new(NodeId(1), [2, 1].map(NodeId));
        assert_eq!(config.check(), Ok(()));
        config.max_message_bytes = 1000;
        assert!(config.check().unwrap_err().to_string().starts_with("max_message_bytes"));
    }

    #[test]
    fn a_member_names_all_its_gaps_in_one_message() {
        let config = Config::new(NodeId(1), []);
        for members in 1..=config.max_members {
            assert!(config.max_gaps(members) >= members);
        }
    }
}
