//! Compares the replicas of each group, and replaces one that differs from a majority.
//!
//! A member whose timer is due asks the leader for a *round*. The leader names an index. Each member
//! freezes its state there, hashes it in the background, and reports the digest. The leader sends all
//! digests to all members, and each judges its own replica. Nothing is written to the log.
//!
//! A replica that differs from a majority is *rejected*. It stops applying and serving, fetches the
//! state of a member of that majority, and continues from there. Its log and its votes are not affected.
//!
//! Replicas that differ without a majority are *disputed*, and keep serving. A member that installs the
//! state of another is a *copy*. It is judged, but has no vote until all members have agreed once.
//! [`synod_replica::comparison`] has these rules.
//!
//! | file | contents |
//! |---|---|
//! | [`message`] | the messages between members |
//! | [`rounds`], [`replace`] | the core's part in comparing, and in replacing |
//! | [`lane`], [`worker`] | the parts of the apply threads, and of the thread that hashes and sends states |
//! | [`marker`] | the files that keep a replica rejected, disputed or a copy across restarts |
//! | [`kept`] | the states that differed when they were replaced |
//! | [`board`] | the published results and the metrics |

pub(crate) mod board;
pub(crate) mod kept;
pub(crate) mod lane;
mod marker;
mod message;
mod replace;
mod rounds;
pub(crate) mod worker;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use synod_consensus::Snapshot;
use synod_engine::{GroupId, Instant, NodeId, SmallMap, Sound};
use synod_replica::comparison::Standing;

use crate::AnySeed;
use crate::api::groups::GroupSlot;
use crate::blobs::BlobPin;
use crate::core::Core;
use crate::core::inbox::Arrived;
use crate::transport::{Net, kind};
use board::Board;
use kept::Kept;
use lane::{Handover, Step};
use marker::Marker;
use message::{Digest, Message, RoundId};
use replace::Replacement;
use rounds::{Joined, Round};

/// The longest time from a node's start to its first request for a comparison. The snapshot on its disk
/// may be of a wrong state, so the node waits only for its links to open.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// The first pause after a comparison without agreement. It doubles, up to the interval.
const MIN_RETRY: Duration = Duration::from_secs(1);
/// Time for which a replica that is compared at its start waits for a round to begin.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between looks at a round or a replacement that is under way.
const POLL: Duration = Duration::from_millis(50);

/// The times at which a node has the replicas of a group compared. It also takes part in the
/// comparisons that other members ask for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CompareSchedule {
    /// The time between two comparisons. With `None`, the node asks for none. The default is an hour.
    pub interval: Option<Duration>,
    /// Whether the node refuses clients after its start until its replica was compared. It serves
    /// anyway if no comparison begins within 10 s.
    pub is_at_start: bool,
}

impl Default for CompareSchedule {
    fn default() -> Self {
        Self { interval: Some(Duration::from_hours(1)), is_at_start: false }
    }
}

/// The degree to which a node relies on its replica of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Trust {
    #[default]
    Trusted,
    /// The replica waits for its comparison at the start.
    Unchecked,
    /// The state differs from that of another member, and no majority decides between them.
    Disputed,
    /// The state differs from that of a majority. The ports stay open for a moment, so that the state
    /// machine can give its watchers the reason.
    Outvoted,
    /// The state differs, and the ports send their clients away.
    Rejected,
    /// The state is replaced, but the snapshot on disk is still the old one.
    Unsaved,
}

impl Trust {
    /// Whether clients are refused.
    pub(crate) fn is_withheld(self) -> bool {
        matches!(self, Self::Unchecked | Self::Outvoted | Self::Rejected)
    }

    fn is_wrong(self) -> bool {
        matches!(self, Self::Outvoted | Self::Rejected)
    }

    /// The kind of frame that offers the snapshot to a peer, if it may be sent.
    pub(crate) fn snapshot_offer(self) -> Option<u8> {
        match self {
            Self::Trusted | Self::Unchecked => Some(kind::OFFER),
            Self::Disputed => Some(kind::DISPUTED_OFFER),
            Self::Outvoted | Self::Rejected | Self::Unsaved => None,
        }
    }
}

pub(crate) enum Input {
    /// An operator has asked at this time for a comparison of all groups.
    Asked(std::time::Instant),
    Message {
        from: NodeId,
        group: GroupId,
        message: Message,
    },
    /// This node's digest has ended, after the time `took`.
    Digested {
        slot: GroupSlot,
        round: RoundId,
        digest: Option<Digest>,
        took: Duration,
    },
    /// A message for the log has arrived with a peer's snapshot.
    Snapshot {
        arrived: Box<Arrived>,
        is_source_disputed: bool,
    },
    /// A peer's state has arrived.
    State {
        slot: GroupSlot,
        from: NodeId,
        snapshot: Snapshot,
        claim: BlobPin,
    },
    /// The attempt to install a peer's state has ended.
    Installed {
        slot: GroupSlot,
        result: Result<(), lane::InstallError>,
    },
}

/// The core's state for all groups that are compared.
pub(crate) struct Comparisons {
    pub(crate) board: Arc<Board>,
    groups: SmallMap<GroupSlot, Check>,
    /// No group has a deadline before this time.
    deadline: Option<Instant>,
}

/// The core's state for one group.
struct Check {
    slot: GroupSlot,
    group: GroupId,
    schedule: CompareSchedule,
    marker: Marker,
    dispute_marker: Marker,
    copy_marker: Marker,
    kept: Kept,
    /// Set while the replica is a copy. Only a round that begins later can end that.
    copied_at: Option<std::time::Instant>,
    /// Whether the replica is a copy of a disputed one, and has not been judged since.
    is_source_disputed: bool,
    /// The time of the next request for a round.
    due: Option<Instant>,
    /// The pause after the next comparison without agreement.
    retry: Duration,
    /// The time of an operator's request that no round has answered yet.
    asked: Option<std::time::Instant>,
    /// The round in which this node takes part.
    joined: Option<Joined>,
    /// The round that this node leads.
    round: Option<Round>,
    replacement: Option<Replacement>,
    /// The time of the next look at the round or the replacement.
    poll_at: Option<Instant>,
}

impl Comparisons {
    /// Reads the markers in `dir`, and registers the metrics. `seeds` is in index order.
    pub(crate) fn new(
        dir: &Path,
        net: &Net,
        seeds: &[AnySeed],
        registry: &mut Registry,
    ) -> io::Result<Self> {
        let board = Arc::new(Board::new(registry));
        let mut groups = SmallMap::new();
        for (slot, seed) in seeds.iter().enumerate().filter(|(_, seed)| seed.service.is_compared())
        {
            let marker = Marker::new(dir, "rejected", seed.group, &net.identity);
            let replacement = marker.read()?.map(Replacement::new);

            // Replicas that are not meant to be equal end their dispute by switching comparisons off.
            let dispute_marker = Marker::new(dir, "disputed", seed.group, &net.identity);
            if replacement.is_some() || seed.compare.interval.is_none() {
                dispute_marker.remove()?;
            }
            let standing = match dispute_marker.read()? {
                _ if replacement.is_some() => Standing::Differs,
                Some(others) => Standing::Disputed(others),
                None => Standing::Unknown,
            };
            let kept = Kept::open(dir, seed.group, net.store.clone())?;
            board.add(GroupSlot(slot), seed, standing, kept.clone());

            let copy_marker = Marker::new(dir, "copied", seed.group, &net.identity);
            let copied_at = copy_marker.read()?.map(|_| std::time::Instant::now());
            let check = Check {
                slot: GroupSlot(slot),
                group: seed.group,
                schedule: seed.compare,
                marker,
                dispute_marker,
                copy_marker,
                kept,
                copied_at,
                is_source_disputed: false,
                due: None,
                retry: MIN_RETRY,
                asked: None,
                joined: None,
                round: None,
                replacement,
                poll_at: None,
            };
            groups.insert(GroupSlot(slot), check);
        }
        Ok(Self { board, groups, deadline: None })
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

impl Check {
    /// Makes the replica a copy. Returns what its lane must do before the state is replaced.
    fn become_copy(&mut self, board: &Board, is_source_disputed: bool) -> Handover {
        self.copied_at = Some(std::time::Instant::now());
        self.is_source_disputed = is_source_disputed;
        let standing = board.standing(self.slot).expect("the group is compared");
        let kept = standing.must_keep(is_source_disputed, Sound).then(|| self.kept.clone());
        Handover { copy_marker: self.copy_marker.clone(), kept }
    }

    fn deadline(&self) -> Option<Instant> {
        self.due.into_iter().chain(self.poll_at).min()
    }
}

impl Core {
    /// Sets the first timers. Must precede the start of the logs, so that a replica that was rejected
    /// in an earlier run applies no entry.
    pub(crate) fn start_comparisons(&mut self, now: Instant) {
        self.with_checks(now, |core, check| {
            check.due = check.schedule.interval.map(|interval| now + interval.min(FIRST_DELAY));
            if check.replacement.is_some() {
                core.reject(now, check, "as an earlier run of the node has found");
            } else if core.comparisons.board.is_disputed(check.slot) {
                check.due = Some(now);
            } else if check.schedule.is_at_start {
                core.set_trust(now, check.slot, Trust::Unchecked);
                check.due = Some(now);
            } else if check.copied_at.is_some() {
                check.due = check.schedule.interval.map(|_| now);
            }
        });
    }

    /// Does the work that is due. Must follow the turn's flush.
    pub(crate) fn run_comparisons(&mut self, now: Instant) {
        if self.comparisons.deadline.take_if(|deadline| *deadline <= now).is_none() {
            return;
        }
        self.with_checks(now, |core, check| {
            if check.poll_at.take_if(|at| *at <= now).is_some() {
                core.advance_round(now, check);
                core.advance_replacement(now, check);
            }
            if check.due.is_some_and(|due| due <= now) {
                core.request_round(now, check);
            }
        });
        self.flush(now);
    }

    pub(crate) fn take_compare(&mut self, now: Instant, input: Input) {
        match input {
            Input::Asked(at) => self.with_checks(now, |_, check| {
                check.asked = check.asked.max(Some(at));
                check.due = Some(now);
            }),
            Input::Message { from, group, message } => {
                let slot = self.shared.net.groups.slot(group);
                match (slot.filter(|slot| self.comparisons.groups.contains_key(slot)), message) {
                    (Some(slot), message) => {
                        self.with_check(now, slot, |core, check| {
                            core.take_compare_message(now, check, from, message);
                        });
                    }
                    // The leader need not wait for a member on which the service is switched off.
                    (None, Message::Begin { round, .. }) => {
                        let digest = Some(Digest::SWITCHED_OFF);
                        self.send_compare(from, group, &Message::Report { round, digest });
                    }
                    (None, _) => {}
                }
            }
            Input::Digested { slot, round, digest, took } => {
                self.with_check(now, slot, |core, check| {
                    core.report_digest(now, check, round, digest, took);
                });
            }
            Input::Snapshot { arrived, is_source_disputed } => {
                self.take_snapshot(now, arrived, is_source_disputed);
            }
            Input::State { slot, from, snapshot, claim } => {
                self.with_check(now, slot, |core, check| {
                    core.take_state(check, from, snapshot, claim);
                });
            }
            Input::Installed { slot, result } => {
                self.with_check(now, slot, |core, check| core.state_installed(now, check, result));
            }
        }
    }

    /// Makes the replica a copy, and then lets the log have the snapshot.
    fn take_snapshot(&mut self, now: Instant, arrived: Box<Arrived>, is_source_disputed: bool) {
        if !self.comparisons.groups.contains_key(&arrived.slot) {
            return self.inbox.put(|arrivals| arrivals.messages.push_back(*arrived));
        }
        self.with_check(now, arrived.slot, |core, check| {
            let handover = check.become_copy(&core.comparisons.board, is_source_disputed);
            core.input(check.slot).user.compare(Step::Receive(handover, arrived));

            // The group lacks a vote until all members agree. An early round also finds a wrong
            // source before the next member copies it.
            check.retry = MIN_RETRY;
            if check.schedule.interval.is_some() {
                check.due = check.due.into_iter().chain([now + MIN_RETRY]).min();
            }
        });
    }

    fn take_compare_message(
        &mut self,
        now: Instant,
        check: &mut Check,
        from: NodeId,
        message: Message,
    ) {
        // Another incarnation of a member counts in no quorum, and so in no majority of digests.
        if self.groups[check.slot.0].own.strange.contains(&from) {
            return;
        }
        match message {
            Message::Request => self.begin_round(now, check),
            Message::Begin { round, index } => self.join_round(now, check, from, round, index),
            Message::Report { round, digest } => self.take_report(now, check, from, round, digest),
            Message::Result { round, digests } => self.take_result(now, check, round, &digests),
            Message::Fetch { min_index } => self.supply_state(check, from, min_index),
        }
    }

    /// Runs `step` for the group at `slot`, if it is compared, and keeps its trust and its timers.
    fn with_check(
        &mut self,
        now: Instant,
        slot: GroupSlot,
        step: impl FnOnce(&mut Self, &mut Check),
    ) {
        let Some(mut check) = self.comparisons.groups.remove(&slot) else { return };
        step(self, &mut check);
        if check.is_source_disputed || self.comparisons.board.is_disputed(slot) {
            self.change_trust(now, &check, Trust::Trusted, Trust::Disputed);
        } else {
            self.change_trust(now, &check, Trust::Disputed, Trust::Trusted);
        }

        if check.round.is_some() || check.replacement.is_some() {
            check.poll_at.get_or_insert(now + POLL);
        }
        self.comparisons.deadline =
            self.comparisons.deadline.into_iter().chain(check.deadline()).min();
        self.comparisons.groups.insert(slot, check);
    }

    fn with_checks(&mut self, now: Instant, mut step: impl FnMut(&mut Self, &mut Check)) {
        for slot in Vec::from_iter(self.comparisons.groups.keys().copied()) {
            self.with_check(now, slot, &mut step);
        }
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.shared.links.get(&peer).is_some_and(|link| link.outbox.is_open())
    }

    /// The other members that hold a state of the group at `slot`.
    fn other_replicas(&self, slot: GroupSlot) -> impl Iterator<Item = NodeId> {
        let members = &self.groups[slot.0].own.members;
        let nodes = members.iter().map(|member| member.node);
        nodes.filter(|node| *node != self.shared.net.me && !members.is_arbiter(*node))
    }

    /// Sends a message if the peer is connected. Timers make up for a lost one.
    fn send_compare(&self, to: NodeId, group: GroupId, message: &Message) {
        if let Some(link) = self.shared.links.get(&to) {
            link.outbox.push_control(kind::COMPARE, &(group, message));
        }
    }
}
