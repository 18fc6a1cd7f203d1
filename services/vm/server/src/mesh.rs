//! The links between the members of a machine: its relay and its replicas.
//!
//! No member is special here. Each listens, admits newcomers, answers commands, and keeps one link
//! to every other. Members gossip their links, and redial a lost one until its address refuses the
//! connection. A primary and its backup also have a *logging channel*, which is never redialed.

mod admission;
mod condition;
mod dial;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Input, LinkState, NodeId, SmallMap, To};
use synod_io::driver::Driver;
use synod_vm_core::{Message, Standing, Vm};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Home;
use crate::arbiter::Route;
use crate::wire::{
    Connection, Contact, Hello, Link, LinkEvent, LinkMessage, Welcome, admit, with_zone_of,
};
pub(crate) use admission::{Admitted, join};
pub(crate) use condition::Condition;
use condition::Lead;
use dial::{Dial, Dialed};

/// Interval between rounds of gossip and redialing. Silence is counted in rounds, so that a
/// suspended process does not count that time against its peers.
pub(crate) const ROUND: Duration = Duration::from_millis(100);
/// Failure timeouts of silence after which a link is closed and redialed. That is quicker than
/// TCP's retransmission after a partition.
const SILENT_TIMEOUTS: u32 = 4;
/// Rounds without a link after which a member is forgotten, provided that there is a primary.
const FORGET_ROUNDS: u32 = 600;

pub(crate) enum MeshEvent {
    Called(Hello, Box<Connection>),
    Dialed(SocketAddr, Dialed),
    Round,
}

/// The sources of a mesh's events, for the owner's main loop.
pub(crate) struct Inbox {
    pub(crate) links: mpsc::Receiver<LinkEvent>,
    pub(crate) mesh: mpsc::Receiver<MeshEvent>,
}

pub(crate) struct Mesh {
    pub(crate) key: u128,
    pub(crate) own: Contact,
    pub(crate) home: Home,
    pub(crate) welcome: Arc<Welcome>,
    peers: SmallMap<NodeId, Peer>,
    channels: SmallMap<NodeId, Link>,
    dials: BTreeMap<SocketAddr, Dial>,
    highest_id: NodeId,
    /// Whether a replica was forgotten that may still be alive.
    has_forgotten: bool,
    has_had_primary: bool,
    condition: Condition,
    /// Lines for the user about changes of conditions: a replica's own, or for a relay, all.
    pub(crate) news: Vec<String>,
    pub(crate) link_events: mpsc::Sender<LinkEvent>,
    events: mpsc::Sender<MeshEvent>,
    /// The tasks that accept connections and mark rounds. They end with the mesh.
    _tasks: JoinSet<()>,
}

/// Another member that is not known to have ended.
struct Peer {
    contact: Contact,
    link: Option<Link>,
    silent_rounds: u32,
    condition: Condition,
    lead: Option<Lead>,
}

impl Mesh {
    /// Starts to serve `listener`, and to link to `contacts`.
    pub(crate) fn start(
        key: u128,
        own: Contact,
        listener: TcpListener,
        home: Home,
        welcome: Arc<Welcome>,
        contacts: Vec<Contact>,
    ) -> (Self, Inbox) {
        let ((link_events, links), (events, mesh)) = (mpsc::channel(64), mpsc::channel(16));
        let (mut tasks, (admitted, mut callers)) = (JoinSet::new(), mpsc::channel(1));
        tasks.spawn(admit(listener, key, admitted));
        let (calls, rounds) = (events.clone(), events.clone());
        tasks.spawn(async move {
            while let Some((hello, connection)) = callers.recv().await {
                calls.send(MeshEvent::Called(hello, Box::new(connection))).await.ok();
            }
        });
        tasks.spawn(async move {
            while rounds.send(MeshEvent::Round).await.is_ok() {
                sleep(ROUND).await;
            }
        });
        let mut this = Self {
            key,
            highest_id: own.id,
            own,
            home,
            welcome,
            peers: SmallMap::new(),
            channels: SmallMap::new(),
            dials: BTreeMap::new(),
            has_forgotten: false,
            has_had_primary: false,
            condition: Condition::default(),
            news: Vec::new(),
            link_events,
            events,
            _tasks: tasks,
        };
        contacts.into_iter().for_each(|contact| this.learn(contact));
        this.remember();
        (this, Inbox { links, mesh })
    }

    /// The number of rounds in this many failure timeouts, and at least five.
    pub(crate) fn rounds(&self, timeouts: u32) -> u32 {
        let time_ms = self.welcome.config.timeout_ms * u64::from(timeouts);
        ((time_ms / ROUND.as_millis() as u64) as u32).max(5)
    }

    pub(crate) fn contact(&self, id: NodeId) -> Option<&Contact> {
        if id == self.own.id { Some(&self.own) } else { Some(&self.peers.get(&id)?.contact) }
    }

    /// The members to which a link is open.
    pub(crate) fn linked(&self) -> impl Iterator<Item = &Contact> {
        self.peers.values().filter(|peer| peer.link.is_some()).map(|peer| &peer.contact)
    }

    fn replicas(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| peer.contact.listeners.is_none())
    }

    /// Whether a replica may be alive that this member cannot reach.
    pub(crate) fn misses_a_replica(&self) -> bool {
        self.has_forgotten || self.replicas().any(|peer| peer.link.is_none())
    }

    /// Whether all known replicas have ended or are spares.
    pub(crate) fn has_only_spares(&self, engine: &Vm) -> bool {
        let is_spare = |id| {
            engine.members().any(|(own, status)| own == id && status.standing == Standing::Spare)
        };
        self.replicas().all(|peer| is_spare(peer.contact.id))
    }

    /// Adds a member that is new to this one. Relays have no links to each other.
    fn learn(&mut self, mut contact: Contact) {
        self.highest_id = self.highest_id.max(contact.id);
        contact.address = with_zone_of(contact.address, self.own.address);
        if contact.id != self.own.id
            && (contact.listeners.is_none() || self.own.listeners.is_none())
        {
            self.peers.entry(contact.id).or_insert(Peer {
                contact,
                link: None,
                silent_rounds: 0,
                condition: Condition::default(),
                lead: None,
            });
        }
    }

    /// Stores the members' addresses in the home, the newest relay first.
    fn remember(&self) {
        let mut contacts: Vec<_> = self.peers.values().map(|peer| &peer.contact).collect();
        contacts.push(&self.own);
        contacts.sort_by_key(|contact| (contact.listeners.is_some(), contact.id));
        self.home.remember(self.key, contacts.iter().rev().map(|contact| contact.address));
    }

    /// Handles an event. Returns a call that only the owner can answer.
    pub(crate) fn handle(
        &mut self,
        driver: &mut Driver<Vm>,
        event: MeshEvent,
    ) -> Option<(Hello, Connection)> {
        match event {
            MeshEvent::Called(Hello::Join, connection) => self.admit(*connection),
            MeshEvent::Called(Hello::Link(contact), connection) => {
                self.answer(driver, contact, *connection);
            }
            MeshEvent::Called(hello, connection) => return Some((hello, *connection)),
            MeshEvent::Dialed(address, dialed) => self.on_dialed(driver, address, dialed),
            MeshEvent::Round => self.round(driver),
        }
        None
    }

    fn round(&mut self, driver: &mut Driver<Vm>) {
        let (report, limit) = (self.report(driver.engine()), self.rounds(SILENT_TIMEOUTS));
        let (has_primary, mut silent) = (report.primary().is_some(), Vec::new());
        self.has_had_primary |= has_primary;
        self.peers.retain(|id, peer| {
            peer.silent_rounds = peer.silent_rounds.saturating_add(1);
            silent.extend((peer.link.is_some() && peer.silent_rounds > limit).then_some(*id));
            let is_kept = peer.link.is_some() || !has_primary || peer.silent_rounds < FORGET_ROUNDS;
            self.has_forgotten |= !is_kept && peer.contact.listeners.is_none();
            is_kept
        });
        silent.into_iter().for_each(|id| self.unlink(driver, id));
        self.compare_clocks();
        self.broadcast(&self.gossip());
        self.dial_missing(!has_primary);
    }

    pub(crate) fn gossip(&self) -> LinkMessage {
        let condition = Condition { wall_ns: synod_io::clock::now_ns(), ..self.condition.clone() };
        LinkMessage::Gossip(self.linked().cloned().collect(), self.highest_id, condition)
    }

    fn unlink(&mut self, driver: &mut Driver<Vm>, id: NodeId) {
        let link = self.peers.get_mut(&id).and_then(|peer| peer.link.take());
        // For the engine, the link between primary and backup is the logging channel.
        if link.is_some() && !self.channels.contains_key(&id) {
            driver.step(Input::Link { peer: id, state: LinkState::Closed });
        }
    }

    pub(crate) fn open_channel(&mut self, id: NodeId, connection: Connection) {
        self.channels.insert(id, Link::new(id, connection, self.link_events.clone()));
    }

    pub(crate) fn has_channel(&self, id: NodeId) -> bool {
        self.channels.contains_key(&id)
    }

    pub(crate) fn close_channel(&mut self, driver: &mut Driver<Vm>, id: NodeId) {
        self.channels.remove(&id);
        driver.step(Input::Link { peer: id, state: LinkState::Closed });
    }

    /// Handles an event of a link. Returns a message that is for the owner.
    pub(crate) fn receive(
        &mut self,
        driver: &mut Driver<Vm>,
        event: LinkEvent,
    ) -> Option<LinkMessage> {
        let LinkEvent { from, serial, message } = event;
        let is_source = |link: Option<&Link>| link.is_some_and(|link| Some(link.serial) == serial);
        let is_channel = is_source(self.channels.get(&from));
        match self.peers.get_mut(&from).filter(|peer| is_source(peer.link.as_ref())) {
            Some(peer) => peer.silent_rounds = 0,
            None if is_channel || serial.is_none() => {}
            // The link has been closed or replaced.
            None => return None,
        }
        match message {
            Some(LinkMessage::Engine(message)) => driver.step(Input::Message { from, message }),
            Some(LinkMessage::Gossip(contacts, highest_id, condition)) => {
                self.on_condition(from, condition);
                self.highest_id = self.highest_id.max(highest_id);
                contacts.into_iter().for_each(|contact| self.learn(contact));
            }
            Some(LinkMessage::Arbiter(members)) => {
                let key = self.key;
                synod_io::task::spawn_blocking(move || {
                    Route::of(key).map(|route| route.add(&members))
                });
            }
            Some(message) => return Some(message),
            None if is_channel => self.close_channel(driver, from),
            None => self.unlink(driver, from),
        }
        None
    }

    /// Queues a message of the engine. It is dropped if there is no link.
    pub(crate) fn send(&mut self, to: To, message: Message) {
        let (is_logging, is_last) =
            (message.is_on_logging_channel(), matches!(message, Message::Dismiss));
        let message = LinkMessage::Engine(message);
        let To::Node(to) = to else { return self.broadcast(&message) };
        if !is_logging {
            return self.push(to, &message);
        }
        if let Some(channel) = self.channels.get_mut(&to) {
            channel.push(&message);
        }
        if is_last && let Some(channel) = self.channels.remove(&to) {
            tokio::spawn(channel.close());
        }
    }

    pub(crate) fn push(&mut self, to: NodeId, message: &LinkMessage) {
        if let Some(link) = self.peers.get_mut(&to).and_then(|peer| peer.link.as_mut()) {
            link.push(message);
        }
    }

    fn links(&mut self) -> impl Iterator<Item = &mut Link> {
        self.peers.values_mut().filter_map(|peer| peer.link.as_mut())
    }

    pub(crate) fn broadcast(&mut self, message: &LinkMessage) {
        self.links().for_each(|link| link.push(message));
    }

    pub(crate) fn flush(&mut self) {
        self.channels.values_mut().for_each(Link::flush);
        self.links().for_each(Link::flush);
    }

    /// Closes all links, after a last message on each if there is one.
    pub(crate) async fn close(self, last: Option<LinkMessage>) {
        let mut closing = JoinSet::new();
        let links = self.peers.into_values().filter_map(|peer| peer.link);
        for mut link in links.chain(self.channels.into_values()) {
            last.iter().for_each(|message| link.push(message));
            closing.spawn(link.close());
        }
        closing.join_all().await;
    }
}
