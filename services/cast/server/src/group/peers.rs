//! The other members: their addresses, their multicast reachability, and their current
//! incarnations.

use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap};

use super::datagram::{From, Notice};

/// For this long after a member's last datagram, no other incarnation can replace it.
const PRESENT: Duration = Duration::from_secs(1);

/// Multicast counts as reaching a member for this long after its last reply to a probe.
const REACHED: Duration = Duration::from_millis(3_500);

/// Interval between the first multicast probes. `PROBE_LATER` applies after them.
const PROBE_FIRST: Duration = Duration::from_millis(100);
const PROBE_LATER: Duration = Duration::from_secs(1);

/// Interval between two [`Notice::Lossy`] to one member.
const WARN_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct Peers {
    me: From,
    group: Option<SocketAddr>,
    peers: SmallMap<NodeId, Peer>,
    probes: u32,
    probe_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// `None` while the peer's name has not resolved and no datagram has arrived from it.
    address: Option<SocketAddr>,
    /// The current incarnation, with the time and source of its last datagram.
    now: Option<(u64, Instant, SocketAddr)>,
    /// The previous incarnation, whose datagrams are ignored.
    past: Option<u64>,
    /// Another incarnation seen while the current one was active, and the time it was first seen.
    rival: Option<(u64, Instant)>,
    reached_at: Option<Instant>,
    /// The timeout that the injected faults of this peer need.
    silence: Duration,
    /// Time of the last [`Notice::Lossy`] to this peer.
    warned_at: Option<Instant>,
}

/// The classification of a datagram by its sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// From the current incarnation of this peer.
    Peer(NodeId),
    /// From the local member, or from an incarnation that is not the current one.
    Old,
    /// From another group or an unknown member.
    Unknown,
    /// From the later of two processes that run as one member. It gets this notice.
    Taken(Notice),
}

impl Peers {
    pub(crate) fn new(
        me: From,
        group: Option<SocketAddr>,
        addresses: impl IntoIterator<Item = (NodeId, Option<SocketAddr>)>,
    ) -> Self {
        let peer = |address| Peer { address, ..Peer::default() };
        let peers = addresses.into_iter().map(|(node, address)| (node, peer(address))).collect();
        Self { me, group, peers, probes: 0, probe_at: Instant::START }
    }

    /// Classifies a datagram by its sender, and updates that peer's record.
    pub(crate) fn classify(&mut self, now: Instant, from: From, source: SocketAddr) -> Origin {
        if from.group != self.me.group {
            return Origin::Unknown;
        }
        if from.member == self.me.member {
            // If this is a duplicate process, the other members decide which came first.
            return Origin::Old;
        }
        let node = NodeId(from.member.into());
        let Some(peer) = self.peers.get_mut(&node) else { return Origin::Unknown };
        if peer.past == Some(from.incarnation) {
            return Origin::Old;
        }
        match peer.now {
            Some((incarnation, last_seen, by)) if incarnation != from.incarnation => {
                if now.since(last_seen) < PRESENT {
                    // The first incarnation may have just ended. A datagram from it after the
                    // rival's shows that it has not, unless both have the same address, which makes
                    // that a late datagram.
                    let (rival, since) = *peer.rival.get_or_insert((from.incarnation, now));
                    return match last_seen > since && rival == from.incarnation && by != source {
                        true => Origin::Taken(Notice::Taken { incarnation: from.incarnation, by }),
                        false => Origin::Old,
                    };
                }
                (peer.past, peer.rival, peer.reached_at) = (Some(incarnation), None, None);
                (peer.silence, peer.warned_at) = (Duration::ZERO, None);
            }
            Some(_) | None => {}
        }
        peer.now = Some((from.incarnation, now, source));
        peer.address.get_or_insert(source);
        Origin::Peer(node)
    }

    /// Whether `source` is the configured address of the member that `from` names, or the source
    /// of its last accepted datagram. The two differ behind address translation.
    pub(crate) fn is_at(&self, from: From, source: SocketAddr) -> bool {
        let Some(peer) = self.peers.get(&NodeId(from.member.into())) else { return false };
        let mut known = peer.address.into_iter().chain(peer.now.map(|(_, _, source)| source));
        known.any(|known| known.ip() == source.ip() && known.port() == source.port())
    }

    /// Whether a datagram at the multicast address comes from outside this group. A member at an
    /// unexpected address becomes known by its unicast datagrams, which another group never sends here.
    pub(crate) fn is_foreign(&self, from: From, source: SocketAddr) -> bool {
        from != self.me && !self.is_at(from, source)
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.peers.get(&node)?.address
    }

    /// Records that a multicast probe reached a member.
    pub(crate) fn reached(&mut self, now: Instant, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.reached_at = Some(now);
        }
    }

    /// Records how long the injected faults of a member may make it seem silent.
    pub(crate) fn set_silence(&mut self, node: NodeId, silence: Duration) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.silence = silence;
        }
    }

    /// The longest silence that a member has announced. Members that are silent for twice as long no longer count.
    pub(crate) fn longest_silence(&self, now: Instant) -> Duration {
        let is_alive =
            |peer: &&Peer| peer.now.is_some_and(|(_, at, _)| now.since(at) < peer.silence * 2);
        self.peers.values().filter(is_alive).map(|peer| peer.silence).max().unwrap_or_default()
    }

    /// The address of a member, if another notice of this member's injected faults is due for it.
    pub(crate) fn warns(&mut self, now: Instant, node: NodeId) -> Option<SocketAddr> {
        let peer = self.peers.get_mut(&node)?;
        if peer.warned_at.is_some_and(|at| now.since(at) < WARN_EVERY) {
            return None;
        }
        peer.warned_at = Some(now);
        peer.address
    }

    /// Fills `destinations` with the destinations that cover `nodes`: the multicast address if it
    /// reaches at least two, and unicast addresses for the others.
    pub(crate) fn destinations(
        &self,
        now: Instant,
        nodes: &[NodeId],
        destinations: &mut Vec<SocketAddr>,
    ) {
        destinations.clear();
        let peers = || nodes.iter().filter_map(|node| self.peers.get(node));
        let is_reached = |peer: &&Peer| peer.reached_at.is_some_and(|at| now.since(at) < REACHED);
        let group = self.group.filter(|_| peers().filter(is_reached).count() > 1);
        destinations.extend(group);
        destinations.extend(
            peers().filter(|it| group.is_none() || !is_reached(it)).filter_map(|it| it.address),
        );
    }

    /// Returns the multicast address if a probe is due, and schedules the next one.
    pub(crate) fn probes(&mut self, now: Instant) -> Option<SocketAddr> {
        let group = self.group.filter(|_| now >= self.probe_at)?;
        self.probes += 1;
        self.probe_at = now + if self.probes < 10 { PROBE_FIRST } else { PROBE_LATER };
        Some(group)
    }

    /// The time of the next multicast probe.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.group.map(|_| self.probe_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: From = From { group: 7, member: 0, incarnation: 1 };
    const N1: NodeId = NodeId(1);

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    const fn ms(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn peers(group: Option<SocketAddr>) -> Peers {
        Peers::new(ME, group, [(N1, Some(at(1))), (NodeId(2), Some(at(2))), (NodeId(3), None)])
    }

    #[test]
    fn the_later_of_two_processes_with_one_id_is_rejected() {
        let mut peers = peers(None);
        let [first, second] = [10, 20].map(|incarnation| From { member: 1, incarnation, ..ME });
        assert_eq!(peers.classify(ms(0), first, at(1)), Origin::Peer(N1));
        assert_eq!(peers.classify(ms(100), second, at(9)), Origin::Old, "the first may have ended");
        assert_eq!(peers.classify(ms(200), first, at(1)), Origin::Peer(N1));
        let taken = Notice::Taken { incarnation: 20, by: at(1) };
        assert_eq!(peers.classify(ms(300), second, at(9)), Origin::Taken(taken));
    }

    #[test]
    fn a_late_datagram_of_the_old_incarnation_does_not_reject_the_new_one() {
        let mut peers = peers(None);
        let [first, second] = [10, 20].map(|incarnation| From { member: 1, incarnation, ..ME });
        for (time, from) in [(0, first), (100, second), (200, first)] {
            peers.classify(ms(time), from, at(1));
        }
        assert_eq!(peers.classify(ms(300), second, at(1)), Origin::Old);
        assert_eq!(peers.classify(ms(1_200), second, at(1)), Origin::Peer(N1));
    }

    #[test]
    fn a_restarted_member_replaces_its_old_incarnation_permanently() {
        let mut peers = peers(None);
        let [first, second] = [10, 20].map(|incarnation| From { member: 1, incarnation, ..ME });
        assert_eq!(peers.classify(ms(0), first, at(1)), Origin::Peer(N1));
        assert_eq!(peers.classify(ms(500), second, at(1)), Origin::Old);
        assert_eq!(peers.classify(ms(1_000), second, at(1)), Origin::Peer(N1));
        assert_eq!(peers.classify(ms(9_000), first, at(1)), Origin::Old, "replayed");
        assert_eq!(peers.classify(ms(0), From { group: 8, ..first }, at(1)), Origin::Unknown);
        assert_eq!(peers.classify(ms(0), From { member: 9, ..first }, at(1)), Origin::Unknown);
        assert_eq!(peers.classify(ms(0), ME, at(0)), Origin::Old);
    }

    #[test]
    fn members_that_multicast_reaches_get_no_unicast_copy() {
        let group = ([239, 255, 0, 1], 9).into();
        let mut peers = peers(Some(group));
        let all = [N1, NodeId(2), NodeId(3)];
        let destinations = |peers: &Peers, now| {
            let mut destinations = Vec::new();
            peers.destinations(now, &all, &mut destinations);
            destinations
        };
        assert_eq!(destinations(&peers, ms(0)), [at(1), at(2)], "nobody knows where the third is");
        peers.classify(ms(0), From { member: 3, incarnation: 5, ..ME }, at(3));
        peers.reached(ms(0), N1);
        assert_eq!(
            destinations(&peers, ms(1)),
            [at(1), at(2), at(3)],
            "one copy is no more than a cast"
        );
        peers.reached(ms(0), NodeId(2));
        assert_eq!(destinations(&peers, ms(1)), [group, at(3)]);
        assert_eq!(
            destinations(&peers, ms(5_000)),
            [at(1), at(2), at(3)],
            "the probe replies have expired"
        );
        assert_eq!((peers.probes(ms(0)), peers.probes(ms(1))), (Some(group), None));
    }
}
