//! A group whose engine is not a log, such as gossip or elections. It shares the node's identity,
//! connections, disk and timers with the logs.
//!
//! Such a group has no membership of its own, no leader and no snapshots. Its peers are the members
//! of the group that it [follows](crate::AnySeed::follows), or else the configured peers. Datagrams
//! use the shared connections. Its [`User`] receives events on the core's thread and runs its
//! tasks.
//!
//! Next: [`crate::solo`], which runs such an engine as a node of its own.

use std::any::Any;
use std::sync::Arc;

use synod_engine::{
    Engine, GroupId, Input, Instant, LinkState, NodeId, Position, Random, TaskId, Token,
};

use crate::api::bounds::HostedWorker;
use crate::api::groups::GroupSlot;
use crate::apply::pool::ApplyLane;
use crate::core::effects::GroupOutlets;
use crate::core::inbox::{Control, Stop};
use crate::core::link::Delivery;
use crate::core::log::{Decoder, GroupLog, LogInput, Replay, ReplayError, Replayed, replay_record};
use crate::host::{Host, Outlets};
use crate::requests::queue::RequestSignal;
use crate::requests::user::Taken;
use crate::solo::mail::{Asked, Mail, Waiting};
use crate::solo::{Busy, Sight, User};
use crate::startup::service::{Gating, NodeResources, Opened, Service};
use crate::{AnySeed, NodeStatus};

/// Maximum number of requests that wait for the core. Further ones are refused.
const MAX_QUEUED_REQUESTS: usize = 8_192;

impl AnySeed {
    /// Creates a group whose engine is not a log and reports to `user`. The group has no
    /// membership, leader or snapshots. See [`follows`](Self::follows) for its peers.
    pub fn engine<E: HostedWorker, U: User<E>>(group: GroupId, config: E::Config, user: U) -> Self {
        let mail = Arc::new(Mail::<E>::new(MAX_QUEUED_REQUESTS));
        let engine = Replaying::new(E::new(config), user, mail.clone());
        Self::of(group, Box::new(engine), Box::new(Requests(mail)))
    }
}

/// Sends requests to an engine that is not a log. Clones refer to the same engine.
pub struct EngineHandle<E: Engine> {
    mail: Arc<Mail<E>>,
    signal: Arc<RequestSignal>,
    slot: GroupSlot,
}

impl<E: Engine> Clone for EngineHandle<E> {
    fn clone(&self) -> Self {
        Self { mail: self.mail.clone(), signal: self.signal.clone(), slot: self.slot }
    }
}

impl<E: Engine> EngineHandle<E> {
    /// Sends a request to the engine. The user receives the result under `token`.
    ///
    /// # Errors
    /// [`Busy`], if too many requests wait; nothing was changed.
    pub fn request(&self, token: Token, request: E::Request) -> Result<(), Busy> {
        self.ask(Asked::Request(token, request))
    }

    /// Cancels the request with this token.
    ///
    /// # Errors
    /// [`Busy`], if too many requests wait; nothing was changed.
    pub fn cancel(&self, token: Token) -> Result<(), Busy> {
        self.ask(Asked::Cancel(token))
    }

    /// Reports the output of a task that the user was asked to [start](User::start_task). Never
    /// refused.
    pub fn done(&self, id: TaskId, output: E::Output)
    where
        E::Output: Send + 'static,
    {
        self.mail.put(|waiting| waiting.requests.push_back(Asked::Done(id, Box::new(|| output))));
        self.signal.ring(self.slot);
    }

    fn ask(&self, asked: Asked<E>) -> Result<(), Busy> {
        self.mail.ask(asked)?;
        self.signal.ring(self.slot);
        Ok(())
    }
}

/// The request queue of an engine, before its node runs.
struct Requests<E: Engine>(Arc<Mail<E>>);

impl<E: HostedWorker> Service for Requests<E> {
    fn open(
        self: Box<Self>,
        slot: GroupSlot,
        _: Option<NodeStatus>,
        _: Gating,
        around: &NodeResources,
    ) -> Opened {
        let handle = EngineHandle { mail: self.0, signal: around.signal.clone(), slot };
        let handle: Box<dyn Any + Send + Sync> = Box::new(handle);
        Opened { user: Box::new(()), lane: Arc::new(Idle), published_state: None, handle }
    }
}

/// The lane of a group without a state machine.
struct Idle;

impl ApplyLane for Idle {
    fn take(&self, _: bool) -> usize {
        0
    }
    fn serve(&self) -> Result<(), Stop> {
        Ok(())
    }
    fn has_more(&self) -> bool {
        false
    }
    fn drop_in_hand(&self) {}
    fn drop_waiting(&self) {}
    fn finish(&self) {}
}

/// An engine that is still replaying the records of earlier runs.
pub(crate) struct Replaying<E: Engine, U> {
    engine: E,
    user: U,
    mail: Arc<Mail<E>>,
    contains_panics: bool,
}

impl<E: Engine, U> Replaying<E, U> {
    pub(crate) fn new(engine: E, user: U, mail: Arc<Mail<E>>) -> Self {
        Self { engine, user, mail, contains_panics: false }
    }
}

impl<E: HostedWorker, U: User<E>> Replay for Replaying<E, U> {
    fn replay(&mut self, record: &[u8]) -> Result<Replayed, ReplayError> {
        replay_record(&mut self.engine, record)
    }

    fn contain_panics(&mut self) {
        self.contains_panics = true;
    }

    fn decoder(&self) -> Decoder {
        Decoder::of_engine::<E>()
    }

    fn host(
        self: Box<Self>,
        node: NodeId,
        others: Vec<NodeId>,
        name: Option<GroupId>,
        has_secrets: bool,
        random: Random,
    ) -> Box<dyn GroupLog> {
        let Self { engine, user, mail, contains_panics } = *self;
        let mut host = Host::new(node, others, engine, random).with_secrets(has_secrets);
        if contains_panics {
            host.contain_panics();
        }
        let host = match name {
            Some(group) => host.one_of_many(group),
            None => host,
        };
        Box::new(Running {
            node,
            host,
            user,
            mail,
            waiting: Waiting::default(),
            has_stopped: false,
        })
    }
}

/// An engine that runs, and its user.
struct Running<E: Engine, U> {
    node: NodeId,
    host: Host<E>,
    user: U,
    mail: Arc<Mail<E>>,
    /// Requests taken from `mail` and not yet handled.
    waiting: Waiting<E>,
    /// Whether the core knows that the engine has stopped.
    has_stopped: bool,
}

/// The destination of the engine's effects.
struct Out<'a, 'b, U> {
    node: NodeId,
    group: &'a mut GroupOutlets<'b>,
    user: &'a mut U,
}

impl<E: HostedWorker, U: User<E>> GroupLog for Running<E, U> {
    fn take(&mut self, now: Instant, input: LogInput) {
        let input = match input {
            LogInput::Start => Input::Start,
            LogInput::Message { from, message } => {
                let message = message.read::<E::Message>();
                self.user.saw(Sight::Heard { from, message: &message });
                Input::Message { from, message }
            }
            LogInput::Linked(peer) => Input::Link { peer, state: LinkState::Opened },
            // These inputs exist only for logs.
            LogInput::TaskDone { .. } | LogInput::Applied(_) => return,
        };
        self.host.step(now, input);
    }

    fn stop(&mut self) {
        self.host.stop();
        self.has_stopped = true;
    }

    fn take_requests(&mut self, now: Instant, most: usize) -> Taken {
        // New mail is taken only after the previous batch is done. Remember to come back for it,
        // since its wake-up is used.
        let is_behind = !self.waiting.requests.is_empty();
        self.mail.take(&mut self.waiting);
        let mut taken = Taken::default();
        for _ in 0..most {
            let input = match self.waiting.requests.pop_front() {
                None => break,
                Some(asked) => asked.into_input(),
            };
            taken.is_any = true;
            self.host.step(now, input);
        }
        taken.has_more = is_behind || !self.waiting.requests.is_empty();
        taken
    }

    fn link(&mut self, now: Instant, peer: NodeId, state: LinkState, out: &mut GroupOutlets<'_>) {
        let mut out = Out { node: self.node, group: out, user: &mut self.user };
        self.host.link(now, peer, state, &mut out);
    }

    fn fire(&mut self, now: Instant, out: &mut GroupOutlets<'_>) {
        let mut out = Out { node: self.node, group: out, user: &mut self.user };
        self.host.fire(now, &mut out);
    }

    fn durable(&mut self, now: Instant, durable: Position, out: &mut GroupOutlets<'_>) {
        let mut out = Out { node: self.node, group: out, user: &mut self.user };
        self.host.durable(now, durable, &mut out);
    }

    fn flush(&mut self, now: Instant, group: &mut GroupOutlets<'_>) {
        let mut out = Out { node: self.node, group, user: &mut self.user };
        self.host.flush(now, &mut out);
        if !self.host.is_stopped() {
            self.user.settled(now, &self.host);
        } else if !std::mem::replace(&mut self.has_stopped, true) {
            let GroupOutlets { shared, own, .. } = group;
            shared.net.inbox.control(Control::StopService { slot: own.slot });
        }
    }

    fn regroup(&mut self, others: Vec<NodeId>) -> Vec<NodeId> {
        self.host.regroup(others)
    }

    fn others(&self) -> &[NodeId] {
        self.host.others()
    }

    fn persisted(&self) -> Position {
        self.host.persisted()
    }

    fn deadline(&self) -> Option<Instant> {
        self.host.deadline()
    }
}

impl<E: HostedWorker, U: User<E>> Outlets<E> for Out<'_, '_, U> {
    fn persist(&mut self, position: Position, record: E::Record) {
        self.user.saw(Sight::Persisted(&record));
        self.group.write(position, &record);
    }

    fn send(&mut self, to: NodeId, message: E::Message) {
        self.group.send_any(to, Delivery::of(&message), &message, &mut |out| {
            synod_codec::encode(&message, out);
        });
        self.user.saw(Sight::Said { to, message: &message });
    }

    fn start(&mut self, id: TaskId, task: E::Task) {
        self.user.start_task(id, task);
    }

    fn emit(&mut self, event: E::Event) {
        self.user.told(event);
    }

    fn to_self(&mut self, message: &E::Message) {
        self.user.saw(Sight::Heard { from: self.node, message });
    }
}
