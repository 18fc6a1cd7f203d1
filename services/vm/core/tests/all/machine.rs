//! The application on each simulated node. A replica has the guest, its buffer and its stored log.
//! The relay has the clients, which check their answers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Input, NodeId, TaskId, Token, Without};
use synod_sim::{App, Caller};
use synod_vm::{
    Buffer, Done, Ending, Entry, Event, Inbound, Notice, Order, Outbound, Request, Served,
    StreamId, Task, Time, Vm,
};

use crate::guest::{CLIENTS, Guest, answer, word};

type Desk<'a> = synod_sim::Desk<'a, Vm<Without>, Machine>;

/// State shared by all nodes and the test.
#[derive(Default)]
pub(crate) struct Outside {
    pub(crate) rules: Without,
    pub(crate) requests_per_client: u64,
    pub(crate) takes_snapshots: bool,
    /// The time per entry of each guest that is slower than usual.
    pub(crate) slow: BTreeMap<NodeId, Duration>,
    pub(crate) arbiter_is_down: bool,
    pub(crate) winners: BTreeMap<u64, NodeId>,
    pub(crate) guests: BTreeMap<NodeId, Guest>,
    pub(crate) started: BTreeSet<NodeId>,
    pub(crate) notices: Vec<Notice>,
    /// The largest unreplayed log that any backup has held.
    pub(crate) most_unread_bytes: usize,
    pub(crate) answers: u64,
    pub(crate) has_ended: bool,
}

pub(crate) struct Machine {
    outside: Rc<RefCell<Outside>>,
    buffer: Buffer<Without>,
    /// The stored log, by number.
    log: BTreeMap<u64, Entry>,
    unread_bytes: usize,
    /// This host's clock readings at the start of the run.
    clocks: Time,
    /// The tag of the guest's current alarm, and whether it fires as soon as the guest can run.
    alarm: (u64, bool),
    /// Number of answers that each client has received.
    answered: [u64; CLIENTS as usize],
    last_answer: Vec<u8>,
}

fn ask(desk: &mut Desk<'_>, request: Request) {
    desk.request(Token(0), request);
}

fn soon(desk: &mut Desk<'_>, at_most_us: u64) -> Duration {
    Duration::from_micros(desk.dice().below(at_most_us))
}

fn stream(client: u64) -> StreamId {
    StreamId(StreamId::FIRST_CONNECTION.0 + client)
}

impl Machine {
    fn wake(&mut self, desk: &mut Desk<'_>, after: Option<Duration>) {
        if !self.alarm.1 {
            let slow = self.outside.borrow().slow.get(&desk.node()).copied();
            self.alarm = (self.alarm.0 + 1, after.is_none());
            let after = after.or(slow).unwrap_or_else(|| soon(desk, 600));
            desk.alarm(after, self.alarm.0);
        }
    }

    /// Lets the guest take in one entry.
    fn run(&mut self, desk: &mut Desk<'_>) {
        let mut outside = self.outside.borrow_mut();
        let Some(guest) = outside.guests.get_mut(&desk.node()) else { return };
        let now_ns = desk.now().as_nanos() as u64;
        let host = Time {
            wall_ns: self.clocks.wall_ns + now_ns,
            monotonic_ns: self.clocks.monotonic_ns + now_ns,
        };
        let random = |bytes: &mut [u8]| bytes.copy_from_slice(&desk.dice().bits().to_le_bytes());
        let served =
            guest.run().map(|need| self.buffer.serve(&mut guest.world, need, host, random));
        self.buffer.collect(&mut guest.world);
        drop(outside);
        match served {
            Some(Err(divergence)) => return desk.violated("replay", divergence.to_string()),
            Some(Ok(Served::Entry)) => self.wake(desk, None),
            Some(Ok(Served::Wait(Some(time)))) => self.wake(desk, Some(time)),
            Some(Ok(Served::Wait(None))) | None => {}
        }
        let lingers = served == Some(Ok(Served::Entry)) && desk.dice().chance(400_000);
        if !lingers && let Some(progress) = self.buffer.take() {
            let first = progress.position.entries - progress.entries.len() as u64;
            self.log.extend((first..).zip(progress.entries.iter().cloned()));
            let read: usize = progress.entries.iter().map(Entry::size_bytes).sum();
            self.unread_bytes = self.unread_bytes.saturating_sub(read);
            ask(desk, Request::Ran(progress));
        }
    }

    fn judge(&mut self, desk: &mut Desk<'_>, client: u64, new: &[u8]) {
        let (old, asked) = (&self.last_answer, &mut self.answered[client as usize]);
        let follows = word(new, answer::COUNT) == word(old, answer::COUNT) + 1
            && word(new, answer::PREVIOUS_TOKEN) == word(old, answer::TOKEN)
            && word(new, answer::REQUEST) == *asked % 256;
        if !follows {
            desk.violated("exactly once", format!("client {client} gets {new:?} after {old:?}"));
        } else if [answer::MONOTONIC, answer::WALL].iter().any(|at| word(new, *at) < word(old, *at))
        {
            desk.violated("one past", format!("a clock runs backwards from {old:?} to {new:?}"));
        }
        *asked += 1;
        self.last_answer = new.to_vec();
        self.outside.borrow_mut().answers += 1;
        if *asked < self.outside.borrow().requests_per_client {
            let thinking = soon(desk, 20_000);
            desk.alarm(thinking, client);
        }
    }

    fn boot(&mut self, desk: &mut Desk<'_>, primary: Option<NodeId>) -> Done {
        let mut outside = self.outside.borrow_mut();
        let guest = match primary.filter(|_| outside.takes_snapshots) {
            Some(primary) => outside.guests[&primary].clone(),
            None => Guest::new(CLIENTS * outside.requests_per_client),
        };
        let position = guest.world.position();
        if position.outputs > 0 {
            desk.reached("backup from a snapshot");
        }
        outside.guests.insert(desk.node(), guest);
        Done::Booted(position)
    }

    /// The arbiter loses requests, and answers too.
    fn claim(&self, desk: &mut Desk<'_>, epoch: u64) -> Done {
        let mut outside = self.outside.borrow_mut();
        if outside.arbiter_is_down || desk.dice().chance(100_000) {
            return Done::Claimed(Err("no answer".into()));
        }
        let winner = *outside.winners.entry(epoch).or_insert(desk.node());
        if winner != desk.node() {
            desk.reached("test-and-set lost");
        }
        Done::Claimed(if desk.dice().chance(100_000) {
            Err("answer lost".into())
        } else {
            Ok(winner)
        })
    }
}

impl App<Vm<Without>> for Machine {
    type Config = Rc<RefCell<Outside>>;
    type Call = ();
    type Answer = ();

    fn start(outside: &Self::Config, desk: &mut Desk<'_>) -> Self {
        if !outside.borrow_mut().started.insert(desk.node()) {
            ask(desk, Request::Halt("a replica has one life".into()));
        }
        for client in (0..CLIENTS).take(if desk.node() == Vm::RELAY { usize::MAX } else { 0 }) {
            ask(desk, Request::Input(Inbound::Connected(stream(client), 0)));
            desk.alarm(Duration::ZERO, client);
        }
        let [wall_ns, monotonic_ns] =
            [(); 2].map(|()| desk.dice().between(1 << 40, (1 << 40) + 2_000_000_000));
        Self {
            outside: outside.clone(),
            buffer: Buffer::new(outside.borrow().rules),
            log: BTreeMap::new(),
            unread_bytes: 0,
            clocks: Time { wall_ns, monotonic_ns },
            alarm: (0, false),
            answered: [0; CLIENTS as usize],
            last_answer: vec![0; answer::BYTES as usize],
        }
    }

    fn event(&mut self, desk: &mut Desk<'_>, event: Event) {
        match event {
            Event::Order(order) => {
                match &order {
                    Order::Replay(entries) => {
                        self.unread_bytes += entries.iter().map(Entry::size_bytes).sum::<usize>();
                        let most = &mut self.outside.borrow_mut().most_unread_bytes;
                        *most = self.unread_bytes.max(*most);
                    }
                    Order::Pause(true) if !self.log.is_empty() => desk.reached("primary slowed"),
                    Order::Pause(_) | Order::GoLive | Order::Deliver(_) => {}
                }
                self.buffer.order(order);
                self.wake(desk, None);
            }
            Event::Output(Outbound::Data(id, data)) if id >= StreamId::FIRST_CONNECTION => {
                self.judge(desk, id.0 - StreamId::FIRST_CONNECTION.0, &data);
            }
            Event::Output(Outbound::Exit(outcome)) => {
                let mut outside = self.outside.borrow_mut();
                let is_whole = outside.answers == CLIENTS * outside.requests_per_client;
                if !is_whole || outside.has_ended || outcome.ending != Ending::Exited(0) {
                    desk.violated(
                        "exactly once",
                        format!("{outcome:?} after {} answers", outside.answers),
                    );
                }
                outside.has_ended = true;
            }
            Event::Notice(_, notice) => self.outside.borrow_mut().notices.push(notice),
            Event::Output(_) | Event::Retired(_) | Event::Lost | Event::Halted(_) => {}
        }
    }

    fn task(&mut self, desk: &mut Desk<'_>, id: TaskId, task: Task) {
        let output = match task {
            Task::Boot(primary) => self.boot(desk, primary),
            Task::Claim(epoch) => self.claim(desk, epoch),
            Task::Read(first) => {
                desk.reached("stored log read");
                assert!(self.log.contains_key(&first));
                Done::Read(
                    first,
                    self.log.range(first..first + 8).map(|(_, entry)| entry.clone()).collect(),
                )
            }
        };
        let after = soon(desk, 3_000);
        desk.submit_after(after, Input::TaskDone { id, output });
    }

    fn call(&mut self, _: &mut Desk<'_>, _: Caller, (): ()) {}

    fn alarm(&mut self, desk: &mut Desk<'_>, tag: u64) {
        if desk.node() == Vm::RELAY {
            let request = vec![self.answered[tag as usize] as u8];
            ask(desk, Request::Input(Inbound::Data(stream(tag), request.into())));
        } else if tag == self.alarm.0 {
            self.alarm.1 = false;
            self.run(desk);
        }
    }
}
