//! The core's part in replacing a rejected replica, and in supplying the state for a peer's.

use std::time::Duration;

use synod_consensus::{Index, Snapshot};
use synod_engine::{Blob, Instant, NodeId, Position};
use tracing::{info, warn};

use super::lane::InstallError;
use super::lane::Step;
use super::message::Message;
use super::{Check, Trust};
use crate::blobs::BlobPin;
use crate::core::Core;

/// The first and the longest interval between requests for a peer's state.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FETCH_INTERVAL: Duration = Duration::from_secs(32);
/// Number of requests to one peer before the next is asked. A large state takes time to write.
const FETCHES_PER_PEER: usize = 4;
/// Time in which the watchers of a rejected replica get their last message.
const NOTICE_TIME: Duration = Duration::from_millis(200);
/// Interval between attempts to write the new snapshot.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Replacement {
    /// The majority whose state this replica gets.
    majority: Vec<NodeId>,
    phase: Phase,
    /// The apply thread has not gone beyond this entry. Set by the first request.
    min_index: Option<Index>,
    fetches: usize,
    /// Number of repeated attempts to keep the rejected state.
    keeps: usize,
    next_fetch: Instant,
    next_attempt: Instant,
}

enum Phase {
    Fetching,
    /// A peer's state waits until this node's log has committed the entries in it.
    Received(Snapshot, BlobPin),
    Installing,
    /// The state is replaced. The snapshot on disk is not.
    Installed,
    /// A snapshot is being written, in place of this one.
    Writing(Option<Blob>),
    /// The checkpoint that names the new snapshot waits for the disk.
    Syncing(Position),
}

impl Replacement {
    pub(super) fn new(majority: Vec<NodeId>) -> Self {
        Self {
            majority,
            phase: Phase::Fetching,
            min_index: None,
            fetches: 0,
            keeps: 0,
            next_fetch: Instant::START,
            next_attempt: Instant::START,
        }
    }
}

impl Core {
    /// Takes the replica out of service for the replacement that `check` has just got.
    pub(super) fn reject(&mut self, now: Instant, check: &mut Check, why: &str) {
        let replacement = check.replacement.as_ref().expect("a rejected replica is replaced");
        let step = Step::Reject {
            marker: check.marker.clone(),
            kept: check.kept.clone(),
            majority: replacement.majority.clone(),
            service: self.comparisons.board.service(check.slot),
            why: why.into(),
        };
        self.input(check.slot).user.compare(step);
        self.set_trust(now, check.slot, Trust::Outvoted);
        check.poll_at = Some(now + NOTICE_TIME);
    }

    pub(super) fn advance_replacement(&mut self, now: Instant, check: &mut Check) {
        let Check { slot, group, .. } = *check;
        let Some(replacement) = &mut check.replacement else { return };
        let own = &self.groups[slot.0].own;
        let committed = own.committed;

        if own.trust == Trust::Outvoted {
            self.set_trust(now, slot, Trust::Rejected);
        }

        let may_attempt = now >= replacement.next_attempt;
        let newest = self.shared.net.scrub.state().snapshots.get(&group).copied();
        let is_writing = self.shared.snapshots.has(slot, None);
        replacement.phase = match std::mem::replace(&mut replacement.phase, Phase::Fetching) {
            // A peer writes and sends its whole state for each request, which is of no use until this
            // node has kept its own.
            Phase::Fetching if check.kept.failure().is_some() => {
                if may_attempt {
                    let pause = MIN_FETCH_INTERVAL * (1 << replacement.keeps.min(16));
                    replacement.next_attempt = now + pause.min(MAX_FETCH_INTERVAL);
                    replacement.keeps += 1;
                    self.input(slot).user.compare(Step::Keep(check.kept.clone()));
                }
                Phase::Fetching
            }
            Phase::Fetching => return self.fetch_state(now, check),
            // The log can adopt a snapshot only of entries that it knows to be committed.
            Phase::Received(snapshot, claim) if committed >= snapshot.index => {
                replacement.phase = Phase::Installing;

                // A disputed replica supplies no state.
                let is_source_disputed = false;
                let handover = check.become_copy(&self.comparisons.board, is_source_disputed);
                return self.input(slot).user.compare(Step::Install(handover, snapshot, claim));
            }
            // A snapshot that is under way may be one of the rejected state.
            Phase::Installed if !is_writing && may_attempt => {
                replacement.next_attempt = now + ATTEMPT_INTERVAL;
                self.rewrite_snapshot(group);
                Phase::Writing(newest)
            }
            Phase::Writing(old) if newest != old => Phase::Syncing(self.shared.persisted),
            Phase::Writing(_) if !is_writing => Phase::Installed,
            Phase::Syncing(position) if self.durable >= position => {
                return self.end_replacement(now, check);
            }
            unchanged => unchanged,
        };
    }

    /// Asks a peer for its state, if that is due.
    fn fetch_state(&self, now: Instant, check: &mut Check) {
        let peers = self.donors(check);
        let Some(replacement) = &mut check.replacement else { return };
        if peers.is_empty() || now < replacement.next_fetch {
            return;
        }

        let peer = peers[replacement.fetches / FETCHES_PER_PEER % peers.len()];
        let pause = MIN_FETCH_INTERVAL * (1 << replacement.fetches.min(16));
        replacement.next_fetch = now + pause.min(MAX_FETCH_INTERVAL);
        replacement.fetches += 1;

        let committed = self.groups[check.slot.0].own.committed;
        let min_index = *replacement.min_index.get_or_insert(committed);
        self.send_compare(peer, check.group, &Message::Fetch { min_index });
    }

    /// The reachable peers whose state may replace this node's.
    fn donors(&self, check: &Check) -> Vec<NodeId> {
        let Some(Replacement { majority, .. }) = &check.replacement else { return Vec::new() };
        let mut peers = Vec::from_iter(self.other_replicas(check.slot));

        // If the whole majority has left the group, its successors have its state.
        if peers.iter().any(|peer| majority.contains(peer)) {
            peers.retain(|peer| majority.contains(peer));
        }
        let strange = &self.groups[check.slot.0].own.strange;
        peers.retain(|peer| self.is_connected(*peer) && !strange.contains(peer));
        peers
    }

    /// Sends this node's state to a peer whose replica is rejected.
    pub(super) fn supply_state(&mut self, check: &Check, to: NodeId, min_index: Index) {
        let own = &self.groups[check.slot.0].own;
        let is_sound = !own.trust.is_wrong() && !self.comparisons.board.is_disputed(check.slot);
        if is_sound && own.members.contains(to) && own.committed >= min_index {
            self.input(check.slot).user.compare(Step::Supply { to });
        }
    }

    pub(super) fn take_state(
        &mut self,
        check: &mut Check,
        from: NodeId,
        snapshot: Snapshot,
        claim: BlobPin,
    ) {
        // Several peers may have been asked. A state that is not needed is removed with its claim.
        if self.donors(check).contains(&from)
            && let Some(Replacement { phase: phase @ Phase::Fetching, .. }) = &mut check.replacement
        {
            *phase = Phase::Received(snapshot, claim);
            self.input(check.slot).user.compare(Step::Skip(snapshot.index));
        }
    }

    pub(super) fn state_installed(
        &mut self,
        now: Instant,
        check: &mut Check,
        result: Result<(), InstallError>,
    ) {
        // The replica may have been rejected again meanwhile.
        let is_awaited = |next: &&mut Replacement| matches!(next.phase, Phase::Installing);
        let Some(replacement) = check.replacement.as_mut().filter(is_awaited) else { return };
        let service = self.comparisons.board.service(check.slot);
        match result {
            Ok(()) => {
                replacement.phase = Phase::Installed;
                replacement.next_attempt = now;
                self.set_trust(now, check.slot, Trust::Unsaved);
                self.comparisons.board.replaced(check.slot);
            }
            Err(why) => {
                warn!(%service, "the state of a peer cannot be installed, and is fetched again: {why}");
                replacement.phase = Phase::Fetching;
                replacement.min_index = None;
            }
        }
    }

    fn end_replacement(&mut self, now: Instant, check: &mut Check) {
        check.replacement = None;
        self.set_trust(now, check.slot, Trust::Trusted);
        self.input(check.slot).user.compare(Step::Unmark(check.marker.clone()));
        info!(service = %self.comparisons.board.service(check.slot), "the replica is replaced");

        // The next round checks the result. The growing pause spaces the replacements of a state machine
        // that is not deterministic.
        self.retry_later(now, check, Duration::ZERO);
        check.due.get_or_insert(now + check.retry);
    }
}
