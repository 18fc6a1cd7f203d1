//! The application on each simulated node. A replica has the guest, its buffer and its stored log.
//! A relay has the clients, which check their answers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Input, NodeId, SmallMap, SmallSet, TaskId, Token, Without};
use synod_sim::{App, Caller};
use synod_vm_core::{
    Buffer, Done, Ending, Entry, Event, Inbound, Need, Notice, Order, Outbound, Request, Served,
    StreamId, Suspicion, Task, Time, Vm,
};

use crate::guest::{CLIENTS, Guest, answer, describe, word};

type Context<'a> = synod_sim::AppContext<'a, Vm, Machine>;

/// The timeout of the guest's poll in seeded runs, and in the lab. Each timeout is a log entry.
const POLL: Duration = Duration::from_millis(30);
const SCRIPTED_POLL: Duration = Duration::from_secs(86_400);

/// The entries that a guest has consumed since its beginning, and the outputs that it has produced.
#[derive(Default)]
pub(crate) struct Transcript {
    pub(crate) entries: Vec<Entry>,
    pub(crate) outputs: Vec<Outbound>,
}

/// The state outside the engines, which all nodes and the test share.
#[derive(Default)]
pub struct Environment {
    /// The time per log entry of each replica that is slower than usual.
    pub slow: SmallMap<NodeId, Duration>,
    /// Whether all claims fail.
    pub is_arbiter_down: bool,
    /// The notices that relays have received.
    pub notices: Vec<Notice>,
    /// The largest unreplayed log that any backup has held.
    pub max_unread_bytes: usize,
    /// Number of answers that all clients have received.
    pub answers: u64,
    /// Whether a relay has seen the guest exit.
    pub has_ended: bool,
    /// The relays that were started after the first, in order.
    pub(crate) later_relays: Vec<NodeId>,
    pub(crate) rules: Without,
    /// Whether new backups begin with a snapshot.
    pub takes_snapshots: bool,
    requests_per_client: u64,
    /// The arbiter's state: the winner of each epoch.
    pub(crate) winners: BTreeMap<u64, NodeId>,
    guests: SmallMap<NodeId, Guest>,
    started: SmallSet<NodeId>,
    /// Whether the user of the lab sends the requests and causes all faults.
    is_scripted: bool,
    /// Recorded in scripted runs only.
    transcripts: SmallMap<NodeId, Transcript>,
}

impl Environment {
    /// An environment whose replicas run without `rules`.
    pub fn new(rules: Without, requests_per_client: u64) -> Self {
        Self { rules, requests_per_client, ..Self::default() }
    }

    /// An environment for the lab, whose guest never ends.
    pub(crate) fn scripted(rules: Without) -> Self {
        Self { is_scripted: true, ..Self::new(rules, u32::MAX.into()) }
    }

    pub(crate) fn transcript(&self, replica: NodeId) -> Option<&Transcript> {
        self.transcripts.get(&replica)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.has_ended
    }

    /// The newest relay.
    pub(crate) fn relay(&self) -> NodeId {
        self.later_relays.last().copied().unwrap_or(Vm::RELAY)
    }

    /// Number of log entries that the guest of a replica has consumed.
    pub(crate) fn entries(&self, replica: NodeId) -> u64 {
        self.guests.get(&replica).map_or(0, |guest| guest.world.position().entries)
    }
}

/// The application of one simulated node.
pub struct Machine {
    environment: Rc<RefCell<Environment>>,
    buffer: Buffer,
    /// The stored log, by number.
    log: BTreeMap<u64, Entry>,
    unread_bytes: usize,
    /// This host's clock readings at the start of the run.
    clocks: Time,
    /// The tag of the guest's current timer. Timers with other tags are obsolete.
    alarm_tag: u64,
    /// Whether the current timer fires as soon as the guest can run, so that no other needs to be
    /// set.
    is_runnable: bool,
    /// Number of answers that each client has received.
    answered: [u64; CLIENTS as usize],
    last_answer: Vec<u8>,
    is_relay: bool,
    /// At a relay: the newest relay to which the guest is known to have switched.
    attached: NodeId,
}

fn request(context: &mut Context<'_>, request: Request) {
    context.request(Token(0), request);
}

fn random_delay(context: &mut Context<'_>, below_us: u64) -> Duration {
    Duration::from_micros(context.rng().below(below_us))
}

fn stream(relay: NodeId, client: u64) -> StreamId {
    StreamId(StreamId::first_of(relay).0 + client)
}

impl Machine {
    /// Makes this spare a relay.
    pub(crate) fn become_relay(&mut self, context: &mut Context<'_>) {
        self.environment.borrow_mut().later_relays.push(context.node());
        request(context, Request::Relay);
        self.connect_clients(context);
    }

    fn connect_clients(&mut self, context: &mut Context<'_>) {
        self.is_relay = true;
        for client in 0..CLIENTS {
            let id = stream(context.node(), client);
            request(context, Request::Input(Inbound::Connected(id, 0)));
            if !self.environment.borrow().is_scripted {
                context.alarm(Duration::ZERO, client);
            }
        }
    }

    /// Sends the next request of a client. The node must be a relay.
    pub(crate) fn send_request(&self, context: &mut Context<'_>, client: u64) {
        let data = vec![self.answered[client as usize] as u8];
        let id = stream(context.node(), client);
        request(context, Request::Input(Inbound::Data(id, data.into())));
    }

    fn wake(&mut self, context: &mut Context<'_>, after: Option<Duration>) {
        if !self.is_runnable {
            let slow = self.environment.borrow().slow.get(&context.node()).copied();
            self.alarm_tag += 1;
            self.is_runnable = after.is_none();
            let after = after.or(slow).unwrap_or_else(|| random_delay(context, 600));
            context.alarm(after, self.alarm_tag);
        }
    }

    /// Lets the guest consume one entry.
    fn run(&mut self, context: &mut Context<'_>) {
        let mut environment = self.environment.borrow_mut();
        let Some(guest) = environment.guests.get_mut(&context.node()) else { return };
        let now_ns = context.now().as_nanos() as u64;
        let host = Time {
            wall_ns: self.clocks.wall_ns + now_ns,
            monotonic_ns: self.clocks.monotonic_ns + now_ns,
        };
        let random = |bytes: &mut [u8]| bytes.copy_from_slice(&context.rng().bits().to_le_bytes());
        let need = guest.run();
        let served = need.map(|need| self.buffer.serve(&mut guest.world, need, host, random));
        self.buffer.collect(&mut guest.world);
        let is_scripted = environment.is_scripted;
        drop(environment);
        match served {
            Some(Err(divergence)) => return context.violated("replay", divergence.to_string()),
            Some(Ok(Served::Entry)) => self.wake(context, None),
            Some(Ok(Served::Wait(Some(time)))) => self.wake(context, Some(time)),
            Some(Ok(Served::Wait(None))) | None => {}
        }
        let is_delayed = served == Some(Ok(Served::Entry))
            && match is_scripted {
                // A request travels in one log message, and all that follows from it in a second.
                true => !matches!(need, Some(Need::Input { .. })),
                false => context.rng().chance(400_000),
            };
        if !is_delayed && let Some(progress) = self.buffer.take() {
            let first = progress.position.entries - progress.entries.len() as u64;
            self.log.extend((first..).zip(progress.entries.iter().cloned()));
            let read: usize = progress.entries.iter().map(Entry::size_bytes).sum();
            self.unread_bytes = self.unread_bytes.saturating_sub(read);
            if is_scripted {
                let transcripts = &mut self.environment.borrow_mut().transcripts;
                let transcript = transcripts.entry(context.node()).or_default();
                transcript.entries.extend_from_slice(&progress.entries);
                transcript.outputs.extend_from_slice(&progress.outputs);
            }
            request(context, Request::Ran(progress));
        }
    }

    fn check_answer(&mut self, context: &mut Context<'_>, client: u64, new: &[u8]) {
        let (old, answered) = (&self.last_answer, &mut self.answered[client as usize]);
        let (count, next) = (word(new, answer::COUNT), word(old, answer::COUNT) + 1);
        // The clients of a later relay miss the answers to those of earlier relays.
        let is_later_relay = context.node() != Vm::RELAY;
        let continues =
            count == next && word(new, answer::PREVIOUS_TOKEN) == word(old, answer::TOKEN);
        let follows = (continues || is_later_relay && count > next)
            && word(new, answer::REQUEST) == *answered % 256;
        if !follows {
            let detail = format!("{} follows {}", describe(new), describe(old));
            context.violated("exactly once", detail);
        } else if [answer::MONOTONIC, answer::WALL].iter().any(|at| word(new, *at) < word(old, *at))
        {
            context
                .violated("monotonic clocks", format!("a clock went back from {old:?} to {new:?}"));
        }
        *answered += 1;
        self.last_answer = new.to_vec();
        let mut environment = self.environment.borrow_mut();
        environment.answers += 1;
        let has_more = *answered < environment.requests_per_client || is_later_relay;
        if has_more && !environment.is_scripted {
            let delay = random_delay(context, 20_000);
            context.alarm(delay, client);
        }
    }

    fn boot(&mut self, context: &mut Context<'_>, primary: Option<NodeId>) -> Done {
        let mut environment = self.environment.borrow_mut();
        let poll = if environment.is_scripted { SCRIPTED_POLL } else { POLL };
        let guest = match primary.filter(|_| environment.takes_snapshots) {
            Some(primary) => environment.guests[&primary].clone(),
            None => Guest::new(CLIENTS * environment.requests_per_client, poll),
        };
        let position = guest.world.position();
        if position.outputs > 0 {
            context.reached("backup from a snapshot");
        }
        environment.guests.insert(context.node(), guest);
        Done::Booted(position)
    }

    /// Asks the simulated arbiter, which loses some requests and some answers in seeded runs.
    fn claim(&self, context: &mut Context<'_>, epoch: u64) -> Done {
        let mut environment = self.environment.borrow_mut();
        let loss_ppm = if environment.is_scripted { 0 } else { 100_000 };
        if environment.is_arbiter_down || context.rng().chance(loss_ppm) {
            return Done::Claimed(Err("no answer".into()));
        }
        let winner = *environment.winners.entry(epoch).or_insert(context.node());
        if winner != context.node() {
            context.reached("test-and-set lost");
        }
        let verb = if winner == context.node() { "won" } else { "lost" };
        context.narrate(format_args!("{verb} the arbiter's test-and-set for epoch {epoch}"));
        Done::Claimed(if context.rng().chance(loss_ppm) {
            Err("answer lost".into())
        } else {
            Ok(winner)
        })
    }
}

impl App<Vm> for Machine {
    type Config = Rc<RefCell<Environment>>;
    type Call = ();
    type Answer = ();

    fn start(environment: &Self::Config, context: &mut Context<'_>) -> Self {
        let is_restart = !environment.borrow_mut().started.insert(context.node());
        if is_restart {
            request(context, Request::Halt("a process never restarts with the same id".into()));
        }
        let [wall_ns, monotonic_ns] =
            [(); 2].map(|()| context.rng().between(1 << 40, (1 << 40) + 2_000_000_000));
        let mut machine = Self {
            environment: environment.clone(),
            buffer: Buffer::with_rules(environment.borrow().rules),
            log: BTreeMap::new(),
            unread_bytes: 0,
            clocks: Time { wall_ns, monotonic_ns },
            alarm_tag: 0,
            is_runnable: false,
            answered: [0; CLIENTS as usize],
            last_answer: vec![0; answer::BYTES as usize],
            is_relay: false,
            attached: Vm::RELAY,
        };
        if context.node() == Vm::RELAY && !is_restart {
            machine.connect_clients(context);
        }
        machine
    }

    fn event(&mut self, context: &mut Context<'_>, event: Event) {
        match event {
            Event::Order(order) => {
                match &order {
                    Order::Replay(entries) => {
                        self.unread_bytes += entries.iter().map(Entry::size_bytes).sum::<usize>();
                        let max = &mut self.environment.borrow_mut().max_unread_bytes;
                        *max = self.unread_bytes.max(*max);
                    }
                    Order::Pause(true) if !self.log.is_empty() => context.reached("primary slowed"),
                    Order::Pause(_) | Order::GoLive | Order::Deliver(_) => {}
                }
                self.buffer.order(order);
                self.wake(context, None);
            }
            Event::Output(Outbound::Data(id, data)) if id >= StreamId::FIRST_CONNECTION => {
                // Answers to the clients of earlier relays reach nobody.
                if let Some(client) = id.0.checked_sub(stream(context.node(), 0).0) {
                    self.check_answer(context, client, &data);
                }
            }
            Event::Output(Outbound::Attached(relay)) => {
                if relay < self.attached {
                    let detail = format!("the guest has left {} for {relay}", self.attached);
                    context.violated("one relay", detail);
                }
                self.attached = relay;
                context.reached("relay replaced");
            }
            Event::Output(Outbound::Exit(outcome)) => {
                let mut environment = self.environment.borrow_mut();
                let is_complete = environment.answers == CLIENTS * environment.requests_per_client;
                // Answers are lost with a relay, and its successor may see the exit again.
                let is_exact =
                    is_complete && !environment.has_ended || !environment.later_relays.is_empty();
                if !is_exact || outcome.ending != Ending::Exited(0) {
                    context.violated(
                        "exactly once",
                        format!("{outcome:?} after {} answers", environment.answers),
                    );
                }
                environment.has_ended = true;
            }
            Event::Notice(_, notice) => {
                if matches!(notice, Notice::Suspects(_, Suspicion::Unreachable)) {
                    context.reached("handover to a reachable backup");
                }
                self.environment.borrow_mut().notices.push(notice);
            }
            Event::Halted(_) if self.is_relay => context.reached("old relay refused"),
            _ => {}
        }
    }

    fn task(&mut self, context: &mut Context<'_>, id: TaskId, task: Task) {
        let output = match task {
            Task::Boot(primary) => self.boot(context, primary),
            Task::Claim(epoch) => self.claim(context, epoch),
            Task::Read(first) => {
                context.reached("stored log read");
                assert!(self.log.contains_key(&first), "the stored log lacks entry {first}");
                Done::Read(
                    first,
                    self.log.range(first..first + 8).map(|(_, entry)| entry.clone()).collect(),
                )
            }
        };
        let after = random_delay(context, 3_000);
        context.submit_after(after, Input::TaskDone { id, output });
    }

    fn call(&mut self, _: &mut Context<'_>, _: Caller, (): ()) {}

    fn alarm(&mut self, context: &mut Context<'_>, tag: u64) {
        if self.is_relay {
            self.send_request(context, tag);
        } else if tag == self.alarm_tag {
            self.is_runnable = false;
            self.run(context);
        }
    }
}
