//! A Multi-Paxos node: the dispatch table, and the one place where a role changes.

use core::hash::{Hash, Hasher};

use synod_consensus::{Event, Index, Output, ReplicatedLog, Request, Role as OutsideRole, Task};
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrate, Narrative, NodeId, Scene, Sound,
};
use synod_log::{Cause, Numbered, ReadId, ReadResult, Transfer};

use crate::Ballot;
use crate::multi::role::{Becomes, Candidate, CandidateAnswer, Follower, Leader, Role};
use crate::multi::slots::Slots;
use crate::multi::state::State;
use crate::multi::{Config, Message, Record, Rules, View};

/// A Multi-Paxos node. See the [module](crate::multi) page.
#[derive(Clone, Debug)]
pub struct MultiPaxos<R: Rules = Sound> {
    pub(crate) state: State<R>,
    pub(crate) role: Role,
    announced: Option<Leadership>,
}

/// The role, leader and ballot last reported to the local user.
type Leadership = (OutsideRole, Option<NodeId>, Ballot);

/// Largest accepted increase of the round. Elections take milliseconds, so no node can miss this
/// many rounds. Without a bound, one corrupt message could exhaust all rounds.
const MAX_ROUND_LEAP: u64 = 1 << 40;

/// The last round that fits into an epoch with room for leaps.
const LAST_ROUND: u64 = 1 << 46;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The election timeout of a follower or candidate, or a leader's quorum check.
    Election,
    /// A leader's next heartbeat, or a candidate's next retry.
    Heartbeat,
    Transfer,
    /// A follower's retry timer for read-index requests, or a leader's for a read round.
    Read,
    /// A follower's timer for unanswered forwarded proposals.
    Forward,
}

impl<R: Rules> Engine for MultiPaxos<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = Record;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Task;
    type Output = Output;
    type Rules = R;
    type View = View;

    /// # Panics
    /// If the configuration does not pass [`Config::check`].
    fn new(config: Config<R>) -> Self {
        config.check().expect("the configuration is valid");
        Self { state: State::new(config), role: Role::Follower(Follower::idle()), announced: None }
    }

    fn replay(&mut self, record: Record) -> Result<(), Corrupt> {
        self.state.replay(record)
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => self.start(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(timer) => self.fire(context, timer),
            Input::Request { token, request } => self.request(context, token, request),
            Input::Cancel(token) => match &mut self.role {
                Role::Follower(follower) => follower.requests.cancel(context, token),
                Role::Candidate(_) => {}
                Role::Leader(leader) => leader.cancel(context, token),
            },
            Input::Link { peer, state: LinkState::Opened } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.link_opened(peer);
                }
            }
            Input::Link { peer, state: LinkState::Closed } => match &mut self.role {
                Role::Follower(follower) => follower.link_closed(&self.state, context, peer),
                Role::Candidate(_) => {}
                Role::Leader(leader) => leader.link_closed(peer),
            },
            Input::TaskDone { id, output } => self.task_done(context, id, output),
            Input::Applied(position) => {
                self.state.replica.record_applied(Index(position));
                self.snapshot_if_due(context);
            }
            Input::Flush => self.flush(context),
        }
        self.announce(context);
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.state.fingerprint(now, hasher);
        self.role.hash(hasher);
        match &self.role {
            Role::Follower(follower) => follower.contact_valid_for(&self.state, now).hash(hasher),
            Role::Candidate(_) => {}
            Role::Leader(leader) => leader.requests.promises.hash_ages(now, hasher),
        }
        self.announced.hash(hasher);
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        Self::tell(scene, narrative);
    }

    fn view(&self) -> View {
        let State { slots, replica, .. } = &self.state;
        let (role, leader, ballot) = self.leadership();
        View {
            role,
            leader,
            ballot,
            base: slots.base(),
            last: slots.last(),
            commit: replica.commit,
            applied: replica.applied,
        }
    }
}

impl<R: Rules> MultiPaxos<R> {
    /// The accepted values that are in memory.
    #[must_use]
    pub fn slots(&self) -> &Slots {
        &self.state.slots
    }

    /// Dispatches a message to its handler.
    fn receive(&mut self, context: &mut Context<'_, Self>, node: NodeId, message: Message) {
        if !self.is_plausible(node, &message) {
            return;
        }

        match message {
            Message::Prepare { ballot, from, handover } => {
                self.prepare_asked(context, node, ballot, from, handover);
            }
            Message::Promise { ballot, from, accepted, next, chosen } => {
                let answer = CandidateAnswer { from, accepted, next, chosen };
                self.promised(context, node, ballot, answer);
            }
            Message::Refused { ballot, promised } => self.refused(context, node, ballot, promised),
            Message::Accept { batch, chosen } => {
                let ballot = Ballot::of(batch.epoch());
                if let Some((follower, state)) = self.follow(context, node, ballot) {
                    follower.accept(state, context, &batch, chosen);
                }
            }
            Message::Accepted { ballot, prefix, beyond, chosen } => {
                if let Some((leader, state)) = self.leading(ballot) {
                    leader.accepted(state, node, prefix, beyond, chosen);
                }
            }
            Message::Heartbeat { ballot, chosen, prefix, last, round } => {
                if let Some((follower, state)) = self.follow(context, node, ballot) {
                    if let Some(round) = round {
                        follower.confirm(state, context, node, round);
                    }
                    follower.heartbeat(state, context, chosen, prefix, last);
                }
            }
            Message::HeartbeatReply { ballot, round, promise_ms } => {
                if let Some((leader, state)) = self.leading(ballot) {
                    leader.heartbeat_answered(state, context, node, round, promise_ms);
                }
            }
            Message::Learn { ballot, from } => self.learn_asked(context, node, ballot, from),
            Message::Learned { ballot, values, chosen } => {
                // The values are stored in the promised ballot, which a crash may have taken back.
                if ballot <= self.state.promised {
                    self.learned(context, values, chosen);
                }
            }
            Message::Install { ballot, snapshot, members } => {
                if ballot <= self.state.promised {
                    self.install(context, snapshot, members);
                }
            }
            Message::TakeOver { ballot, last } => {
                self.take_over(context, node, ballot, last);
            }
            Message::ReadIndex { ballot, id } => self.read_asked(context, node, ballot, id),
            Message::ReadIndexReply { ballot, id, result } => {
                if let Some((follower, state)) = self.following(node, ballot) {
                    follower.requests.reads_answered(&state.replica, context, id, result);
                }
            }
            Message::Forward { ballot, lane, first, commands } => {
                self.forwarded(context, node, ballot, lane, first, commands);
            }
            Message::Forwarded { ballot, lane, first, answers } => {
                if let Some((follower, state)) = self.following(node, ballot) {
                    let answers = Numbered { lane, first, items: answers };
                    follower.requests.forwards_answered(&state.replica, context, answers);
                }
            }
        }
    }

    /// Whether a correct node could have sent this message. Other messages are ignored. An unknown
    /// sender may be a member that this node's log does not list yet, so its messages are accepted,
    /// but its replies count in no quorum. A node sends itself only confirmations that its records
    /// are durable.
    fn is_plausible(&self, from: NodeId, message: &Message) -> bool {
        let ballot = message.ballot();
        let may_speak = from != self.state.me()
            || matches!(message, Message::Promise { .. } | Message::Accepted { .. });
        // Ballots are unique only because each proposer uses its own (§2.5).
        let is_own = !message.is_of_proposer() || ballot.proposer == from;
        let seen = match message {
            Message::Refused { promised, .. } => ballot.max(*promised),
            _ => ballot,
        };
        let furthest = self.state.promised.round.saturating_add(MAX_ROUND_LEAP).min(LAST_ROUND);

        may_speak
            && is_own
            && seen.round <= furthest
            && seen.proposer <= Ballot::LAST_PROPOSER
            && message.is_well_formed()
    }

    /// The leader state, if this node leads `ballot`. Replies in other ballots are ignored (§2.2).
    fn leading(&mut self, ballot: Ballot) -> Option<(&mut Leader, &mut State<R>)> {
        let is_own = ballot == self.state.promised || !self.state.rules().own_ballot_only();
        match &mut self.role {
            Role::Leader(leader) if is_own => Some((leader, &mut self.state)),
            Role::Leader(_) | Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    /// The follower state, if this node already follows `leader` in `ballot`.
    fn following(&mut self, leader: NodeId, ballot: Ballot) -> Option<(&mut Follower, &State<R>)> {
        let Role::Follower(follower) = &mut self.role else { return None };
        let is_current = follower.leader == Some(leader) && ballot == self.state.promised;
        is_current.then_some((follower, &self.state))
    }

    /// Handles a follower's read-index request.
    fn read_asked(
        &mut self,
        context: &mut Context<'_, Self>,
        node: NodeId,
        ballot: Ballot,
        id: ReadId,
    ) {
        if let Some((leader, state)) = self.leading(ballot) {
            leader.read_asked(state, context, node, id);
        } else {
            let result = ReadResult::NotLeader;
            context.send(node, Message::ReadIndexReply { ballot, id, result });
        }
    }

    fn fire(&mut self, context: &mut Context<'_, Self>, timer: Timer) {
        match (timer, &mut self.role) {
            (Timer::Election, _) => self.election_timeout(context),
            (Timer::Heartbeat, Role::Leader(leader)) => {
                leader.heartbeat(&mut self.state, context);
                self.state.snapshot_for(context, Cause::Passing);
            }
            (Timer::Heartbeat, Role::Candidate(candidate)) => {
                candidate.ask_again(&mut self.state, context);
            }
            (Timer::Transfer, Role::Leader(leader)) => leader.requests.give_up_transfer(context),
            (Timer::Read, Role::Follower(follower)) => {
                follower.requests.read_timeout(&self.state.replica, context, follower.leader);
            }
            (Timer::Read, Role::Leader(leader)) => leader.requests.read_timeout(),
            (Timer::Forward, Role::Follower(follower)) => {
                follower.requests.forward_timeout(&self.state.replica, context);
            }
            (Timer::Heartbeat | Timer::Transfer, Role::Follower(_))
            | (Timer::Transfer | Timer::Read | Timer::Forward, Role::Candidate(_))
            | (Timer::Forward, Role::Leader(_)) => {}
        }
    }

    fn flush(&mut self, context: &mut Context<'_, Self>) {
        let becomes = match &mut self.role {
            Role::Follower(follower) => {
                follower.flush(&mut self.state, context);
                Becomes::Same
            }
            Role::Candidate(_) => Becomes::Same,
            Role::Leader(leader) => leader.flush(&mut self.state, context),
        };
        self.become_(context, becomes);

        let evictable = self.role.evictable(&self.state);
        self.state.evict(evictable);
    }

    /// Changes the role; no other code does. A node that was already a follower keeps its running
    /// election timer.
    pub(crate) fn become_(&mut self, context: &mut Context<'_, Self>, becomes: Becomes) {
        // The lease counts this node's own promise. Work that relies on the lease may outlast the
        // role, so a leader that steps down is bound like its followers.
        let now = context.now();
        if becomes != Becomes::Same && self.lease().is_some_and(|end| now < end) {
            self.state.replica.promise_lease(now);
        }

        let state = &mut self.state;
        let (role, next) = match becomes {
            Becomes::Same => return,
            Becomes::Follower { leader } => {
                (Role::Follower(Follower::new(state, context, leader)), Becomes::Same)
            }
            Becomes::Candidate { handover } => {
                let mut candidate = Candidate::new(state, context, handover);

                // A single voter has its majority without any reply.
                let next = candidate.advance(state, context);
                (Role::Candidate(candidate), next)
            }
            Becomes::Leader => {
                let gathered = match &mut self.role {
                    Role::Candidate(candidate) => core::mem::take(&mut candidate.gathered),
                    Role::Follower(_) | Role::Leader(_) => Slots::default(),
                };
                (Role::Leader(Leader::new(state, context, gathered)), Becomes::Same)
            }
        };

        // The old role ends after the new one is set, so that refusals can name the new leader.
        let (waited, transfer) = match core::mem::replace(&mut self.role, role) {
            Role::Follower(follower) => {
                (true, follower.requests.retire(context, self.leadership().1))
            }
            Role::Candidate(_) => (false, None),
            Role::Leader(leader) => (false, leader.retire(context, self.leadership().1)),
        };
        if let Some(transfer) = transfer {
            self.pass_on(context, transfer);
        }

        if let Role::Follower(follower) = &self.role
            && !waited
        {
            follower.wait(&self.state, context);
        }
        self.become_(context, next);
    }

    /// Carries a transfer over a role change. The transfer ends once it is known which node leads,
    /// or that none does.
    fn pass_on(&mut self, context: &mut Context<'_, Self>, transfer: Transfer) {
        match &mut self.role {
            Role::Follower(follower) if follower.leader.is_none() => {
                follower.requests.transfer = Some(transfer);
            }
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) => {
                context.emit_all_now(transfer.end(self.leadership().1));
            }
        }
    }

    /// Reports a change of role, leader or ballot to the local user.
    pub(crate) fn announce(&mut self, context: &mut Context<'_, Self>) {
        let now = self.leadership();
        if self.announced != Some(now) {
            self.announced = Some(now);
            let (role, leader, ballot) = now;

            // The event is held, so that the user never sees a ballot that a crash could undo.
            context.emit(Event::Leadership { role, leader, epoch: ballot.epoch() });
        }
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let promised = self.state.promised;
        match &self.role {
            Role::Follower(follower) => (OutsideRole::Follower, follower.leader, promised),
            Role::Candidate(_) => (OutsideRole::Candidate, None, promised),
            Role::Leader(_) => (OutsideRole::Leader, Some(self.state.me()), promised),
        }
    }
}
