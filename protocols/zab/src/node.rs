//! A ZAB node: the dispatch table, and the one place where a role changes.

use core::fmt;
use core::hash::{Hash, Hasher};

use synod_consensus::{Epoch, Event, Index, Output, Request, Role as OutsideRole, Task};
use synod_election::fle;
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrate, Narrative, NodeId, Scene, Sound,
};
use synod_log::{Cause, Log, Numbered};

use crate::role::{Becomes, Discovery, Follower, Leader, Looking, Role};
use crate::state::State;
use crate::{Config, Message, Phase, Record, Rules, View};

/// A ZAB node. See the [crate] page.
#[derive(Clone)]
pub struct Zab<R: Rules = Sound> {
    pub(crate) state: State<R>,
    pub(crate) role: Role,
    pub(crate) election: fle::Fle,
    announced: Option<Leadership>,
}

/// The role, leader and epoch last reported to the local user.
pub(crate) type Leadership = (OutsideRole, Option<NodeId>, Epoch);

/// Largest accepted increase of the epoch. Elections take milliseconds, so no node can miss this
/// many epochs. Without a bound, one corrupt message could exhaust all epochs.
const MAX_EPOCH_LEAP: u64 = 1 << 24;

/// The last epoch that fits into a zxid.
const LAST_EPOCH: u64 = u32::MAX as u64;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    Election(fle::Timer),
    /// The timeout of the current role: for an election, a new epoch, the leader or a quorum.
    Limit,
    /// A leader's next heartbeat.
    Ping,
    /// A follower's timer for resending an unanswered `FollowerInfo`.
    Inform,
    Transfer,
    /// A follower's retry timer for read-index requests, or a leader's for a read round.
    Read,
    /// A follower's timer for unanswered forwarded proposals.
    Forward,
}

impl<R: Rules> Engine for Zab<R> {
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
        let election = fle::Fle::new(config.election());
        let role = Role::Looking(Looking::default());
        Self { state: State::new(config), role, election, announced: None }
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
            Input::Cancel(token) => self.cancel(context, token),
            Input::Link { peer, state } => self.link(context, peer, state),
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
                    Role::Looking(_) | Role::Discovery(_) => Becomes::Same,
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
        self.election.fingerprint(now, hasher);
        self.announced.hash(hasher);
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        Self::tell(scene, narrative);
    }

    fn view(&self) -> View {
        let State { epochs, log, replica, .. } = &self.state;
        let (phase, leader) = match &self.role {
            Role::Looking(_) => (Phase::Election, None),
            Role::Discovery(_) => (Phase::Discovery, Some(self.state.me())),
            Role::Leader(leader) if leader.is_established() => {
                (Phase::Broadcast, Some(self.state.me()))
            }
            Role::Leader(_) => (Phase::Synchronisation, Some(self.state.me())),
            Role::Follower(follower) => (follower.phase(), Some(follower.leader)),
        };
        View {
            phase,
            leader,
            accepted: epochs.accepted,
            current: epochs.current,
            zxid: self.state.zxid(log.last()),
            base: log.base().index,
            last: log.last().index,
            commit: replica.commit,
            applied: replica.applied,
        }
    }
}

impl<R: Rules> Zab<R> {
    /// The log in memory.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.state.log
    }

    /// Dispatches a message to its handler. Messages that no correct node could send are ignored.
    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        if !self.is_plausible(from, &message) {
            return;
        }

        let becomes = match message {
            Message::Election(message) => return self.election_message(context, from, message),
            Message::FollowerInfo { accepted } => self.follower_info(context, from, accepted),
            Message::NewEpoch { epoch } => self.new_epoch(context, from, epoch),
            Message::AckEpoch { epoch, counts, summary } => {
                self.epoch_acked(context, from, epoch, counts, summary)
            }
            Message::Ping { epoch, established, commit, round } => {
                self.pinged(context, from, epoch, established, commit, round)
            }
            Message::HandOver { epoch, successor, last } => {
                self.hand_over_received(from, epoch, successor, last)
            }
            Message::Look { epoch } => self.look_received(from, epoch),
            Message::Diff { epoch, after } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.diff(state, context, after);
                })
            }
            Message::Trunc { epoch, last, to } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.trunc(state, context, last, to);
                })
            }
            Message::Snap { epoch, snapshot, began, members } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.snap(state, context, snapshot, began, members);
                })
            }
            Message::NewLeader { epoch, last, began } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.new_leader(state, context, last, began);
                })
            }
            Message::UpToDate { epoch, commit } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.up_to_date(state, context, commit);
                })
            }
            Message::Propose { epoch, previous, entries, commit }
            | Message::Inform { epoch, previous, entries, commit } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.propose(state, context, previous, &entries, commit);
                })
            }
            Message::Commit { epoch, index } => {
                self.led(context, from, epoch, |follower, state, context| {
                    follower.commit(state, context, index);
                })
            }
            Message::Requested { epoch, lane, first, answers } => {
                self.led(context, from, epoch, |follower, state, context| {
                    let answers = Numbered { lane, first, items: answers };
                    follower.requests.forwards_answered(&state.replica, context, answers);
                })
            }
            Message::SyncReply { epoch, id, result } => {
                self.sync_answered(context, from, epoch, id, result)
            }
            Message::AckNewLeader { epoch, last } => {
                self.leads(epoch, |leader, state| leader.new_leader_acked(state, from, last))
            }
            Message::Ack { epoch, index } => {
                self.leads(epoch, |leader, state| leader.acked(state, from, index))
            }
            Message::Pong { epoch, round } => self.ponged(context, from, epoch, round),
            Message::Request { epoch, lane, first, commands } => {
                self.forwarded(context, from, epoch, lane, first, commands)
            }
            Message::Sync { epoch, id } => self.read_asked(context, from, epoch, id),
        };
        self.become_(context, becomes);
    }

    /// Whether a correct node could have sent this. A node sends itself only disk confirmations.
    fn is_plausible(&self, from: NodeId, message: &Message) -> bool {
        let may_speak = from != self.state.me()
            || matches!(
                message,
                Message::AckEpoch { .. } | Message::AckNewLeader { .. } | Message::Ack { .. }
            );
        let furthest = self.state.epoch().0.saturating_add(MAX_EPOCH_LEAP).min(LAST_EPOCH);
        let epoch = match message {
            Message::FollowerInfo { accepted } => Some(*accepted),
            other => other.epoch(),
        };
        may_speak && epoch.is_none_or(|epoch| epoch.0 <= furthest) && message.is_well_formed()
    }

    /// Calls `handle` for a message from the leader of the epoch in which this node takes part.
    fn led(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        epoch: Epoch,
        handle: impl FnOnce(&mut Follower, &mut State<R>, &mut Context<'_, Self>),
    ) -> Becomes {
        let Role::Follower(follower) = &mut self.role else { return Becomes::Same };

        // Accepting an epoch is a promise to ignore earlier leaders (§IV.A, step f.1.1). The new
        // leader relies on the history that this node reported.
        let is_own_leader = follower.leader == from && epoch == self.state.epoch();
        let is_accepted = is_own_leader || !self.state.rules().earlier_leaders_are_left();
        if is_accepted && follower.takes_part() {
            follower.record_contact(&self.state, context);
            handle(follower, &mut self.state, context);
        }
        Becomes::Same
    }

    /// Calls `handle` for a message to the leader of `epoch`, if this node is that leader.
    fn leads(&mut self, epoch: Epoch, handle: impl FnOnce(&mut Leader, &State<R>)) -> Becomes {
        match &mut self.role {
            Role::Leader(leader) if epoch == self.state.epoch() => handle(leader, &self.state),
            Role::Leader(_) | Role::Looking(_) | Role::Discovery(_) | Role::Follower(_) => {}
        }
        Becomes::Same
    }

    fn fire(&mut self, context: &mut Context<'_, Self>, timer: Timer) {
        let state = &mut self.state;
        let becomes = match (timer, &mut self.role) {
            (Timer::Election(timer), _) => return self.election_timer(context, timer),
            (Timer::Limit, Role::Looking(Looking { abstains: true, .. })) => Becomes::Looking,
            (Timer::Limit, Role::Looking(_)) => self.election_failed(context),
            (Timer::Limit, Role::Discovery(discovery)) if discovery.is_in_the_way(state) => {
                Becomes::Abstaining
            }
            // Elections do not consider disks, so this node would win each of them.
            (Timer::Limit, Role::Discovery(discovery)) if discovery.waits_for_own_disk(state) => {
                state.gave_up_on(state.epoch());
                Becomes::Abstaining
            }
            (Timer::Limit, Role::Discovery(_) | Role::Follower(_)) => {
                state.gave_up_on(state.epoch());
                Becomes::Looking
            }
            (Timer::Limit, Role::Leader(leader)) => leader.check_quorum(state, context),
            (Timer::Ping, Role::Leader(leader)) => {
                leader.heartbeat(state, context);
                state.snapshot_for(context, Cause::Passing);
                Becomes::Same
            }
            (Timer::Ping, Role::Discovery(discovery)) => {
                discovery.call(state, context);
                Becomes::Same
            }
            (Timer::Transfer, Role::Leader(leader)) => {
                leader.requests.give_up_transfer(context);
                Becomes::Same
            }
            (Timer::Inform, Role::Follower(follower)) => {
                follower.inform(state, context);
                Becomes::Same
            }
            (Timer::Read, Role::Follower(follower)) => {
                follower.requests.read_timeout(&state.replica, context, follower.known_leader());
                Becomes::Same
            }
            (Timer::Read, Role::Leader(leader)) => {
                leader.requests.read_timeout();
                Becomes::Same
            }
            (Timer::Forward, Role::Follower(follower)) => {
                follower.requests.forward_timeout(&state.replica, context);
                Becomes::Same
            }
            (
                Timer::Ping | Timer::Transfer | Timer::Inform | Timer::Read | Timer::Forward,
                Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) | Role::Follower(_),
            ) => Becomes::Same,
        };
        self.become_(context, becomes);
    }

    fn link(&mut self, context: &mut Context<'_, Self>, peer: NodeId, link: LinkState) {
        self.election_link(context, peer, link);
        let becomes = match (link, &mut self.role) {
            (LinkState::Opened, Role::Leader(leader)) => {
                leader.link_opened(&self.state, context, peer);
                Becomes::Same
            }
            (LinkState::Opened, Role::Follower(follower)) => {
                follower.link_opened(&self.state, context, peer);
                Becomes::Same
            }
            (LinkState::Closed, Role::Leader(leader)) => {
                leader.link_closed(peer);
                Becomes::Same
            }
            (LinkState::Closed, Role::Follower(follower)) => {
                follower.link_closed(&self.state, context, peer)
            }
            (_, Role::Looking(_) | Role::Discovery(_)) => Becomes::Same,
        };
        self.become_(context, becomes);
    }

    /// Changes the role; no other code does.
    pub(crate) fn become_(&mut self, context: &mut Context<'_, Self>, becomes: Becomes) {
        let leader = match becomes {
            Becomes::Same => return,
            Becomes::Looking | Becomes::Abstaining | Becomes::Discovery | Becomes::Leader => None,
            Becomes::Follower { leader } => Some(leader),
        };
        let mut infos = Default::default();
        let mut found = None;

        // The old role ends first, because it cancels timers that the new one may set again.
        let transfer = match core::mem::replace(&mut self.role, Role::Looking(Looking::default())) {
            Role::Looking(looking) => {
                infos = looking.infos;
                None
            }
            Role::Discovery(discovery) => {
                if becomes == Becomes::Leader {
                    found = Some(discovery);
                } else {
                    discovery.give_up(&self.state, context);
                }
                None
            }
            Role::Leader(old) => old.retire(&self.state, context, leader),
            Role::Follower(old) => old.retire(context, leader),
        };

        let state = &mut self.state;
        context.cancel_timer(Timer::Limit);
        self.role = match (becomes, found) {
            (Becomes::Discovery, _) => Role::Discovery(Discovery::new(state, context, infos)),
            (Becomes::Leader, Some(discovery)) => {
                Role::Leader(Leader::new(state, context, discovery.answers()))
            }
            (Becomes::Follower { leader }, _) => {
                Role::Follower(Follower::new(state, context, leader))
            }
            (Becomes::Abstaining, _) => {
                Role::Looking(Looking { abstains: true, ..Looking::default() })
            }
            (Becomes::Looking | Becomes::Same | Becomes::Leader, _) => {
                Role::Looking(Looking::default())
            }
        };

        // A transfer has succeeded only once the successor is established, so the follower keeps
        // it.
        match (transfer, &mut self.role) {
            (Some(transfer), Role::Follower(follower)) => {
                follower.requests.transfer = Some(transfer);
            }
            (Some(transfer), _) => context.emit_all_now(transfer.end(None)),
            (None, _) => {}
        }

        if matches!(self.role, Role::Looking(_)) {
            self.look(context);
        }
    }

    /// Reports a change of role, leader or epoch to the local user.
    pub(crate) fn announce(&mut self, context: &mut Context<'_, Self>) {
        let now = self.leadership();
        if self.announced == Some(now) {
            return;
        }

        self.announced = Some(now);
        let (role, leader, epoch) = now;

        // The event is held, so that the user never sees an epoch that a crash could undo.
        context.emit(Event::Leadership { role, leader, epoch });
        if let Some(leader) = leader {
            self.set_election_leader(context, leader);
        }

        if let Role::Follower(follower) = &mut self.role
            && leader.is_some()
            && let Some(transfer) = follower.requests.transfer.take()
        {
            context.emit_all_now(transfer.end(leader));
        }
    }

    /// The externally visible role. An elected node leads once a quorum has adopted its history.
    pub(crate) fn leadership(&self) -> Leadership {
        let epoch = self.state.epoch();
        match &self.role {
            Role::Leader(leader) if leader.serves() => {
                (OutsideRole::Leader, Some(self.state.me()), epoch)
            }
            Role::Follower(follower) => (OutsideRole::Follower, follower.known_leader(), epoch),
            Role::Looking(_) | Role::Discovery(_) | Role::Leader(_) => {
                let votes = self.state.replica.is_voter();
                let role = if votes { OutsideRole::Candidate } else { OutsideRole::Follower };
                (role, None, epoch)
            }
        }
    }
}

impl<R: Rules> fmt::Debug for Zab<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { state, role, election, announced: _ } = self;
        write!(f, "{state:?} {role:?} {}", election.view())
    }
}
