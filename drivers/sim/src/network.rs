//! Partitions, clogged links, and how long a message takes.

use std::ops::Range;

use synod_engine::NodeId;

use crate::Rng;
use crate::faults::Faults;
use crate::incarnations::Incarnations;
use crate::rng::mix;

#[derive(Debug, Default)]
pub(crate) struct Network {
    partition: Option<Cut>,
    /// Counts partitions, so that the end of one does not heal the next.
    partitions: u32,
    clogs: Vec<Clog>,
    incarnations: Incarnations,
}

/// The shape of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Cut {
    /// Nodes on different sides cannot communicate. `one_way` blocks only sends from side `true`.
    Sides { side: Vec<bool>, one_way: bool },
    /// Each marked node is isolated from all others.
    Alone { cut: Vec<bool> },
    /// Only neighbours in this order can communicate.
    Chain { place: Vec<u32> },
    /// Nodes can communicate only with the hub.
    Star { hub: u32 },
}

impl Cut {
    /// Whether nothing gets through from `from` to `to`.
    #[inline]
    pub(crate) fn blocks(&self, from: u32, to: u32) -> bool {
        match self {
            Self::Sides { side, one_way } => {
                let (from, to) = (side[from as usize], side[to as usize]);
                from != to && (from || !one_way)
            }
            Self::Alone { cut } => cut[from as usize] || cut[to as usize],
            Self::Chain { place } => place[from as usize].abs_diff(place[to as usize]) > 1,
            Self::Star { hub } => from != *hub && to != *hub,
        }
    }
}

#[derive(Debug)]
struct Clog {
    from: u32,
    to: u32,
    since: u64,
    until: u64,
}

impl Network {
    /// Starts a partition, replacing any other. Returns its number.
    pub(crate) fn part(&mut self, cut: Cut) -> u32 {
        self.partition = Some(cut);
        self.partitions += 1;
        self.partitions
    }

    /// The partition with this number, if it is still active.
    pub(crate) fn cut(&self, number: u32) -> Option<&Cut> {
        self.partition.as_ref().filter(|_| self.partitions == number)
    }

    /// Changes the shape of the partition with this number. Returns false if it is no longer
    /// active.
    pub(crate) fn reshape(&mut self, number: u32, cut: Cut) -> bool {
        let lasts = self.partitions == number && self.partition.is_some();
        if lasts {
            self.partition = Some(cut);
        }
        lasts
    }

    /// Ends the partition with this number. Returns false if it was no longer active.
    pub(crate) fn heal(&mut self, number: u32) -> bool {
        self.partitions == number && self.partition.take().is_some()
    }

    /// Ends every partition and every clog.
    pub(crate) fn heal_all(&mut self) {
        self.partition = None;
        self.clogs.clear();
    }

    /// Delays all messages that `from` sends to `to` during `within` until after that period.
    pub(crate) fn clog(&mut self, now: u64, from: u32, to: u32, within: Range<u64>) {
        self.clogs.retain(|clog| clog.until > now);
        self.clogs.push(Clog { from, to, since: within.start, until: within.end });
    }

    /// Whether nothing gets through from `from` to `to`.
    #[inline]
    pub(crate) fn blocks(&self, from: u32, to: u32) -> bool {
        self.partition.as_ref().is_some_and(|cut| cut.blocks(from, to))
    }

    /// The blocked links, by sender and receiver, where nodes are numbered as in `ids`.
    pub(crate) fn blocked(&self, ids: &[NodeId]) -> Vec<(NodeId, NodeId)> {
        let Some(cut) = &self.partition else { return Vec::new() };
        let nodes = || (0..).zip(ids.iter().copied());
        let pairs = nodes().flat_map(|from| nodes().map(move |to| (from, to)));
        let blocked = pairs.filter(|(from, to)| from != to && cut.blocks(from.0, to.0));
        blocked.map(|(from, to)| (from.1, to.1)).collect()
    }

    /// The incarnations that each node expects of its peers.
    pub(crate) fn incarnations(&mut self) -> &mut Incarnations {
        &mut self.incarnations
    }

    /// Whether `node` has the incarnation that `observer` expects.
    pub(crate) fn knows(&self, observer: u32, node: u32) -> bool {
        self.incarnations.knows(observer, node)
    }

    /// Whether either node refuses the other for falsely claiming to be the expected founding
    /// member.
    #[inline]
    pub(crate) fn refuses(&self, a: u32, b: u32) -> bool {
        self.incarnations.refuses(a, b) || self.incarnations.refuses(b, a)
    }

    /// A counter that changes when either node is wiped. Messages sent before a wipe are dropped.
    #[inline]
    pub(crate) fn generation(&self, from: u32, to: u32) -> u64 {
        self.incarnations.generation(from, to)
    }

    /// The arrival time of a message that is sent now.
    pub(crate) fn arrival(
        &self,
        now: u64,
        from: u32,
        to: u32,
        faults: &Faults,
        rng: &mut Rng,
    ) -> u64 {
        let low = faults.delay.low.as_nanos() as u64;
        let width = faults.delay.high.as_nanos() as u64 - low;
        let place = mix(faults.delay_salt, u64::from(from) << 32 | u64::from(to));
        let usual = low + ((u128::from(place) * u128::from(width)) >> 64) as u64;
        let mut at = now + usual + rng.below(faults.jitter + 1);
        for clog in &self.clogs {
            if clog.from == from && clog.to == to && clog.since <= now && clog.until > now {
                at += clog.until - now;
            }
        }
        at
    }
}
