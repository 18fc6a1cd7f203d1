//! Scripted servers that lose replies, redirect, refuse, disconnect or stay silent.
//!
//! Several may share one [`World`], the replicated state, as the nodes of a cluster do.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use synod_codec::decode;
use synod_consensus::{
    Contact, Epoch, Index, Member, Membership, Refusal, Role, StateMachine, Status,
};
use synod_engine::{ClusterId, Incarnation, NodeId};
use synod_kv_core::Store;
use synod_kv_core::limits::MAX_COMMAND_BYTES;
use synod_kv_core::message::{Command, Event, Response};
use synod_kv_core::wire::{
    Affiliation, Ask, Ended, Goodbye, Leader, Limits, NodeReport, Outcome, Reply, Request, Watch,
    WatchMessage, Welcome, write_members, write_watch_message,
};
use synod_net::hello::Version;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use synod_client::wire::{FromClient, HELLO, Opening, write_goodbye, write_reply, write_welcome};
use synod_client::{KvClient, Options};

/// A server's reaction to the next write or read.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Act {
    Answer,
    /// Executes the request, then breaks the connection.
    LoseAnswer,
    /// Breaks the connection.
    LoseRequest,
    /// Breaks the connection, and welcomes no other.
    Crash,
    Silence,
    Refuse(Refusal),
    /// Points at another server.
    Redirect(String),
    /// Replies "unknown", after executing the request if `done`.
    Unknown {
        done: bool,
    },
    /// Sends invalid bytes.
    Babble,
    /// Does nothing, and reads nothing from then on.
    Deaf,
    /// Replies that it has not reached the required revision.
    Behind,
    Deny(&'static str),
}

/// The "no leader" refusal. A server that always gives it also names no leader in its welcome.
pub(crate) const NO_LEADER: Act = Act::Refuse(Refusal::NotLeader { leader: None });

/// The state that the servers of a cluster share.
#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<(Store, u64)>>);

impl Default for World {
    fn default() -> Self {
        Self(Arc::new(Mutex::new((Store::upgraded(), 0))))
    }
}

impl World {
    pub(crate) fn apply(&self, command: &[u8]) -> Response {
        let (store, index) = &mut *self.0.lock().unwrap();
        *index += 1;
        store.apply(Index(*index), command)
    }

    pub(crate) fn tick_past_every_lease(&self) {
        let mut tick = Vec::new();
        synod_codec::encode(&Command::Tick { elapsed_ms: 4_000 }, &mut tick);
        while self.sessions() > 0 {
            self.apply(&tick);
        }
    }

    pub(crate) fn sessions(&self) -> usize {
        self.0.lock().unwrap().0.sessions()
    }
}

#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) address: String,
    world: World,
    node: NodeId,
    script: Arc<Mutex<Script>>,
    commands: Arc<Mutex<Vec<Command>>>,
}

struct Script {
    cluster: ClusterId,
    acts: VecDeque<Act>,
    then: Act,
    lease_ms: Option<u64>,
    no_session: Option<Refusal>,
    /// Number of watch events after which a connection breaks.
    max_events: Option<usize>,
    version: Version,
    /// The advertised member addresses.
    members: Vec<String>,
    /// The advertised leader; the server itself if `None`.
    leader: Option<Leader>,
    is_led: bool,
    /// The reason for which the server refuses new connections.
    goodbye: Option<Goodbye>,
    /// Whether new connections get no welcome.
    is_mute: bool,
}

/// A watch of one connection, and its first undelivered revision.
struct Watched {
    id: u64,
    watch: Watch,
    next: u64,
}

pub(crate) const CLUSTER: ClusterId = ClusterId(77);

impl Fake {
    /// A server that answers everything by default.
    pub(crate) async fn start(world: &World) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let script = Script {
            cluster: CLUSTER,
            acts: VecDeque::new(),
            then: Act::Answer,
            lease_ms: None,
            no_session: None,
            max_events: None,
            version: HELLO.newest,
            members: Vec::new(),
            leader: None,
            is_led: true,
            goodbye: None,
            is_mute: false,
        };
        let fake = Self {
            address: address.to_string(),
            world: world.clone(),
            node: NodeId(address.port().into()),
            script: Arc::new(Mutex::new(script)),
            commands: Arc::default(),
        };
        let server = fake.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                tokio::spawn(async move { server.serve(stream).await });
            }
        });
        fake
    }

    /// Scripts the next writes and reads with `acts`, and all later ones with `then`.
    pub(crate) fn will(&self, acts: impl IntoIterator<Item = Act>, then: Act) {
        let mut script = self.script.lock().unwrap();
        script.acts = acts.into_iter().collect();
        script.then = then;
    }

    /// Sets the lease reported to clients, whatever they request.
    pub(crate) fn grant_lease_ms(&self, lease_ms: u64) {
        self.script.lock().unwrap().lease_ms = Some(lease_ms);
    }

    /// Becomes a server of a new, empty cluster. Each old connection breaks when it is next used.
    pub(crate) fn start_over(&self) {
        *self.world.0.lock().unwrap() = Default::default();
        self.script.lock().unwrap().cluster.0 += 1;
    }

    /// Refuses to open sessions.
    pub(crate) fn opens_no_session(&self, refusal: Refusal) {
        self.script.lock().unwrap().no_session = Some(refusal);
    }

    /// Breaks each connection after this many watch events.
    pub(crate) fn send_at_most(&self, events: usize) {
        self.script.lock().unwrap().max_events = Some(events);
    }

    /// Speaks like a node of release 0.1.6.
    pub(crate) fn sends_no_hello(&self) {
        self.script.lock().unwrap().version = Version::WITHOUT_HELLO;
    }

    /// Sets the members advertised to new connections.
    pub(crate) fn names(&self, members: &[&Fake]) {
        let addresses = members.iter().map(|member| member.address.clone());
        self.script.lock().unwrap().members = addresses.collect();
    }

    /// Sets the advertised leader.
    pub(crate) fn follows(&self, leader: &Fake) {
        let leader = Leader { node: leader.node, address: Some(leader.address.clone()) };
        self.script.lock().unwrap().leader = Some(leader);
    }

    /// Welcomes clients without naming a leader.
    pub(crate) fn knows_no_leader(&self) {
        self.script.lock().unwrap().is_led = false;
    }

    pub(crate) fn turns_away(&self, goodbye: Goodbye) {
        self.script.lock().unwrap().goodbye = Some(goodbye);
    }

    pub(crate) fn is_full(&self) {
        self.turns_away(Goodbye::TooManyConnections { max: 7 });
    }

    /// Denies access to new connections, with this text.
    pub(crate) fn denies(&self, why: &str, is_lasting: bool) {
        self.turns_away(Goodbye::Denied { reason: why.into(), is_lasting });
    }

    pub(crate) fn is_mute(&self, is_mute: bool) {
        self.script.lock().unwrap().is_mute = is_mute;
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The commands that have reached it.
    pub(crate) fn commands(&self) -> Vec<Command> {
        self.commands.lock().unwrap().clone()
    }

    fn next_act(&self) -> Act {
        let mut script = self.script.lock().unwrap();
        script.acts.pop_front().unwrap_or_else(|| script.then.clone())
    }

    async fn serve(&self, mut stream: TcpStream) {
        let mut input = BytesMut::new();
        let mut output = Vec::new();
        let mut watched = Vec::new();
        let mut sent_events = 0;
        while Opening::read(&mut input).unwrap().is_none() {
            let Ok(1..) = stream.read_buf(&mut input).await else { return };
        }
        let cluster = self.script.lock().unwrap().cluster;
        if !self.welcome(&mut output) {
            stream.write_all(&output).await.ok();
            return;
        }
        while cluster == self.script.lock().unwrap().cluster {
            while let Ok(Some(message)) = FromClient::read(&mut input, MAX_COMMAND_BYTES) {
                let goes_on = match message {
                    FromClient::Admin(_) => false,
                    FromClient::Request(Request { id, ask: Ask::Watch(watch) }) => {
                        let seen = self.world.0.lock().unwrap().0.revision().max(watch.seen);
                        let next = watch.from.unwrap_or(seen + 1);
                        write_watch_message(id, &WatchMessage::Begun { from: next }, &mut output);
                        watched.push(Watched { id, watch, next });
                        true
                    }
                    FromClient::Request(Request { id, ask: Ask::Cancel }) => {
                        watched.retain(|watched| watched.id != id);
                        true
                    }
                    FromClient::Request(request) => {
                        if self.on_request(request.id, &request.ask, &mut output) {
                            true
                        } else if matches!(self.script.lock().unwrap().then, Act::Deaf) {
                            return std::future::pending().await;
                        } else {
                            false
                        }
                    }
                };
                if !goes_on {
                    stream.write_all(&output).await.ok();
                    return;
                }
            }
            sent_events += self.send_events(&mut watched, &mut output);
            if stream.write_all(&output).await.is_err() {
                return;
            }
            output.clear();
            if self.script.lock().unwrap().max_events.is_some_and(|most| sent_events >= most) {
                return;
            }
            let pause = if watched.is_empty() { 3_600_000 } else { 2 };
            match timeout(Duration::from_millis(pause), stream.read_buf(&mut input)).await {
                Ok(Ok(1..)) | Err(_) => {}
                Ok(_) => return,
            }
        }
    }

    /// Sends each watch some of its pending events. Returns their number.
    fn send_events(&self, watched: &mut [Watched], output: &mut Vec<u8>) -> usize {
        const MOST: usize = 3;
        let mut sent_events = 0;
        for watched in watched {
            let (store, _) = &*self.world.0.lock().unwrap();
            if watched.next <= store.compacted() {
                let ended = Ended::Compacted { compacted: store.compacted() };
                write_watch_message(watched.id, &WatchMessage::Ended(ended), output);
                watched.next = u64::MAX;
            }
            let events = store.events_after(watched.next - 1).take(MOST);
            let events: Vec<_> = events.cloned().collect();
            let Some(through) = events.last().map(Event::revision) else { continue };
            sent_events += events.len();
            watched.next = through + 1;
            let wanted = |event: &Event| watched.watch.keys.contains(event.key());
            let events: Vec<_> = events.into_iter().filter(wanted).collect();
            write_watch_message(watched.id, &WatchMessage::Events { through, events }, output);
        }
        sent_events
    }

    /// False when the connection is to be closed.
    fn welcome(&self, output: &mut Vec<u8>) -> bool {
        let script = self.script.lock().unwrap();
        if script.is_mute {
            return true;
        }
        if let Some(goodbye) = &script.goodbye {
            write_goodbye(script.version, goodbye.clone(), output);
            return false;
        }
        let limits = Limits { max_request_bytes: MAX_COMMAND_BYTES as u64, max_in_flight: 10_000 };
        let (cluster, node) = (script.cluster, self.node);
        let me = || Leader { node, address: Some(self.address.clone()) };
        let is_led = script.is_led && !(script.acts.is_empty() && script.then == NO_LEADER);
        let leader = is_led.then(|| script.leader.clone().unwrap_or_else(me));
        let welcome = Welcome { cluster, affiliation: Affiliation::Unknown, node, leader, limits };
        write_welcome(script.version, &welcome, output);
        write_members(&script.members, output);
        true
    }

    /// False when the connection is to be closed.
    fn on_request(&self, id: u64, ask: &Ask, output: &mut Vec<u8>) -> bool {
        let mut act = Act::Answer;
        if let Ask::Write(command) = ask {
            let command: Command = decode(command).unwrap();
            if matches!(command, Command::Write { .. } | Command::Once { .. } | Command::Apply(_)) {
                act = self.next_act();
            } else if let Some(refusal) = self.script.lock().unwrap().no_session {
                act = Act::Refuse(refusal);
            }
            self.commands.lock().unwrap().push(command);
        } else if matches!(
            ask,
            Ask::Read(_) | Ask::Stale { .. } | Ask::Evaluate { .. } | Ask::Operate(_)
        ) {
            act = self.next_act();
        }
        let outcome = match act {
            Act::Answer => self.answer(ask),
            Act::LoseAnswer => {
                self.answer(ask);
                return false;
            }
            Act::LoseRequest => return false,
            Act::Crash => {
                self.is_mute(true);
                return false;
            }
            Act::Deaf => {
                self.will([], Act::Deaf);
                return false;
            }
            Act::Behind => Outcome::Behind { revision: 0 },
            Act::Deny(why) => Outcome::Denied(why.into()),
            Act::Silence => return true,
            Act::Refuse(refusal) => Outcome::Refused { refusal, leader: None },
            Act::Redirect(address) => Outcome::Refused {
                refusal: Refusal::NotLeader { leader: Some(NodeId(0)) },
                leader: Some(Leader { node: NodeId(0), address: Some(address) }),
            },
            Act::Unknown { done } => {
                if done {
                    self.answer(ask);
                }
                Outcome::Unknown
            }
            Act::Babble => {
                output.extend_from_slice(b"HTTP/1.1 400 Bad Request\r\n\r\n");
                return true;
            }
        };
        write_reply(self.script.lock().unwrap().version, &Reply { id, outcome }, output);
        true
    }

    fn answer(&self, ask: &Ask) -> Outcome {
        match ask {
            Ask::Write(command) => {
                let mut response = self.world.apply(command);
                let granted_ms = self.script.lock().unwrap().lease_ms;
                if let (Response::Opened { lease_ms, .. }, Some(granted_ms)) =
                    (&mut response, granted_ms)
                {
                    *lease_ms = granted_ms;
                }
                Outcome::Written(response)
            }
            Ask::Read(query) | Ask::Stale { query, .. } => {
                Outcome::Read(self.world.0.lock().unwrap().0.read(query))
            }
            Ask::Evaluate { read, .. } => {
                Outcome::Evaluated(self.world.0.lock().unwrap().0.evaluate(read))
            }
            Ask::Operate(_) => Outcome::Operated,
            Ask::Watch(_) | Ask::Cancel => unreachable!("watches have their own way"),
            Ask::Status => Outcome::Status(self.report()),
            Ask::Services => Outcome::Services(vec![]),
        }
    }

    fn report(&self) -> NodeReport {
        let leader = self.script.lock().unwrap().leader.as_ref().map_or(self.node, |it| it.node);
        let (leads, voters) = (leader == self.node, BTreeSet::from([leader, self.node]));
        NodeReport {
            log: Status {
                node: self.node,
                role: if leads { Role::Leader } else { Role::Follower },
                leader: Some(leader),
                epoch: Epoch(1),
                last: Index(1),
                commit: Index(1),
                applied: Index(1),
                snapshot: Index(0),
                members: Arc::new(
                    Membership::new(voters.into_iter().map(Member::founder)).unwrap(),
                ),
                members_settled: true,
                peers: vec![],
            },
            contact: Contact {
                incarnation: Incarnation(1),
                address: String::new(),
                client_address: String::new(),
            },
            is_ready: true,
            pid: 1,
            version: "fake".into(),
            uptime_ms: 1,
        }
    }
}

/// A client of these servers, with a short stall timeout.
pub(crate) async fn kv(servers: &[&Fake]) -> KvClient {
    let options = Options { timeout_ms: 10_000, stall_timeout_ms: 150, ..Options::default() };
    let addresses = servers.iter().map(|fake| fake.address.clone());
    KvClient::connect(addresses, options).await.unwrap()
}

/// A timeout that no test outlasts.
pub(crate) const NEVER: Duration = Duration::from_secs(3_600);

/// Awaits a call that must end without waiting for its timeout of [`NEVER`].
pub(crate) async fn promptly<T>(call: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), call).await.expect("the call waits for a timeout")
}

/// Waits until `condition` holds; fails the test if it never does.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..2_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("waited in vain until {what}");
}
