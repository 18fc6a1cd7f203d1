//! A Raft node: the dispatch table, and the one place where a role changes.

use core::hash::{Hash, Hasher};

use synod_consensus::{Event, Index, Output, ReplicatedLog, Request, Role as OutsideRole, Task};
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrate, Narrative, NodeId, Scene, Sound,
};
use synod_log::{Cause, Log, Numbered, ReadId, Transfer};

use crate::role::{Becomes, Candidate, Follower, Leader, Phase, Role};
use crate::state::State;
use crate::{AppendResult, Config, Message, ReadResult, Record, Rules, Term, View};

/// A Raft node. See the [crate] page.
#[derive(Clone, Debug)]
pub struct Raft<R: Rules = Sound> {
    pub(crate) state: State<R>,
    pub(crate) role: Role,
    announced: Option<Leadership>,
}

/// The role, leader and term last reported to the local user.
type Leadership = (OutsideRole, Option<NodeId>, Term);

/// Largest accepted increase of the term. Elections take milliseconds, so no node can miss this
/// many terms. Without a bound, one corrupt message could exhaust all terms.
const MAX_TERM_LEAP: u64 = 1 << 40;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The election timeout of a follower or candidate, or a leader's quorum check.
    Election,
    /// A leader's next heartbeat.
    Heartbeat,
    Transfer,
    /// A follower's retry timer for read-index requests, or a leader's for a read round.
    Read,
    /// A follower's timer for unanswered forwarded proposals.
    Forward,
}

impl<R: Rules> Engine for Raft<R> {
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
        // A hibernating node has no timers. They must run again before the input is handled.
        self.role.wake_for(&self.state, context, &input);
        match input {
            Input::Start => self.start(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(Timer::Election) => self.election_timeout(context),
            Input::Timer(Timer::Heartbeat) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.heartbeat(&self.state, context);
                    self.state.snapshot_for(context, Cause::Passing);
                }
            }
            Input::Timer(Timer::Transfer) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.requests.give_up_transfer(context);
                }
            }
            Input::Timer(Timer::Read) => match &mut self.role {
                Role::Follower(follower) => {
                    follower.requests.read_timeout(&self.state.replica, context, follower.leader);
                }
                Role::Candidate(_) => {}
                Role::Leader(leader) => leader.requests.read_timeout(),
            },
            Input::Timer(Timer::Forward) => {
                if let Role::Follower(follower) = &mut self.role {
                    follower.requests.forward_timeout(&self.state.replica, context);
                }
            }
            Input::Request { token, request } => self.request(context, token, request),
            Input::Cancel(token) => match &mut self.role {
                Role::Follower(follower) => follower.requests.cancel(context, token),
                Role::Candidate(_) => {}
                Role::Leader(leader) => leader.requests.cancel(context, token),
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
                self.state.snapshot_for(context, Cause::Applied { installs: self.role.installs() });
            }
            Input::Flush => {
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
                self.state.log.evict(&self.state.replica, evictable);
            }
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
        let State { hard, log, replica, .. } = &self.state;
        let (role, leader, term) = self.leadership();
        View {
            role,
            leader,
            term,
            vote: hard.vote,
            base: log.base(),
            last: log.last(),
            commit: replica.commit,
            applied: replica.applied,
        }
    }
}

impl<R: Rules> Raft<R> {
    /// The log in memory.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.state.log
    }

    /// Validates a message and applies the term rule (§5.1) before dispatching it.
    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        if !self.is_plausible(from, &message) {
            return;
        }

        // A pre-vote names a term that has not begun, so the term rule does not apply (thesis
        // §9.6).
        if let Message::PreVote { term, last } = message {
            return self.pre_vote_asked(context, from, term, last);
        }

        // The term rule would drop a late vote. It still shows that the timeout is too short.
        if let Message::VoteReply { term, .. } = message {
            let State { backoff, config, hard, .. } = &mut self.state;
            backoff.answered_at(term, hard.term, context.now(), &config.timing);
        }

        // This check precedes the term rule, because the higher term alone would depose the leader.
        if self.would_depose_a_leader(context.now(), &message) {
            return;
        }

        if self.observe_term(context, &message) {
            self.dispatch(context, from, message);
        } else {
            self.answer_from_later_term(context, from, &message);
        }
    }

    /// Dispatches a message of the current term to its handler.
    fn dispatch(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        match message {
            Message::PreVote { .. } => {}
            Message::PreVoteReply { term, granted, better } => {
                // A grant names the proposed term. One for another term is from an earlier
                // campaign.
                if term == self.state.term().next() || !granted {
                    self.vote_answered(context, Phase::PreVotes, from, granted, better);
                }
            }
            Message::Vote { last, transfer, .. } => self.vote_asked(context, from, last, transfer),
            Message::VoteReply { granted, .. } => {
                self.vote_answered(context, Phase::Votes, from, granted, None);
            }
            Message::Pull { last, shared, .. } => self.pull_asked(context, from, last, shared),
            Message::Pulled { previous, entries, last, .. } => {
                self.pulled(context, from, previous, entries, last);
            }
            Message::Rest { last, .. } => {
                if let Some((follower, state)) = self.follow(context, from) {
                    follower.rest(state, context, last);
                }
            }
            Message::TimeoutNow { last, .. } => self.timeout_now(context, from, last),
            Message::Append { previous, entries, commit, .. } => {
                if let Some((follower, state)) = self.follow(context, from) {
                    follower.append(state, context, from, previous, entries, commit);
                }
            }
            Message::Heartbeat { commit, matched, round, .. } => {
                if let Some((follower, state)) = self.follow(context, from) {
                    if let Some(round) = round {
                        follower.confirm(state, context, from, round);
                    }
                    follower.learn_commit(state, context, commit, matched);
                }
            }
            Message::Install { snapshot, members, .. } => {
                if let Some((follower, state)) = self.follow(context, from) {
                    follower.install(state, context, snapshot, members);
                }
            }
            Message::AppendReply { result, .. } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.append_answered(&self.state, from, result);
                }
            }
            Message::HeartbeatReply { round, promise_ms, .. } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.heartbeat_answered(&self.state, context, from, round, promise_ms);
                }
            }
            Message::Forward { lane, first, commands, .. } => {
                self.forwarded(context, from, lane, first, commands);
            }
            Message::Forwarded { lane, first, answers, .. } => {
                if let Role::Follower(follower) = &mut self.role
                    && follower.leader == Some(from)
                {
                    let answers = Numbered { lane, first, items: answers };
                    follower.requests.forwards_answered(&self.state.replica, context, answers);
                }
            }
            Message::ReadIndex { id, .. } => self.read_asked(context, from, id),
            Message::ReadIndexReply { id, result, .. } => {
                if let Role::Follower(follower) = &mut self.role
                    && follower.leader == Some(from)
                {
                    follower.requests.reads_answered(&self.state.replica, context, id, result);
                }
            }
        }
    }

    /// Whether a correct node could have sent this message. Other messages are ignored. An unknown
    /// sender may be a member that this node's log does not list yet, so its messages are accepted
    /// (thesis §4.1), but its replies count in no quorum. A node sends itself only confirmations
    /// that its records are durable.
    fn is_plausible(&self, from: NodeId, message: &Message) -> bool {
        let may_speak = from != self.state.me()
            || matches!(
                message,
                Message::VoteReply { granted: true, .. }
                    | Message::AppendReply { result: AppendResult::Matches(_), .. }
            );

        let furthest = self.state.term().0.saturating_add(MAX_TERM_LEAP);
        may_speak
            && message.term().0 <= furthest.min(u64::MAX - MAX_TERM_LEAP)
            && message.is_well_formed()
    }

    /// Handles a follower's read-index request.
    fn read_asked(&mut self, context: &mut Context<'_, Self>, from: NodeId, id: ReadId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.read_asked(&self.state, context, from, id);
        } else {
            let term = self.state.term();
            let result = ReadResult::NotLeader;
            context.send(from, Message::ReadIndexReply { term, id, result });
        }
    }

    /// Follows `leader` after a message from it in the current term. Returns `None` if this node is
    /// the leader.
    pub(crate) fn follow(
        &mut self,
        context: &mut Context<'_, Self>,
        leader: NodeId,
    ) -> Option<(&mut Follower, &mut State<R>)> {
        self.state.backoff.reset(self.state.term());
        match &self.role {
            // A term has one leader (§5.2), so no correct node sends this message.
            Role::Leader(_) => return None,
            Role::Follower(follower) if follower.leader == Some(leader) => {}
            // A candidate gives way to the winner of its term (§5.2).
            Role::Follower(_) | Role::Candidate(_) => {
                self.become_(context, Becomes::Follower { leader: Some(leader) });
            }
        }

        let Role::Follower(follower) = &mut self.role else { return None };
        follower.record_contact(&self.state, context);
        Some((follower, &mut self.state))
    }

    /// Changes the role; no other code does. A node that was already a follower keeps its election
    /// timer, unless it was hibernating. Only a message from the leader or a granted vote resets
    /// that timer (figure 2).
    pub(crate) fn become_(&mut self, context: &mut Context<'_, Self>, becomes: Becomes) {
        // The lease counts this node's own vote. Work that relies on the lease may outlast the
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
            Becomes::Candidate(campaign) => {
                let mut candidate = Candidate::new(state, context, campaign);

                // A single voter wins its pre-vote without any reply.
                let next = candidate.count(state, None);
                (Role::Candidate(candidate), next)
            }
            Becomes::Leader => {
                assert!(matches!(self.role, Role::Candidate(_)), "only a candidate becomes leader");
                (Role::Leader(Leader::new(state, context)), Becomes::Same)
            }
        };

        // The old role ends after the new one is set, so that refusals can name the new leader.
        let (waited, transfer) = match core::mem::replace(&mut self.role, role) {
            Role::Follower(follower) => {
                (!follower.asleep, follower.requests.retire(context, self.leadership().1))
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

    /// Reports a change of role, leader or term to the local user.
    pub(crate) fn announce(&mut self, context: &mut Context<'_, Self>) {
        let now = self.leadership();
        if self.announced != Some(now) {
            self.announced = Some(now);
            let (role, leader, epoch) = now;

            // The event is held, so that the user never sees a term that a crash could undo.
            context.emit(Event::Leadership { role, leader, epoch });
        }
    }

    pub(crate) fn leadership(&self) -> Leadership {
        let term = self.state.term();
        match &self.role {
            Role::Follower(follower) => (OutsideRole::Follower, follower.leader, term),
            Role::Candidate(_) => (OutsideRole::Candidate, None, term),
            Role::Leader(_) => (OutsideRole::Leader, Some(self.state.me()), term),
        }
    }
}
