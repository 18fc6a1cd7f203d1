//! The clients of a seeded run. They pipeline their calls, and now and then move, pause or crash.

use std::time::Duration;

use synod_check::{Operation, Return};
use synod_consensus::ReplicatedLog;
use synod_engine::Violation;
use synod_sim::{ClientId, Rng, Verdict, Workload};
use synod_zookeeper_core::Event;

use crate::history::{self, Answer, Call, Reply};
use crate::link::{Link, News, Packet, World};
use crate::node::Node;

pub(crate) const ROOT: &str = "/run";
pub(crate) const KEYS: u64 = 3;
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of unanswered calls of one client.
const WINDOW: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Faults,
    /// Clients only write, until each has succeeded.
    Recovery,
    /// Disks stall, and then one node is cut off. Half the clients write, and the others only ping.
    Stall,
    /// All clients have vanished.
    Gone,
}

struct Client {
    /// The tag of a request is its position in the history.
    link: Link<usize>,
    events: Vec<Event>,
    in_flight: usize,
    paused_until: Duration,
    has_recovered: bool,
}

pub(crate) struct Clients {
    clients: Vec<Client>,
    calls: Vec<Operation<Call, Answer>>,
    think: Duration,
    pub(crate) stage: Stage,
}

impl Clients {
    pub(crate) fn new(random: &mut Rng) -> Self {
        let think = Duration::from_millis(random.between(20, 250));
        let clients = (0..random.between(2, 5) as u32).map(|id| Client {
            link: Link::new(
                ClientId(id),
                random.between(1_500, MAX_TIMEOUT.as_millis() as u64) as i32,
            ),
            events: Vec::new(),
            in_flight: 0,
            paused_until: Duration::ZERO,
            has_recovered: false,
        });
        Self { clients: clients.collect(), calls: Vec::new(), think, stage: Stage::Faults }
    }

    /// A client that has not written since the faults have ended.
    pub(crate) fn unrecovered(&self) -> Option<usize> {
        self.clients.iter().position(|client| !client.has_recovered)
    }

    /// The number of each client's connection, if it is open.
    pub(crate) fn connections(&self) -> Vec<Option<u64>> {
        self.clients
            .iter()
            .map(|Client { link, .. }| link.is_open().then_some(link.connection))
            .collect()
    }

    /// The node of a client that only pings in the stage [`Stall`](Stage::Stall).
    pub(crate) fn server_of_reader(&self) -> synod_engine::NodeId {
        self.clients[1].link.server
    }

    /// Starts the stage [`Stall`](Stage::Stall).
    pub(crate) fn settle(&mut self) {
        self.stage = Stage::Stall;
        // A client that pings late would lose its connection by itself.
        self.think = Duration::from_millis(50);
        self.clients.iter_mut().for_each(|client| client.paused_until = Duration::ZERO);
    }

    fn send_calls(&mut self, world: &mut World<'_, impl ReplicatedLog>, id: ClientId) {
        let first = self.calls.len();
        for value in (first as u64 + 1..).take(world.rng().between(1, 4) as usize) {
            let call = match self.stage {
                Stage::Faults => Call::draw(world.rng(), KEYS, value),
                Stage::Recovery | Stage::Stall | Stage::Gone => Call::Set { key: 0, value },
            };
            self.calls.push(Operation::unknown(id.0.into(), world.now().as_nanos() as u64, call));
        }
        let client = &mut self.clients[id.0 as usize];
        let calls = Vec::from_iter(self.calls[first..].iter().map(|call| call.input));
        let operands =
            Vec::from_iter(calls.iter().map(|call| call.operands(ROOT, client.link.session())));
        let requests =
            calls.iter().zip(&operands).map(|(call, (path, data))| call.with(path, data));
        client.link.send(world, requests.zip(first..));
        client.in_flight += calls.len();
    }
}

impl<L: ReplicatedLog> Workload<L, Node> for Clients {
    fn begin(&mut self, world: &mut World<'_, L>) {
        (0..self.clients.len() as u32).for_each(|id| world.wake(ClientId(id), Duration::ZERO));
    }

    fn woken(&mut self, world: &mut World<'_, L>, id: ClientId) {
        if self.stage == Stage::Gone {
            return;
        }
        let pause = world.rng().duration(Duration::from_millis(1), self.think);
        world.wake(id, pause);
        let client = &mut self.clients[id.0 as usize];
        if world.now() < client.paused_until {
            return;
        }

        match if self.stage == Stage::Faults { world.rng().below(400) } else { u64::MAX } {
            0..16 => client.link.disconnect(),
            16 => {
                client.paused_until =
                    world.now() + world.rng().duration(Duration::ZERO, 2 * MAX_TIMEOUT);
            }
            17 | 18 => {
                world.reached("client crashed");
                client.link.restart();
                client.events.clear();
            }
            _ => {}
        }
        let position = world.rng().bits() as usize % world.nodes().len();
        client.link.keep_alive(world, world.nodes()[position]);
        if !client.link.is_open() {
            client.in_flight = 0;
        } else if self.stage == Stage::Stall {
            // As in ZooKeeper, a client pings only while it sends nothing else.
            let is_ready = client.in_flight == 0 && client.link.can_wait(world.now());
            if id.0.is_multiple_of(2) && is_ready && world.rng().below(8) == 0 {
                self.send_calls(world, id);
            }
        } else if client.in_flight < WINDOW {
            self.send_calls(world, id);
        }
    }

    fn answered(&mut self, world: &mut World<'_, L>, id: ClientId, _: u64, packet: Packet) {
        let client = &mut self.clients[id.0 as usize];
        let at = world.now().as_nanos() as u64;
        for news in client.link.receive(world, packet) {
            let session = client.link.session();
            match news {
                News::Answer { tag, zxid, result } => {
                    let call = &mut self.calls[tag];
                    let output = call.input.answer(
                        session,
                        zxid,
                        &std::mem::take(&mut client.events),
                        result,
                    );
                    let is_closed = call.input == Call::Close && output.reply == Reply::Done;
                    client.has_recovered |=
                        self.stage == Stage::Recovery && matches!(output.reply, Reply::Version(_));
                    client.in_flight = client.in_flight.saturating_sub(1);
                    call.returned = Some(Return { at, output });
                    if is_closed {
                        world.reached("session closed");
                        client.link.restart();
                    }
                }
                News::Event(event) => {
                    world.reached("watch fired");
                    client.events.push(event);
                }
                News::Resumed => world.reached("session resumed"),
                News::Expired => {
                    world.reached("session expired");
                    let answer =
                        Answer { session, zxid: 0, events: Vec::new(), reply: Reply::Expired };
                    self.calls.push(Operation::returned(id.0.into(), at..=at, Call::Sync, answer));
                    client.link.restart();
                    client.events.clear();
                }
                News::Broken(error) => {
                    let detail = format!("session {session}: {error:?}");
                    world.violated(Violation {
                        invariant: "Answers Keep The Order Of Their Calls",
                        detail,
                    });
                }
            }
        }
    }

    fn finish(&mut self) -> Verdict {
        history::check(&self.calls).map_or_else(Verdict::Violated, |()| Verdict::Sound)
    }
}
