//! The settings of a member.

use bytes::Bytes;
use synod_engine::{ConfigError, NodeId, SmallSet, Sound};

use crate::Member;

/// A node's identity, seeds and timeouts. The defaults suit one data centre.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    pub node: NodeId,
    /// This node's address for its peers: opaque bytes, at most [`Member::MAX_ADDRESS_BYTES`].
    pub address: Bytes,
    /// Nodes to contact at startup, and again while they are not alive. May include this node.
    pub seeds: SmallSet<NodeId>,
    /// The protocol period: one member is probed this often.
    pub period_ms: u64,
    /// Timeout of a direct probe, after which relays are asked. Should exceed the usual round trip.
    pub timeout_ms: u64,
    /// Number of relays for an indirect probe: SWIM's k.
    pub relays: usize,
    /// A confirmed suspicion lasts this many periods, times log10 of the group's size beyond ten members.
    pub suspicion_periods: u32,
    /// An unconfirmed suspicion lasts this many times longer. 1 turns this part of Lifeguard off.
    pub unconfirmed_factor: u32,
    /// Number of further accusers that confirm a suspicion fully: Lifeguard's K.
    pub confirmations: usize,
    /// Bad local health stretches period and timeout by at most this factor. 1 turns this part of Lifeguard off.
    pub max_slowdown: u32,
    /// Interval at which pending updates are sent without waiting for a probe.
    pub gossip_ms: u64,
    /// Number of members that receive each such gossip message.
    pub fanout: usize,
    /// Each update is sent this many times log2 of the group's size: SWIM's lambda.
    pub retransmits: u32,
    /// Periods between comparisons of member lists, which repair missed updates.
    pub sync_periods: u32,
    /// Maximum size of an encoded message. The default is below the 1200 bytes that pass any
    /// network unfragmented.
    pub max_packet_bytes: usize,
    /// Maximum number of other members that are alive or suspect. Further new members are ignored.
    pub max_members: usize,
    /// Maximum number of dead or left members that are remembered. Those that left are evicted
    /// first, then the oldest.
    pub max_departed: usize,
    /// The safety rules in force.
    pub rules: R,
}

impl Config<Sound> {
    /// The defaults for `node`, which joins through `seeds`.
    pub fn new(node: NodeId, seeds: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_rules(node, seeds, Sound)
    }
}

impl<R> Config<R> {
    /// The default settings, with the given safety `rules`.
    pub fn with_rules(node: NodeId, seeds: impl IntoIterator<Item = NodeId>, rules: R) -> Self {
        Self {
            node,
            address: Bytes::new(),
            seeds: seeds.into_iter().collect(),
            period_ms: 200,
            timeout_ms: 70,
            relays: 3,
            suspicion_periods: 4,
            unconfirmed_factor: 6,
            confirmations: 2,
            max_slowdown: 8,
            gossip_ms: 50,
            fanout: 3,
            retransmits: 2,
            sync_periods: 10,
            max_packet_bytes: 1100,
            max_members: 10_000,
            max_departed: 256,
            rules,
        }
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    /// [`ConfigError`], naming the setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.address.len() > Member::MAX_ADDRESS_BYTES, "address must have at most 128 bytes"),
            (!(1..=3_600_000).contains(&self.period_ms), "period_ms must be from 1 to 3600000"),
            (
                self.timeout_ms == 0 || self.timeout_ms >= self.period_ms / 2,
                "timeout_ms must be above 0 and below half of period_ms, or relays have no time",
            ),
            (
                !(1..=1000).contains(&self.suspicion_periods),
                "suspicion_periods must be from 1 to 1000",
            ),
            (
                !(1..=100).contains(&self.unconfirmed_factor),
                "unconfirmed_factor must be from 1 to 100",
            ),
            (self.confirmations > 7, "confirmations must be at most 7"),
            (self.max_slowdown == 0, "max_slowdown must be above 0"),
            (
                !(1..=self.period_ms).contains(&self.gossip_ms),
                "gossip_ms must be from 1 to period_ms",
            ),
            (self.fanout == 0, "fanout must be above 0"),
            (!(1..=100).contains(&self.retransmits), "retransmits must be from 1 to 100"),
            (self.sync_periods == 0, "sync_periods must be above 0"),
            (self.max_packet_bytes < 700, "max_packet_bytes must be at least 700"),
            (self.max_members == 0, "max_members must be above 0"),
            (self.max_departed == 0, "max_departed must be above 0"),
        ])
    }
}
