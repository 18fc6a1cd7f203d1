//! The core's state for one group: its log, the log's user, and its last published status.
//!
//! Next: [`crate::core`], which drives it.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Request, Status};
use synod_engine::{Instant, LinkState, NodeId, Position, Token};

use crate::api::freeze::{self, FreezeReply};
use crate::apply::duties_port::DutyRequests;
use crate::core::effects::{GroupOutlets, GroupState, Shared};
use crate::core::log::GroupLog;
use crate::core::stopped::Stopped;
use crate::core::verdict::Vitals;
use crate::requests::admission::RequestLimits;
use crate::requests::user::{GroupUser, Portion, Taken};
use crate::storage::commit_marks::CommitMark;
use crate::{Disk, NodeStatus};

pub(crate) struct Group {
    pub(crate) log: Box<dyn GroupLog>,
    pub(crate) user: Box<dyn GroupUser>,
    pub(crate) own: GroupState,
    /// The commit mark for the next run.
    pub(crate) mark: Arc<CommitMark>,
    /// The position of the previous run's last record.
    start_position: u64,
    /// Whether it had input in this turn, and is to be flushed.
    pub(crate) is_dirty: bool,
    /// Whether there is output to deliver at the end of this turn.
    pub(crate) has_output: bool,
    /// The last record position for which the core awaits a sync.
    pub(crate) awaited: Position,
    /// The time at which the group's duties run next.
    attend_at: Option<Instant>,
    /// The last published status, if the group is a log.
    pub(crate) status: Option<NodeStatus>,
    pub(crate) published: Option<Instant>,
    /// Whether a deferred publication is scheduled.
    pub(crate) is_unpublished: bool,
    pub(crate) vitals: Vitals,
    /// Set once a panic has stopped the state machine.
    pub(super) stopped: Option<Stopped>,
}

impl Group {
    /// Creates a group with published `status`, whose log ends at position `before`.
    pub(crate) fn new(
        log: Box<dyn GroupLog>,
        user: Box<dyn GroupUser>,
        own: GroupState,
        status: Option<NodeStatus>,
        before: u64,
    ) -> Self {
        Self {
            log,
            user,
            own,
            mark: Arc::default(),
            start_position: before,
            is_dirty: false,
            has_output: false,
            awaited: Position::default(),
            attend_at: None,
            status,
            published: None,
            is_unpublished: false,
            vitals: Vitals::default(),
            stopped: None,
        }
    }

    /// Whether `peer` is or may be a member. A group without members is notified of every link.
    pub(crate) fn has(&self, peer: NodeId) -> bool {
        self.own.members.is_empty() || self.log.others().contains(&peer)
    }

    /// Borrows the log and the outlets for its effects.
    fn outlets<'a>(
        &'a mut self,
        shared: &'a mut Shared,
    ) -> (&'a mut dyn GroupLog, GroupOutlets<'a>) {
        let Self { log, user, own, .. } = self;
        (&mut **log, GroupOutlets { shared, own, user: &mut **user })
    }

    /// Reports that all records up to `durable` are durable.
    pub(crate) fn durable(&mut self, now: Instant, durable: Position, shared: &mut Shared) {
        assert!(durable <= self.awaited, "only records that were persisted become durable");
        let (log, mut outlets) = self.outlets(shared);
        log.durable(now, durable, &mut outlets);

        // An old snapshot is released only now. Until the checkpoint that replaces it is durable, a
        // restart would need it.
        self.own.blobs.durable(durable);
    }

    /// The next deadline of a timer or of the duties.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.log.deadline().into_iter().chain(self.attend_at).min()
    }

    /// Fires what is due.
    pub(crate) fn fire(&mut self, now: Instant, shared: &mut Shared) {
        if self.attend_at.take_if(|at| *at <= now).is_some() {
            // Duties read the state machine, so they are queued with its work and do not run here.
            self.user.attend();
        }
        let (log, mut outlets) = self.outlets(shared);
        log.fire(now, &mut outlets);
    }

    /// A session of the link to `peer` began or ended.
    pub(crate) fn link(
        &mut self,
        now: Instant,
        peer: NodeId,
        state: LinkState,
        shared: &mut Shared,
    ) {
        let (log, mut outlets) = self.outlets(shared);
        log.link(now, peer, state, &mut outlets);
    }

    /// Ends a batch of input. Returns whether it waits for the disk to take more than before.
    pub(crate) fn flush(&mut self, now: Instant, shared: &mut Shared) -> bool {
        let (log, mut outlets) = self.outlets(shared);
        log.flush(now, &mut outlets);

        // The engine has persisted a record for each offered blob that it wants.
        self.own.blobs.decline();
        self.is_dirty = false;

        // The engine counts records from the start of this run. The next run compares the mark with
        // positions in the log on disk.
        let persisted = self.log.persisted();
        self.mark.set(self.own.committed, self.start_position + persisted.0);

        let has_new_records = self.awaited < persisted;
        self.awaited = persisted;
        has_new_records
    }

    /// Passes on the requests of the group's duties and schedules their next run. `asked` is empty
    /// before and after.
    pub(crate) fn attended(
        &mut self,
        now: Instant,
        requests: DutyRequests,
        after: Option<Duration>,
        asked: &mut Vec<(Token, Request)>,
    ) {
        assert!(asked.is_empty(), "no request of another group is left in the buffer");
        self.attend_at = after.map(|after| now + after);
        if !requests.is_empty() {
            self.user.propose(requests, asked);
            self.log.ask(now, asked);
        }
    }

    /// Starts a copy of the group's state.
    pub(crate) fn freeze(&mut self, now: Instant, freeze_reply: FreezeReply) {
        if !self.has_state() {
            freeze::answer(freeze_reply, Ok(None));
        } else if let Some(read) = self.user.freeze(freeze_reply) {
            // The copy waits for a linearizable read, so that it holds every acknowledged write.
            self.log.ask(now, &mut vec![read]);
        }
    }

    /// Copies the state without asking the other members.
    pub(crate) fn freeze_applied(&mut self, freeze_reply: FreezeReply) {
        match self.has_state() {
            true => self.user.freeze_applied(freeze_reply),
            false => freeze::answer(freeze_reply, Ok(None)),
        }
    }

    fn has_state(&self) -> bool {
        let has_state = |log: Status| !log.members.is_empty() && !log.members.is_arbiter(log.node);
        self.log.status().is_some_and(has_state)
    }

    /// Handles a portion of the queued requests, and refuses those over a limit. `asked` is empty
    /// before and after.
    pub(crate) fn take_calls(
        &mut self,
        now: Instant,
        portion: Portion,
        disk: Disk,
        shared: &Shared,
        asked: &mut Vec<(Token, Request)>,
    ) -> Taken {
        assert!(asked.is_empty(), "no request of another group is left in the buffer");

        // An engine that is not a log has a request queue of its own.
        let own = self.log.take_requests(now, portion.requests);
        if own.is_any {
            return own;
        }

        let mut request_limits = RequestLimits::of(shared, &self.own, disk);
        request_limits.is_withheld |= self.stopped.is_some();
        let taken = self.user.take_calls(portion, &request_limits, asked);
        if !asked.is_empty() {
            self.log.ask(now, asked);
        }
        taken
    }
}
