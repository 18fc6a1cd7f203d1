//! The apply threads' part: freezing a state at the index of a round, and holding back the entries of a
//! rejected state until a peer's state has replaced it.

use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use synod_consensus::{Batch, Epoch, Index, Refusal, Snapshot};
use synod_engine::{NodeId, SmallMap};
use synod_replica::Work::{Commit, Install, Lead, Read};
use tracing::{error, warn};

use super::Input;
use super::kept::{KeepError, Kept};
use super::marker::Marker;
use super::message::{Digest, RoundId};
use super::worker::{Digester, Job};
use crate::Reply;
use crate::api::bounds::{HostedDuties, HostedState};
use crate::api::freeze::{self, Frozen};
use crate::apply::replica::Replica;
use crate::apply::work::Work;
use crate::blobs::{BlobPin, file};
use crate::core::inbox::{Arrived, Control};
use crate::startup::service::NodeResources;

/// The reason why a peer's state has not replaced this replica's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error("it ends at entry {0}, which is too old")]
    TooOld(Index),
    #[error(transparent)]
    Unreadable(#[from] file::ReadError),
    #[error("the present state must be kept first: {0}")]
    NotKept(#[from] KeepError),
    #[error("the replica cannot be marked as a copy: {0}")]
    NotMarked(std::io::Error),
}

/// The files that must be durable before a peer's state takes the place of this replica's.
pub(crate) struct Handover {
    pub(super) copy_marker: Marker,
    /// The place for the present state, if it must be kept.
    pub(super) kept: Option<Kept>,
}

impl Handover {
    pub(crate) fn reads_state(&self) -> bool {
        self.kept.is_some()
    }
}

/// An order from the core, in sequence with the group's commits.
pub(crate) enum Step {
    /// Hash the state once it has reached `index`. This ends any earlier digest.
    Digest { round: RoundId, index: Index },
    /// Send the state to a peer.
    Supply { to: NodeId },
    /// Stop applying, write the marker, and keep the state.
    Reject { marker: Marker, kept: Kept, majority: Vec<NodeId>, service: String, why: String },
    /// Try again to keep the rejected state.
    Keep(Kept),
    /// A state that holds the entries up to this index is at hand, so they need not be kept.
    Skip(Index),
    /// Replace the rejected state, and go on applying.
    Install(Handover, Snapshot, BlobPin),
    /// Record a dispute with these members.
    Mark(Marker, Vec<NodeId>),
    /// Pass a message with a peer's snapshot to the log.
    Receive(Handover, Box<Arrived>),
    /// The new state is durable, the dispute has ended, or the replica is no copy any longer.
    Unmark(Marker),
}

pub(crate) struct CompareLane {
    version: u64,
    jobs: mpsc::Sender<Job>,
    /// The round that waits for its index.
    awaited: Option<(RoundId, Index)>,
    /// The worker abandons a digest when this is replaced.
    wanted: Arc<()>,
    /// Each peer has at most one job. The worker holds the token until the state is sent.
    supplies: SmallMap<NodeId, Weak<()>>,
    /// Whether the state was kept since it was last compared. One that has replaced it since is only
    /// a peer's.
    is_kept: bool,
    /// Whether an earlier run has rejected the state, which is therefore that of its snapshot.
    is_rejected_at_start: bool,
    /// The epoch in which this node leads.
    leads: Option<Epoch>,
    /// The entries since the state was rejected. The log bounds them, as it does all that is not applied.
    held: Option<Vec<Batch>>,
    /// Held entries up to this index are dropped.
    skip_through: Index,
    /// The last entry that was dropped. It counts as applied, or the log might stop at its bound
    /// before it reaches the index of the peer's state.
    pub(crate) skipped: Index,
}

impl CompareLane {
    pub(crate) fn new(version: Option<u64>, resources: &NodeResources) -> Self {
        Self {
            // A group without a digest gets no steps.
            version: Digest::version_of(version.unwrap_or_default()),
            jobs: resources.compare_jobs.clone(),
            awaited: None,
            wanted: Arc::default(),
            supplies: SmallMap::new(),
            is_kept: false,
            is_rejected_at_start: false,
            leads: None,
            held: None,
            skip_through: Index::ZERO,
            skipped: Index::ZERO,
        }
    }

    fn skip(&mut self) {
        let Some(held) = &mut self.held else { return };
        let count = held.partition_point(|batch| batch.last() <= self.skip_through);
        if let Some(last) = held.drain(..count).next_back() {
            self.skipped = last.last();
        }
    }

    fn start(&self, job: Job) {
        // The worker has ended only if the node is stopping.
        drop(self.jobs.send(job));
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Replica<S, R, D> {
    pub(crate) fn compare(&mut self, step: Step) {
        match step {
            Step::Digest { round, index } => {
                self.compare.wanted = Arc::default();
                self.compare.awaited = Some((round, index));
                self.digest_if_reached();
            }
            Step::Supply { to } => self.supply(to),
            Step::Reject { marker, kept, majority, service, why } => {
                self.compare.held.get_or_insert_default();
                self.compare.is_rejected_at_start = self.machine.applied() == Index::ZERO;
                self.machine.lead(None);
                self.machine.reject();
                self.digest_if_reached();

                // Without the marker, the first comparison after a restart finds the difference again.
                if let Err(error) = marker.write(&majority) {
                    warn!(%service, "the rejection of the replica cannot be recorded: {error}");
                }
                error!(%service, "the replica differs from the majority, {why}; it is being replaced");

                // A restart before the replacement would lose the state in memory.
                if let Err(error) = self.keep(&kept) {
                    warn!(%service, "the replacement waits: {error}");
                }
            }
            Step::Keep(kept) => {
                if let Err(error) = self.keep(&kept) {
                    warn!("the replacement waits: {error}");
                }
            }
            Step::Skip(index) => {
                self.compare.skip_through = index;
                self.compare.skip();
            }
            Step::Install(handover, snapshot, claim) => {
                let result =
                    self.hand_over(&handover).and_then(|()| self.replace(snapshot, &claim));
                self.inbox.control(Control::Compare(Input::Installed { slot: self.slot, result }));
            }
            Step::Mark(marker, others) => {
                if let Err(error) = marker.write(&others) {
                    warn!("a restart forgets the dispute between the replicas: {error}");
                }
            }
            // The leader repeats a snapshot that is dropped.
            Step::Receive(handover, arrived) => match self.hand_over(&handover) {
                Ok(()) => self.inbox.put(|arrivals| arrivals.messages.push_back(*arrived)),
                Err(error) => warn!(from = %arrived.from, "a snapshot is dropped: {error}"),
            },
            Step::Unmark(marker) => {
                if let Err(error) = marker.remove() {
                    warn!("the next start checks the replica again: {error}");
                }
            }
        }
    }

    /// Applies a batch, with a stop at the index of an awaited digest.
    pub(crate) fn commit_with_digest(&mut self, batch: &Batch, mut own: Vec<(Index, R)>) {
        let Some((_, index)) = self.compare.awaited.filter(|(_, index)| *index <= batch.last())
        else {
            return self.commit(batch, own);
        };

        let later = own.split_off(own.partition_point(|(at, _)| *at <= index));
        let head = batch.slice(batch.first()..=index).expect("an awaited index is not applied yet");
        self.commit(&head, own);
        self.digest_if_reached();
        if let Some(tail) = batch.slice(index.next()..=batch.last()) {
            self.commit(&tail, later);
        }
    }

    /// Starts the awaited digest if the state is at its index, or reports that there will be none.
    pub(crate) fn digest_if_reached(&mut self) {
        let slot = self.slot;
        let applied = self.machine.applied();
        let lane = &mut self.compare;
        let is_rejected = lane.held.is_some();
        let is_decided = |(_, index): &mut (RoundId, Index)| is_rejected || *index <= applied;
        let Some((round, index)) = lane.awaited.take_if(is_decided) else { return };

        // A snapshot may have skipped the index.
        let state = Some(self.machine.state()).filter(|_| index == applied && !is_rejected);
        let Some(frozen) = state.and_then(|state| state.freeze_for_digest(index)) else {
            let input = Input::Digested { slot, round, digest: None, took: Duration::ZERO };
            return self.inbox.control(Control::Compare(input));
        };
        lane.is_kept = false;
        lane.is_rejected_at_start = false;
        let feed = Box::new(move |digester: &mut Digester<'_>| {
            S::digest_chunks(&frozen).try_for_each(|chunk| digester.add(&chunk?))
        });
        let wanted = Arc::downgrade(&lane.wanted);
        lane.start(Job::Digest { slot, round, version: lane.version, wanted, feed });
    }

    /// Returns the work if it may be done. A rejected state must not change, or reach anyone.
    pub(crate) fn filter_while_rejected(&mut self, work: Work<S, R>) -> Option<Work<S, R>> {
        if let Work::Log(Lead(epoch), _) = work {
            self.compare.leads = epoch;
        }
        let Some(held) = &mut self.compare.held else { return Some(work) };
        match work {
            Work::Log(Commit { ref batch, .. }, _) => {
                held.push(batch.clone());
                self.compare.skip();
                work.abandon(&mut self.answers);
            }
            // The snapshot may be this node's own, at its start, so the state stays rejected.
            Work::Log(Install(_), _) => {
                held.clear();
                return Some(work);
            }
            Work::Log(Read { .. } | Lead(_), _) | Work::Local(_) | Work::Consult(..) => {
                work.abandon(&mut self.answers);
            }
            Work::Snapshot(id) => self.snapshots.refuse(id),
            Work::Freeze(reply) => freeze::answer(reply, Err(Refusal::NotLeader { leader: None })),
            Work::Attend | Work::Confirmed(_) | Work::Compare(_) => return Some(work),
        }
        None
    }

    fn hand_over(&mut self, handover: &Handover) -> Result<(), InstallError> {
        if let Some(kept) = &handover.kept {
            // A dispute can last, and a follower may need any number of snapshots in it. Once the
            // alarm is raised, a state that is only a peer's must not keep the log from catching up.
            let is_copy = matches!(handover.copy_marker.read(), Ok(Some(_)));
            let is_rejected = self.compare.held.is_some();
            if is_rejected || !is_copy || kept.files().is_empty() {
                self.keep(kept)?;
            }
        }

        // The marker precedes the new state, or a crash could leave a copy that votes.
        handover.copy_marker.write(&[]).map_err(InstallError::NotMarked)
    }

    /// Keeps the state if that is still to be done, and publishes the result.
    fn keep(&mut self, kept: &Kept) -> Result<(), KeepError> {
        let result = self.try_keep(kept);
        kept.set_failure(result.as_ref().err());
        result
    }

    fn try_keep(&mut self, kept: &Kept) -> Result<(), KeepError> {
        // A new member has no state, nor has a node that has not read its snapshot yet.
        let applied = self.machine.applied();
        if self.compare.is_kept || applied == Index::ZERO {
            return Ok(());
        }

        // The earlier run has kept the state that differed. Its older snapshot would only mislead.
        if self.compare.is_rejected_at_start && kept.reaches(applied) {
            self.compare.is_kept = true;
            return Ok(());
        }

        let frozen = Frozen::of(self.machine.state(), applied, self.epoch);
        let path = kept.add(&frozen, self.snapshots.stopped(), self.snapshots.pacer())?;
        self.compare.is_kept = true;
        let service = self.memory.account().name();
        error!(%service, "the state that is being replaced is kept in {}", path.display());
        Ok(())
    }

    fn supply(&mut self, to: NodeId) {
        let lane = &mut self.compare;
        lane.supplies.retain(|_, token| token.strong_count() > 0);
        if !lane.supplies.contains_key(&to) {
            let token = Arc::new(());
            lane.supplies.insert(to, Arc::downgrade(&token));
            let frozen = Frozen::of(self.machine.state(), self.machine.applied(), self.epoch);
            lane.start(Job::Supply { slot: self.slot, to, frozen, _token: token });
        }
    }

    fn replace(&mut self, snapshot: Snapshot, claim: &BlobPin) -> Result<(), InstallError> {
        // The leader may have sent a later snapshot since the request.
        if snapshot.index < self.machine.applied().max(self.compare.skipped) {
            return Err(InstallError::TooOld(snapshot.index));
        }
        let stopped = self.snapshots.stopped();
        let state = file::read(self.machine.state(), claim, snapshot.blob, stopped)?;

        // The machine may have taken a snapshot since its rejection for the replacement.
        self.machine.reject();
        self.install(snapshot, state);

        for batch in self.compare.held.take().unwrap_or_default() {
            if let Some(later) = batch.slice(snapshot.index.next()..=batch.last()) {
                self.commit(&later, Vec::new());
            }
        }
        self.machine.lead(self.compare.leads);
        Ok(())
    }
}
