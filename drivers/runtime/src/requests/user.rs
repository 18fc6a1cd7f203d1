//! The user of a group's log: a state machine and its callers.
//!
//! Groups may run different state machines, so the core sees this half of a group as a
//! [`GroupUser`]. Its methods are called per turn or batch, never per entry.
//!
//! [`Callers`] tracks pending requests and turns events into work. Next: [`crate::core::log`], the other
//! half; [`crate::apply::work`], the state machine's work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use synod_consensus::{Event, Refusal, Request, StateMachine};
use synod_engine::{TaskId, Token, Violation};
use synod_replica::{Action, Asked, Callers, Duties};

use crate::api::bounds::{HostedDuties, HostedState};
use crate::api::freeze::{self, FreezeReply, Freezes};
use crate::api::groups::GroupSlot;
use crate::apply::duties_port::DutyRequests;
use crate::apply::pool::{BRIEF, Filling, Pool};
use crate::apply::work::{Work, Works};
use crate::blobs::BlobPin;
use crate::compare::lane::Step;
use crate::core::inbox::Inbox;
use crate::metrics::Metrics;
use crate::requests::admission::{RequestKind, RequestLimits};
use crate::requests::commit_timer::CommitTimer;
use crate::requests::gate::Waiting;
use crate::requests::queue::RequestQueue;
use crate::resources::queue_budget::QueueBudget;
use crate::{Answer, Call, Gate, Look, Operation, Reply};

/// A group's limit on requests in one turn.
#[derive(Clone, Copy)]
pub(crate) struct Portion {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

/// A summary of the requests accepted in one turn.
#[derive(Clone, Copy, Default)]
pub(crate) struct Taken {
    pub(crate) proposals: u64,
    pub(crate) reads: u64,
    /// Whether there was any request.
    pub(crate) is_any: bool,
    /// Whether more wait.
    pub(crate) has_more: bool,
}

/// The half of a group that uses its log, whatever the state machine.
pub(crate) trait GroupUser: Send {
    /// Handles a portion of the requests, and refuses those over a limit. Appends requests for the
    /// log to `asked`.
    fn take_calls(
        &mut self,
        portion: Portion,
        request_limits: &RequestLimits<'_>,
        asked: &mut Vec<(Token, Request)>,
    ) -> Taken;

    /// Handles an event from the log. A snapshot to install comes with a claim on its blob.
    /// Fails if the log has broken its contract.
    fn handle_event(&mut self, event: Event, claim: Option<BlobPin>) -> Result<(), Violation>;
    /// A snapshot is to be written.
    fn snapshot(&mut self, id: TaskId);
    /// Starts a copy of the state. Returns the read request for the log, or `None` if there is no
    /// state.
    fn freeze(&mut self, freeze_reply: FreezeReply) -> Option<(Token, Request)> {
        freeze::answer(freeze_reply, Ok(None));
        None
    }
    fn freeze_applied(&mut self, freeze_reply: FreezeReply) {
        freeze::answer(freeze_reply, Ok(None));
    }
    /// Queues a step in comparing or replacing the state.
    fn compare(&mut self, step: Step) {
        drop(step);
    }
    fn gate(&self) -> Gate {
        Gate::Open
    }
    /// Advances the gate, and releases the work that has waited for that.
    fn set_gate(&mut self, _: Gate) {}
    /// Keeps all further work from the state machine.
    fn stop(&mut self) {}
    /// The leader's duties have something to do.
    fn attend(&mut self);
    /// Appends the requests of the duties to `asked`.
    fn propose(&mut self, requests: DutyRequests, asked: &mut Vec<(Token, Request)>);

    fn has_output(&self) -> bool;
    /// Sends the replies. Returns whether work is pending too.
    fn answer(&mut self) -> bool;
    /// Runs small, brief work on this thread if the state machine is idle. Returns whether it did.
    fn serve_at_once(&mut self, pool: &Pool) -> bool;
    /// Gives work to the threads that apply.
    fn append(&mut self, to: &mut Filling<'_>);

    fn close(&self);
    /// Ends all pending requests as refused or unknown, because the node stops.
    fn abandon(&mut self);
}

/// The user of a group that is not a log.
impl GroupUser for () {
    fn take_calls(
        &mut self,
        _: Portion,
        _: &RequestLimits<'_>,
        _: &mut Vec<(Token, Request)>,
    ) -> Taken {
        Taken::default()
    }
    fn handle_event(&mut self, _: Event, _: Option<BlobPin>) -> Result<(), Violation> {
        Ok(())
    }
    fn snapshot(&mut self, _: TaskId) {}
    fn attend(&mut self) {}
    fn propose(&mut self, _: DutyRequests, _: &mut Vec<(Token, Request)>) {}
    fn has_output(&self) -> bool {
        false
    }
    fn answer(&mut self) -> bool {
        false
    }
    fn serve_at_once(&mut self, _: &Pool) -> bool {
        false
    }
    fn append(&mut self, _: &mut Filling<'_>) {}
    fn close(&self) {}
    fn abandon(&mut self) {}
}

/// State shared by all users of a node.
#[derive(Clone)]
pub(crate) struct Common {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) unanswered: Arc<QueueBudget>,
}

/// A state machine and its callers.
pub(crate) struct User<S: StateMachine, R, D: Duties<S>> {
    slot: GroupSlot,
    request_queue: Arc<RequestQueue<S, R>>,
    lane: Arc<Works<S, R, D>>,
    /// Requests taken from the queue and not yet handled.
    calls: VecDeque<Call<S, R>>,
    callers: Callers<S, R>,
    commit_timer: CommitTimer,
    freezes: Freezes,
    works: Vec<Work<S, R>>,
    answers: Vec<(R, Answer<S>)>,
    common: Common,
    gate: Gate,
    is_exempt: fn(&[u8]) -> bool,
    at_gate: Waiting<S, R>,
}

/// The destination of an accepted call.
enum Admitted<S: StateMachine, R> {
    Request(Asked<S::Query>, R),
    Local(S::Query, R),
    /// An inspection of the local state.
    Consult(Look<S, R>, R),
}

impl<S: StateMachine, R> Admitted<S, R> {
    /// Routes a call. If the node `is_behind` its previous run, local reads go through the log.
    fn of(call: Call<S, R>, is_behind: bool) -> Self {
        match call {
            Call::Local { query, reply } if !is_behind => Self::Local(query, reply),
            Call::Consult { look, reply } => Self::Consult(look, reply),
            Call::Propose { command, reply } => Self::Request(Asked::Write(command), reply),
            Call::Read { query, reply } | Call::Local { query, reply } => {
                Self::Request(Asked::Read(query), reply)
            }
            Call::Operate { operation: Operation::Change(changes), reply } => {
                Self::Request(Asked::Change(changes), reply)
            }
            Call::Operate { operation: Operation::Transfer(to), reply } => {
                Self::Request(Asked::Transfer(to), reply)
            }
        }
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> User<S, R, D> {
    pub(crate) fn new(
        slot: GroupSlot,
        request_queue: Arc<RequestQueue<S, R>>,
        lane: Arc<Works<S, R, D>>,
        common: Common,
        gate: Gate,
        is_exempt: fn(&[u8]) -> bool,
    ) -> Self {
        Self {
            slot,
            request_queue,
            lane,
            calls: VecDeque::new(),
            callers: Callers::default(),
            commit_timer: CommitTimer::default(),
            freezes: Freezes::default(),
            works: Vec::new(),
            answers: Vec::new(),
            common,
            gate,
            is_exempt,
            at_gate: Waiting::new(),
        }
    }

    fn refuse(&mut self, call: Call<S, R>, refusal: Refusal) {
        self.common.metrics.refused.inc();
        self.answers.push(call.refuse(refusal));
    }

    /// Queues a local read behind the earlier work.
    fn read_locally(&mut self, query: S::Query, reply: R) {
        // Only the last item may be extended. An earlier one would run before commits that are
        // already queued.
        match self.works.last_mut() {
            Some(Work::Local(reads)) => reads.push((query, reply)),
            _ => self.works.push(Work::Local(vec![(query, reply)])),
        }
    }

    fn refuse_calls(&mut self) {
        while let Some(call) = self.calls.pop_front() {
            self.refuse(call, Refusal::NotLeader { leader: None });
        }
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> GroupUser for User<S, R, D> {
    fn take_calls(
        &mut self,
        portion: Portion,
        request_limits: &RequestLimits<'_>,
        asked: &mut Vec<(Token, Request)>,
    ) -> Taken {
        let mut taken = Taken::default();

        // New calls are taken only when the previous ones are handled. A backlog thus stays in the
        // request queue, which is bounded.
        if self.calls.is_empty() {
            self.request_queue.take(&mut self.calls);
        }
        taken.is_any = !self.calls.is_empty();

        let mut bytes = 0;
        for _ in 0..portion.requests {
            // The limit applies to the bytes taken so far, so a command larger than the portion
            // still passes.
            if bytes >= portion.bytes {
                break;
            }
            let Some(call) = self.calls.pop_front() else { break };

            // Clients must use another node. Operators may still move the leader and change members.
            if request_limits.is_withheld
                && !matches!(call, Call::Operate { .. } | Call::Consult { .. })
            {
                self.refuse(call, Refusal::NotLeader { leader: None });
                continue;
            }

            if self.gate.stops(&call, self.is_exempt, request_limits.has_leader) {
                match self.at_gate.refusal(request_limits.has_leader) {
                    Some(refusal) => self.refuse(call, refusal),
                    None => self.at_gate.calls.push_back(call),
                }
                continue;
            }

            // The log has not seen a call that is refused here, so its caller may safely retry.
            let asks = call.asks();
            if let Some(refusal) = request_limits.refuse(asks, self.callers.len()) {
                self.refuse(call, refusal);
                continue;
            }

            match asks {
                RequestKind::Write { .. } => taken.proposals += 1,
                RequestKind::Change(_) | RequestKind::Else => taken.reads += 1,
            }
            bytes += call.size_bytes();

            match Admitted::of(call, request_limits.is_behind) {
                Admitted::Request(request, reply) => {
                    self.common.unanswered.take(1);
                    let (token, request) = self.callers.ask(request, reply);
                    if matches!(request, Request::Propose(_)) {
                        self.commit_timer.proposed(token);
                    }
                    asked.push((token, request));
                }
                Admitted::Local(query, reply) => self.read_locally(query, reply),
                Admitted::Consult(look, reply) => self.works.push(Work::Consult(look, reply)),
            }
        }

        taken.has_more = !self.calls.is_empty();
        taken
    }

    fn handle_event(&mut self, mut event: Event, claim: Option<BlobPin>) -> Result<(), Violation> {
        if let Some(took) = self.commit_timer.observe(&event) {
            self.common.metrics.commit_seconds.observe(took.as_secs_f64());
        }

        // The commits that a read must see are already queued when the read becomes ready.
        self.works.extend(self.freezes.handle_event(&mut event).into_iter().map(Work::Freeze));

        // One event may end many requests, and each of them holds a unit of the budget.
        let waited = self.callers.len();
        let action = self.callers.handle_event(event);
        self.common.unanswered.give_back(waited - self.callers.len());

        match action? {
            Action::Work(work) => self.works.push(Work::Log(work, claim)),
            Action::Answer(reply, answer) => self.answers.push((reply, answer)),
            Action::Leadership(leadership) if D::EXIST && self.gate != Gate::Open => {
                self.at_gate.leading = leadership.leading_epoch();
            }
            Action::Leadership(leadership) if D::EXIST => {
                // The change is queued, so that the duties see it in order with the commits.
                let lead = synod_replica::Work::Lead(leadership.leading_epoch());
                self.works.push(Work::Log(lead, None));
            }
            Action::Leadership(_) | Action::Members(_) | Action::Nothing => {}
        }

        // A confirmation releases outputs of the duties. It is queued last, so that all work up to
        // this event is done by then.
        if D::EXIST {
            self.works.extend(self.callers.confirmations().map(Work::Confirmed));
        }
        Ok(())
    }

    fn snapshot(&mut self, id: TaskId) {
        match self.gate {
            Gate::Compacting | Gate::Open => self.works.push(Work::Snapshot(id)),
            Gate::Holding | Gate::Closed => self.at_gate.snapshots.push(id),
        }
    }

    fn gate(&self) -> Gate {
        self.gate
    }

    fn set_gate(&mut self, gate: Gate) {
        self.gate = self.gate.max(gate);

        // The waiting calls are the older ones, and so go first.
        self.at_gate.calls.append(&mut self.calls);
        std::mem::swap(&mut self.calls, &mut self.at_gate.calls);

        if self.gate == Gate::Open
            && let Some(epoch) = self.at_gate.leading.take()
        {
            self.works.push(Work::Log(synod_replica::Work::Lead(Some(epoch)), None));
        }
        if self.gate >= Gate::Compacting {
            self.works.extend(self.at_gate.snapshots.drain(..).map(Work::Snapshot));
        }
    }

    fn freeze(&mut self, freeze_reply: FreezeReply) -> Option<(Token, Request)> {
        if self.gate != Gate::Open {
            freeze::answer(freeze_reply, Err(Refusal::NotLeader { leader: None }));
            return None;
        }
        Some(self.freezes.ask(freeze_reply))
    }

    fn freeze_applied(&mut self, freeze_reply: FreezeReply) {
        self.works.push(Work::Freeze(freeze_reply));
    }

    fn compare(&mut self, step: Step) {
        self.works.push(Work::Compare(step));
    }

    fn stop(&mut self) {
        self.lane.is_stopped.store(true, Relaxed);
        // An idle lane needs some work to notice.
        self.attend();
    }

    fn attend(&mut self) {
        self.works.push(Work::Attend);
    }

    fn propose(&mut self, requests: DutyRequests, asked: &mut Vec<(Token, Request)>) {
        let DutyRequests { commands, confirm, .. } = requests;

        // `handle_event` gives a unit back for every request that ends, including these.
        self.common.unanswered.take(commands.len() + usize::from(confirm.is_some()));
        asked.extend(commands.into_iter().map(|command| self.callers.propose(command)));
        asked.extend(confirm.map(|round| self.callers.confirm(round)));
    }

    fn has_output(&self) -> bool {
        !(self.works.is_empty() && self.answers.is_empty())
    }

    fn answer(&mut self) -> bool {
        if !self.answers.is_empty() {
            R::all(self.answers.drain(..));
        }
        !self.works.is_empty()
    }

    fn serve_at_once(&mut self, pool: &Pool) -> bool {
        let Self { lane, works, .. } = self;
        let is_little = works.iter().map(Work::size).sum::<usize>() <= BRIEF;
        is_little && pool.serve_at_once(self.slot, || lane.take_brief(works))
    }

    fn append(&mut self, to: &mut Filling<'_>) {
        let Self { lane, works, .. } = self;
        let size = works.iter().map(Work::size).sum();
        if !to.add(self.slot, size, || lane.append(works)) {
            // The pool has stopped after a failure, but the callers still need an outcome.
            works.drain(..).for_each(|work| work.abandon(&mut self.answers));
        }
    }

    fn close(&self) {
        self.request_queue.close();
    }

    fn abandon(&mut self) {
        // Calls that never reached the log changed nothing, and are refused. The queue is closed
        // before it is emptied, so that no call is left in it.
        self.calls.append(&mut self.at_gate.calls);
        self.refuse_calls();
        self.request_queue.close();
        self.request_queue.take(&mut self.calls);
        self.refuse_calls();

        // Other nodes may still commit a proposal that reached the log, so its outcome is unknown.
        self.answers.extend(self.callers.abandon());
    }
}
