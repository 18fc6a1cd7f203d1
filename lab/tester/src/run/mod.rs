//! One run of a plan: an event loop that connects nodes, clients and services.
//!
//! The loop is the same for both clocks. In real time it waits for each event, and reads the nodes'
//! output meanwhile. In virtual time it jumps to each event, and runs one node at a time.

mod clients;
mod director;
mod faults;
mod leaders;
mod lockstep;
mod network;
mod nodes;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use synod_engine::Random;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::history::Operation;
use crate::message::Message;
use crate::nemesis::Aim;
use crate::options::{Clock, Options, US_PER_MS};
use crate::plan::Plan;
use crate::problem::{Problem, Stop};
use crate::process::{self, Process, Program};
use crate::raft::Invariants;
use crate::raft_rules::RaftRules;
use crate::services::Services;
use crate::state_machines::StateMachines;
use crate::trace::Trace;
use crate::workloads::{self, Workload};
use clients::Clients;
pub(crate) use director::{Director, FaultId, Ticket};
use nodes::Node;

/// The longest wait between two checks for Ctrl-C.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// In real time, the run's clock counts at most this much of one delay of the lab itself. It is below
/// Maelstrom's shortest timeout. A much lower value would stretch every run on a busy machine.
const MAX_COUNTED_LAG: Duration = Duration::from_millis(500);

/// The program and the settings that all runs of one test share.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) program: &'a Program,
    pub(crate) options: &'a Options,
    pub(crate) interrupted: &'a AtomicBool,
}

/// The purpose of a run, which decides its faults, its limit and its trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// Adds aimed faults to the plan, and stops after this many steps.
    Search { max_steps: usize },
    /// Follows the plan, and stops after this many steps.
    Shrink { max_steps: usize },
    /// Follows the plan and keeps its steps. Every start of a node is a new process.
    Record,
}

/// The processes that runs in virtual time hand on, by the cluster's size and by node. Starting one
/// takes longer than a run.
#[derive(Default)]
pub(crate) struct Pool(BTreeMap<usize, Vec<Option<Process>>>);

/// A run that has ended.
pub(crate) struct Finished {
    pub(crate) options: Options,
    /// The plan, with the aimed faults.
    pub(crate) plan: Plan,
    pub(crate) history: Vec<Operation>,
    pub(crate) trace: Trace,
    /// The number of messages between nodes, and between nodes and services.
    pub(crate) messages: u64,
    pub(crate) spread_us: Vec<u64>,
    pub(crate) end_us: u64,
    /// In real time, the longest time by which the lab was late for an event.
    pub(crate) lag_us: u64,
    /// In real time, the longest time for which a node waited for a processor, in total.
    pub(crate) starved_us: u64,
    /// The longest timer that a node set, and the longest time that a majority needed to serve.
    pub(crate) longest_timer_ms: u64,
    pub(crate) longest_wait_ms: u64,
    /// Whether a directed schedule ended before its situation.
    pub(crate) has_missed: bool,
    /// The situations that the workload needs, each with whether this run reached it.
    pub(crate) situations: Vec<(&'static str, bool)>,
    pub(crate) problem: Option<Box<Problem>>,
}

enum Event {
    FaultBegins(usize),
    FaultEnds(usize),
    Deliver(Message),
    /// A timer of a node. The token is outdated if the node has set the timer again.
    Timer {
        node: usize,
        name: String,
        token: u64,
    },
    /// A node in real time must have answered its setup messages by now.
    SetupDeadline {
        node: usize,
        incarnation: u64,
    },
    /// A request of the plan is due.
    Request(usize),
    /// A client stops waiting for the reply to this message.
    Timeout {
        client: usize,
        msg_id: u64,
    },
    /// A client may send its next request or retry.
    Wake(usize),
    /// The final requests begin, as soon as all clients are idle.
    Ending,
}

/// The place of an event in the queue: its time, and its order among the events of that time.
type Slot = (u64, u64);

/// Faults come first among the events of one time, in the plan's order. An aimed fault therefore
/// has the same place when it is replayed as part of the plan.
const FIRST_ORDINARY: u64 = 1 << 32;
/// The requests of a directed schedule follow the faults, for the same reason.
const FIRST_DIRECTED: u64 = 1 << 31;

struct Run<'a> {
    subject: Subject<'a>,
    options: &'a Options,
    purpose: Purpose,
    plan: Plan,
    processes: &'a mut Vec<Option<Process>>,
    nodes: Vec<Node>,
    clients: Clients,
    workload: Box<dyn Workload>,
    services: Services,
    network: network::Network,
    /// The indexes of the faults that are in effect.
    active_faults: Vec<usize>,
    aim: Aim,
    invariants: Invariants,
    raft_rules: RaftRules,
    state_machines: StateMachines,
    longest_timer_ms: u64,
    longest_wait_ms: u64,
    trace: Trace,
    queue: BTreeMap<Slot, Event>,
    scheduled: u64,
    now_us: u64,
    lag_us: u64,
    /// In real time, when the nodes' output was last read.
    last_read: Instant,
    /// The real time that the run's clock has left out. The nodes' own timers ran meanwhile.
    uncounted: Duration,
    /// The time at which all nodes were set up. The plan's times count from here.
    origin_us: Option<u64>,
    /// The number of random generators that each pair of places has got at the current time.
    draws: BTreeMap<(u64, u64), u64>,
}

/// Runs a plan and checks its history.
pub(crate) fn run(
    subject: Subject<'_>,
    mut plan: Plan,
    purpose: Purpose,
    pool: &mut Pool,
) -> Result<Finished, Stop> {
    let options = subject.options;
    let processes = pool.0.entry(options.nodes).or_default();
    processes.resize_with(options.nodes, || None);
    if let Some(schedule) = plan.schedule() {
        plan = Plan::directed(options, schedule, plan.seed);
    }
    let mut run = Run {
        subject,
        options,
        purpose,
        processes,
        nodes: (0..options.nodes).map(|_| Node::default()).collect(),
        clients: Clients::new(options),
        workload: workloads::new(options),
        services: Services::default(),
        network: network::Network::default(),
        active_faults: Vec::new(),
        aim: Aim::new(plan.seed),
        invariants: Invariants::default(),
        raft_rules: RaftRules::default(),
        state_machines: StateMachines::default(),
        longest_timer_ms: 0,
        longest_wait_ms: 0,
        last_read: Instant::now(),
        trace: Trace::new(options.nodes, purpose == Purpose::Record),
        queue: BTreeMap::new(),
        scheduled: FIRST_ORDINARY,
        now_us: 0,
        lag_us: 0,
        uncounted: Duration::ZERO,
        origin_us: None,
        draws: BTreeMap::new(),
        plan,
    };
    let ended = run.run_to_end();
    let has_missed = matches!(ended, Err(Stop::Missed));
    let in_real_time = run.processes.iter().flatten().filter(|_| options.clock == Clock::Real);
    let starved = in_real_time.map(Process::starved).max().unwrap_or_default();

    // A process that broke the protocol may be in the middle of a step.
    let is_broken = matches!(&ended, Err(Stop::Problem(problem)) if problem.verdict == crate::Verdict::BrokenProgram);
    if is_broken || purpose == Purpose::Record {
        run.processes.clear();
    }
    let problem = match ended {
        Ok(()) | Err(Stop::Missed) => {
            run.workload.check(&run.clients.history).err().or(run.clients.stall.take())
        }
        Err(Stop::Problem(problem)) => Some(problem),
        Err(stop) => return Err(stop),
    };
    Ok(Finished {
        spread_us: run.workload.spread_us(&run.clients.history),
        situations: run.workload.situations(&run.clients.history),
        options: options.clone(),
        starved_us: starved.as_micros() as u64,
        longest_timer_ms: run.longest_timer_ms,
        longest_wait_ms: run.longest_wait_ms,
        has_missed,
        plan: run.plan,
        history: run.clients.history,
        trace: run.trace,
        messages: run.network.between_servers,
        end_us: run.now_us,
        lag_us: run.lag_us,
        problem,
    })
}

impl Run<'_> {
    fn run_to_end(&mut self) -> Result<(), Stop> {
        for node in 0..self.options.nodes {
            self.start(node)?;
        }
        if let Some(schedule) = self.plan.schedule() {
            self.direct(schedule)?;
        }
        while !self.clients.is_done() {
            self.next_event()?;
        }
        if self.options.clock == Clock::Real {
            self.processes.iter_mut().flatten().try_for_each(Process::check_running)?;
        }
        Ok(())
    }

    /// Handles the next event, or in real time the output that comes before it.
    fn next_event(&mut self) -> Result<(), Stop> {
        if self.subject.interrupted.load(Ordering::Relaxed) {
            return Err(Stop::Interrupted);
        }
        if let Purpose::Search { max_steps } | Purpose::Shrink { max_steps } = self.purpose
            && self.trace.count > max_steps
        {
            return Err(Stop::StepLimit);
        }
        if self.origin_us.is_none() && self.nodes.iter().all(Node::is_ready) {
            self.begin_plan();
            return Ok(());
        }

        let due_us = self.due_us().expect("a deadline or the ending is always scheduled");
        if self.options.clock == Clock::Virtual {
            self.advance(due_us);
        } else if due_us > self.now_us {
            let ready = self.wait_for_output(due_us)?;
            return self.read_nodes(ready);
        }
        self.queue.pop_first().map_or(Ok(()), |(_, event)| self.handle(event))
    }

    fn due_us(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((time_us, _), _)| *time_us)
    }

    /// In real time, waits for output or for the next event, and advances the clock. Returns the
    /// nodes that have output.
    fn wait_for_output(&mut self, due_us: u64) -> io::Result<Vec<usize>> {
        let interval = Duration::from_micros(due_us - self.now_us).min(MAX_WAIT);
        let timeout = interval.saturating_sub(self.last_read.elapsed());
        let ready = process::wait(self.processes.iter().flatten(), timeout)?;
        let elapsed = std::mem::replace(&mut self.last_read, Instant::now()).elapsed();

        // While the lab is suspended or gets no processor, no message moves. Counting that time
        // would expire timeouts and the recovery time through no fault of the program.
        let counted = elapsed.min(interval + MAX_COUNTED_LAG);
        self.uncounted += elapsed.saturating_sub(counted);
        self.advance(self.now_us + counted.as_micros() as u64);
        if self.origin_us.is_some() {
            self.lag_us = self.lag_us.max(elapsed.saturating_sub(interval).as_micros() as u64);
        }
        Ok(ready)
    }

    fn handle(&mut self, event: Event) -> Result<(), Stop> {
        match event {
            Event::FaultBegins(fault) => self.begin_fault(fault),
            Event::FaultEnds(fault) => self.end_fault(fault)?,
            Event::Deliver(message) => self.deliver(message)?,
            Event::Timer { node, name, token } => self.fire_timer(node, name, token)?,
            Event::SetupDeadline { node, incarnation } => self.check_setup(node, incarnation)?,
            Event::Request(index) => self.request_is_due(index),
            Event::Timeout { client, msg_id } => self.time_out(client, msg_id),
            Event::Wake(client) => self.wake(client),
            Event::Ending => self.begin_ending(),
        }
        Ok(())
    }

    fn begin_plan(&mut self) {
        self.origin_us = Some(self.now_us);
        for fault in 0..self.plan.faults.len() {
            self.schedule_fault(fault);
        }
        for index in 0..self.plan.requests.len() {
            self.schedule_request(index);
        }
        if self.plan.schedule.is_none() {
            self.schedule((self.plan.end_ms + self.recovery_ms()) * US_PER_MS, Event::Ending);
        }
        // Runtimes that start together compete for processors, which is no overload.
        if self.options.clock == Clock::Real {
            self.processes.iter_mut().flatten().for_each(Process::forget_starvation);
        }
    }

    fn schedule_request(&mut self, index: usize) {
        let request = &self.plan.requests[index];
        let time_us = self.time_of(request.at_ms);
        if request.node.is_some() {
            self.queue.insert((time_us, FIRST_DIRECTED + index as u64), Event::Request(index));
        } else {
            self.schedule(time_us - self.now_us, Event::Request(index));
        }
    }

    fn recovery_ms(&self) -> u64 {
        if self.workload.needs_recovery() { self.options.recovery_ms } else { 0 }
    }

    /// Converts a time of the plan to a time of the run.
    fn time_of(&self, plan_ms: u64) -> u64 {
        self.origin_us.unwrap_or_default() + plan_ms * US_PER_MS
    }

    fn schedule(&mut self, after_us: u64, event: Event) {
        self.scheduled += 1;
        self.queue.insert((self.now_us + after_us, self.scheduled), event);
    }

    fn advance(&mut self, time_us: u64) {
        if time_us > self.now_us {
            self.now_us = time_us;
            self.draws.clear();
        }
    }

    /// Returns a random generator for a decision about two places, such as a link's ends.
    ///
    /// The generator depends on the time and the places, and not on earlier decisions. Removing a
    /// request or a fault therefore changes little else in a run, which shrinking relies on.
    fn rng(&mut self, first: u64, second: u64) -> Random {
        let count = self.draws.entry((first, second)).or_default();
        *count += 1;
        let words = [self.now_us, first, second, *count].map(u64::to_le_bytes);
        Random::new(xxh3_64_with_seed(words.as_flattened(), self.plan.seed))
    }
}
