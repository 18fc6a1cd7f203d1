//! A node's hot and cold rumors, and their transitions at the end of a round.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, Random};

use crate::{Config, Judgement, Rules, Stop};

/// A rumor's overhead in a packet: its id, its length and its verdict in the feedback, rounded up.
pub(crate) const RUMOR_OVERHEAD_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RumorId {
    pub origin: NodeId,
    /// A random number, because a counter would not survive a restart of the origin.
    pub number: u64,
}

/// A rumor. Reference-counted; never copied inside a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Rumor {
    pub id: RumorId,
    pub content: Bytes,
}

impl Rumor {
    /// The rumor's size in a packet, including overhead.
    pub fn size_bytes(&self) -> usize {
        self.content.len() + RUMOR_OVERHEAD_BYTES
    }
}

impl fmt::Display for RumorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:04x}", self.origin, self.number >> 48)
    }
}

#[derive(Clone, Default, Hash)]
pub(crate) struct Rumors {
    hot: BTreeMap<RumorId, Hot>,
    cold: BTreeSet<RumorId>,
    /// The cold rumors, in the order in which they became cold.
    oldest: VecDeque<RumorId>,
}

#[derive(Clone, Hash)]
struct Hot {
    rumor: Rumor,
    /// Whether the rumor arrived in the current round. It then still counts as new and is not
    /// spread yet.
    fresh: bool,
    /// Consecutive rounds of useless sends.
    useless: u32,
    sent: Sent,
}

/// The outcome of sending a rumor in the current round.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Sent {
    /// Not sent, or no feedback received.
    Nobody,
    /// Sent only to nodes that knew it, or sent blindly.
    Useless,
    /// Sent to at least one node that did not know it.
    Useful,
}

/// The outcome of receiving a rumor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reception {
    /// The rumor is new. `forgot` is the rumor evicted to make room, if any.
    First { forgot: Option<RumorId> },
    /// The rumor first arrived earlier in the current round.
    Again,
    /// The rumor is known from an earlier round.
    Known,
    /// The node is full, or the rumor is too large.
    NoRoom,
}

impl Rumors {
    /// Stores a rumor, if there is room.
    pub(crate) fn receive<R: Rules>(&mut self, config: &Config<R>, rumor: Rumor) -> Reception {
        if let Some(hot) = self.hot.get(&rumor.id) {
            return if hot.fresh { Reception::Again } else { Reception::Known };
        }
        if self.cold.contains(&rumor.id) {
            return Reception::Known;
        }
        if rumor.content.len() > config.max_rumor_bytes {
            return Reception::NoRoom;
        }
        let full = self.hot.len() + self.cold.len() >= config.max_rumors
            && config.rules.memory_is_bounded();
        let forgot = if full { self.oldest.pop_front() } else { None };
        match forgot {
            Some(oldest) => self.cold.remove(&oldest),
            None if full => return Reception::NoRoom,
            None => false,
        };
        let id = rumor.id;
        self.hot.insert(id, Hot { rumor, fresh: true, useless: 0, sent: Sent::Nobody });
        Reception::First { forgot }
    }

    /// Selects the rumors for one message, fewest useless rounds first, as many as fit. Skips those
    /// in `except` and those received in this round.
    pub(crate) fn select<R: Rules>(&mut self, config: &Config<R>, except: &[Rumor]) -> Vec<Rumor> {
        let is_eligible =
            |hot: &Hot| !hot.fresh && !except.iter().any(|excluded| excluded.id == hot.rumor.id);
        let mut ready: Vec<_> = self.hot.values_mut().filter(|hot| is_eligible(hot)).collect();
        ready.sort_by_key(|hot| hot.useless);
        let mut size_bytes = 0;
        let fitting = ready.into_iter().take_while(|hot| {
            size_bytes += hot.rumor.size_bytes();
            size_bytes <= config.max_packet_bytes || !config.rules.packets_are_bounded()
        });
        let blind = config.judgement == Judgement::Blind;
        let sent = fitting.map(|hot| {
            if blind {
                hot.sent = Sent::Useless;
            }
            hot.rumor.clone()
        });
        sent.collect()
    }

    /// Records whether a rumor was new to a peer.
    pub(crate) fn judged(&mut self, id: RumorId, news: bool) {
        if let Some(hot) = self.hot.get_mut(&id).filter(|hot| !hot.fresh) {
            hot.sent = if news || hot.sent == Sent::Useful { Sent::Useful } else { Sent::Useless };
        }
    }

    /// Ends the round: fresh rumors become ready to send, and rumors that meet the stop condition
    /// become cold.
    pub(crate) fn end_round<R: Rules>(&mut self, config: &Config<R>, random: &mut Random) {
        let Self { hot, cold, oldest, .. } = self;
        hot.retain(|id, hot| {
            hot.fresh = false;
            if hot.stays_hot(config.stop, random) {
                return true;
            }
            if config.rules.cold_is_remembered() {
                cold.insert(*id);
                oldest.push_back(*id);
            }
            false
        });
    }

    pub(crate) fn knows(&self, id: RumorId) -> bool {
        self.hot.contains_key(&id) || self.cold.contains(&id)
    }

    pub(crate) fn is_hot(&self, id: RumorId) -> bool {
        self.hot.contains_key(&id)
    }

    pub(crate) fn hot(&self) -> usize {
        self.hot.len()
    }

    pub(crate) fn cold(&self) -> usize {
        self.cold.len()
    }
}

impl Hot {
    /// Applies the round's outcome. Returns whether the rumor stays hot.
    fn stays_hot(&mut self, stop: Stop, random: &mut Random) -> bool {
        match (core::mem::replace(&mut self.sent, Sent::Nobody), stop) {
            (Sent::Nobody, _) => true,
            (Sent::Useful, _) => {
                self.useless = 0;
                true
            }
            (Sent::Useless, stop) => {
                self.useless = self.useless.saturating_add(1);
                match stop {
                    Stop::Coin(k) => random.below(u64::from(k)) > 0,
                    Stop::Counter(k) => self.useless < k,
                }
            }
        }
    }
}
