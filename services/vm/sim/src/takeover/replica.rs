//! A simulated replica with its endpoint and a model of its kernel.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Input, NodeId, SmallMap, TaskId, Token, Without};
use synod_sim::{App, Caller};
use synod_vm_core::tcp::{self, Broken, Endpoint, Frame, Socket};
use synod_vm_core::{Buffer, Done, Entry, Event, Order, Request, Served, StreamId, Task, Time, Vm};

use super::echo::Echo;
use super::lan::{self, Lan};
use super::model::Tcp;

type Context<'a> = synod_sim::AppContext<'a, Vm, Replica>;

/// The tags of a replica's alarms.
const RUN_GUEST: u64 = 0;
const POLL_NETWORK: u64 = 1;
const TICK: u64 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// The size of a socket's send buffer. It is small, so that the endpoint must keep the rest.
const SEND_BUFFER_BYTES: usize = 50_000;

/// The state outside the replicas.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) rules: Without,
    pub(super) takes_snapshots: bool,
    pub(super) lan: Lan,
    pub(super) guests: SmallMap<NodeId, Echo>,
    /// The arbiter's state: the winner of each epoch.
    pub(super) winners: BTreeMap<u64, NodeId>,
    pub(super) has_started: bool,
    pub(super) has_ended: bool,
}

pub(super) struct Replica {
    shared: Rc<RefCell<Shared>>,
    buffer: Buffer,
    log: BTreeMap<u64, Entry>,
    is_runnable: bool,
    was_backup: bool,
    endpoint: Option<Endpoint>,
    /// The kernel's sockets, each with its client's port.
    sockets: BTreeMap<StreamId, (u16, Tcp)>,
}

struct Host<'a, 'b> {
    context: &'a mut Context<'b>,
    lan: &'a mut Lan,
    /// Whether another replica has won the newest epoch.
    is_replaced: bool,
    sockets: &'a mut BTreeMap<StreamId, (u16, Tcp)>,
}

impl Host<'_, '_> {
    fn socket(&mut self, id: StreamId) -> &mut Tcp {
        &mut self.sockets.get_mut(&id).expect("the endpoint uses only open sockets").1
    }
}

impl tcp::Host for Host<'_, '_> {
    fn transmit(&mut self, frame: &[u8]) {
        self.lan.transmit(self.context.node(), frame);
    }

    fn inject(&mut self, frame: &[u8]) {
        let Some(Frame::Tcp(segment)) = Frame::parse(frame) else { panic!("a frame is damaged") };
        let mut sockets = self.sockets.values_mut();
        if let Some((_, socket)) = sockets.find(|(port, _)| *port == segment.header.from.port) {
            socket.receive(&segment.header, &frame[segment.data]);
        }
    }

    fn random(&mut self) -> u32 {
        u32::MAX - self.context.rng().below(20_000) as u32
    }

    fn open(&mut self, id: StreamId, socket: &Socket) -> Result<(), Broken> {
        let port = socket.handshake.client.port;
        // A replaced primary may finish a handshake long after its successor has.
        if let (lost @ 1.., false) = (self.lan.lost_bytes(socket), self.is_replaced) {
            let detail = format!(
                "the new primary lacks {lost} bytes that were acknowledged to client {port}"
            );
            self.context.violated("no early acknowledgement", detail);
        }
        if socket.receive_next != socket.handshake.client_syn.wrapping_add(1) {
            self.context.reached("connection taken over");
        }
        self.sockets.insert(id, (port, Tcp::restore(socket)));
        Ok(())
    }

    fn read(&mut self, id: StreamId) -> Result<Option<Bytes>, Broken> {
        let socket = self.socket(id);
        Ok((socket.has_fin || !socket.unread.is_empty())
            .then(|| mem::take(&mut socket.unread).into()))
    }

    fn write(&mut self, id: StreamId, data: &[u8]) -> Result<usize, Broken> {
        let queue = &mut self.socket(id).queue;
        let size = data.len().min(SEND_BUFFER_BYTES - queue.len());
        queue.extend(&data[..size]);
        Ok(size)
    }

    fn shutdown(&mut self, id: StreamId) {
        self.socket(id).is_shut = true;
    }

    fn has_failed(&mut self, _: StreamId) -> bool {
        false
    }

    fn close(&mut self, id: StreamId) {
        self.sockets.remove(&id);
    }
}

impl Replica {
    /// Runs a step of the endpoint, if there is one, and then everything that is due.
    fn serve(
        &mut self,
        context: &mut Context<'_>,
        step: impl FnOnce(&mut Endpoint, &mut Host<'_, '_>),
    ) {
        let Some(endpoint) = &mut self.endpoint else { return };
        let (now, Shared { lan, winners, .. }) = (context.now(), &mut *self.shared.borrow_mut());
        let is_replaced =
            winners.values().next_back().is_some_and(|winner| *winner != context.node());
        let host = &mut Host { context, lan, is_replaced, sockets: &mut self.sockets };
        step(endpoint, host);
        endpoint.write(host);
        let frames: Vec<_> =
            host.sockets.values_mut().flat_map(|(_, socket)| socket.send(now)).collect();
        frames.into_iter().for_each(|mut frame| endpoint.on_kernel(host, &mut frame));
        for input in endpoint.flush(host) {
            context.request(Token(0), Request::Input(input));
        }
    }

    fn wake(&mut self, context: &mut Context<'_>) {
        if !mem::replace(&mut self.is_runnable, true) {
            let after = Duration::from_micros(context.rng().below(1_500));
            context.alarm(after, RUN_GUEST);
        }
    }

    /// Lets the guest consume one entry.
    fn run_guest(&mut self, context: &mut Context<'_>) {
        let shared = self.shared.clone();
        let Shared { guests, lan, has_started, has_ended, .. } = &mut *shared.borrow_mut();
        let Some(guest) = guests.get_mut(&context.node()) else { return };
        let need = guest.run();
        match need.map(|need| self.buffer.serve(&mut guest.world, need, Time::default(), |_| ())) {
            Some(Ok(Served::Entry)) => self.wake(context),
            Some(Ok(Served::Wait(_))) => {}
            Some(Err(divergence)) => return context.violated("replay", divergence.to_string()),
            None if lan.has_every_fin() => *has_ended = true,
            None => context
                .violated("connections survive", format!("the guest ends; {}", lan.progress())),
        }
        self.buffer.collect(&mut guest.world);
        if let Some(progress) = self.buffer.take() {
            let first = progress.position.entries - progress.entries.len() as u64;
            self.log.extend((first..).zip(progress.entries.iter().cloned()));
            *has_started = true;
            context.request(Token(0), Request::Ran(progress));
        }
    }
}

impl App<Vm> for Replica {
    type Config = Rc<RefCell<Shared>>;
    type Call = ();
    type Answer = ();

    fn start(shared: &Self::Config, context: &mut Context<'_>) -> Self {
        if shared.borrow().guests.contains_key(&context.node()) || context.start_count() > 1 {
            context.request(Token(0), Request::Halt("a replica never restarts".into()));
        }
        Self {
            shared: shared.clone(),
            buffer: Buffer::with_rules(shared.borrow().rules),
            log: BTreeMap::new(),
            is_runnable: false,
            was_backup: false,
            endpoint: None,
            sockets: BTreeMap::new(),
        }
    }

    fn event(&mut self, context: &mut Context<'_>, event: Event) {
        match event {
            Event::Order(order) => {
                if matches!(order, Order::GoLive) {
                    let rules = self.shared.borrow().rules;
                    self.endpoint =
                        Some(Endpoint::new(lan::config(), self.was_backup).with_rules(rules));
                    self.alarm(context, POLL_NETWORK);
                    context.alarm(tcp::TICK, TICK);
                }
                self.buffer.order(order);
                self.wake(context);
            }
            Event::Stable(inputs) => {
                self.serve(context, |endpoint, host| endpoint.on_stable(host, inputs));
            }
            Event::Output(output) => {
                self.serve(context, |endpoint, host| endpoint.on_output(host, output));
            }
            Event::Halted(_) => self.endpoint = None,
            _ => {}
        }
    }

    fn task(&mut self, context: &mut Context<'_>, id: TaskId, task: Task) {
        let (node, mut shared) = (context.node(), self.shared.borrow_mut());
        let output = match task {
            Task::Boot(primary) => {
                self.was_backup = primary.is_some();
                let snapshot =
                    primary.filter(|_| shared.takes_snapshots).map(|id| shared.guests[&id].clone());
                let guest = snapshot.unwrap_or_else(Echo::new);
                Done::Booted(shared.guests.entry(node).or_insert(guest).world.position())
            }
            Task::Read(first) => Done::Read(
                first,
                self.log.range(first..first + 32).map(|(_, entry)| entry.clone()).collect(),
            ),
            Task::Claim(epoch) => Done::Claimed(Ok(*shared.winners.entry(epoch).or_insert(node))),
        };
        let after = Duration::from_micros(context.rng().below(3_000));
        context.submit_after(after, Input::TaskDone { id, output });
    }

    fn call(&mut self, _: &mut Context<'_>, _: Caller, (): ()) {}

    fn alarm(&mut self, context: &mut Context<'_>, tag: u64) {
        match tag {
            RUN_GUEST => {
                self.is_runnable = false;
                self.run_guest(context);
            }
            _ if self.endpoint.is_none() => {}
            TICK => {
                self.serve(context, |endpoint, host| endpoint.tick(host));
                context.alarm(tcp::TICK, TICK);
            }
            _ => {
                self.serve(context, |endpoint, host| {
                    let frames = host.lan.receive(host.context.node());
                    frames.into_iter().for_each(|mut frame| endpoint.on_network(host, &mut frame));
                });
                context.alarm(POLL_INTERVAL, POLL_NETWORK);
            }
        }
    }
}
