//! Measures the master alone: `placement [INSTANCES…]`, by default 1,000 and 10,000.
//!
//! One app is placed on simulated agents, ten instances each in racks of twenty. The time runs from
//! the request until the master has every task as running, with one batch for each report. The log
//! commits at once, and the agents answer at once.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant as Clock;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Event, Index, Payload};
use synod_engine::Instant;
use synod_lifecycle::FeatureLevel;
use synod_replica::{Callers, Duties, Effect, Outbox, Replica};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{
    AgentInfo, Duty, DutyInput, Link, Nodes, Order, Registration, Replicated, Report, Resource,
    Source, State, Status, ToAgent, ToMaster,
};
use synod_tasks_sim::{app, resources};

const INSTANCES_PER_AGENT: u32 = 10;
const AGENTS_PER_RACK: u32 = 20;

struct Leader {
    replica: Replica<Replicated, Duty>,
    outbox: Outbox<(Link, Output)>,
    callers: Callers<Replicated, ()>,
}

impl Leader {
    fn new() -> Self {
        let replica = Replica::new(Replicated::default(), Index::ZERO);
        let mut leader = Self { replica, outbox: Outbox::default(), callers: Callers::default() };
        leader.replica.lead(Some(Epoch(1)));
        leader.commit(<Duty as Duties<Replicated>>::begin(Epoch(1)).expect("masters have one"));
        leader.step(DutyInput::Start { incarnation: 1, now_ms: 0 });
        let nodes = Nodes { level: FeatureLevel::SUPPORTED, ..Nodes::default() };
        leader.step(DutyInput::Master(Input::Nodes(nodes.into())));
        leader
    }

    fn commit(&mut self, command: Bytes) {
        let batch =
            Batch::new(self.replica.applied().next(), Epoch(1), [Payload::Command(command)]);
        let result = self.replica.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ());
        result.expect("the batch follows the last one");
    }

    /// Processes one input as a batch, and returns the master's outputs.
    fn step(&mut self, input: DutyInput) -> Vec<(Link, Output)> {
        let run = self.replica.run().expect("the duties run");
        self.replica.receive(run, input).expect("the duties run");
        let mut outputs = Vec::new();
        loop {
            let mut effects = Vec::new();
            self.outbox.attend(&mut self.replica, Instant::START, |effect| effects.push(effect));
            if effects.is_empty() {
                return outputs;
            }
            for effect in effects {
                match effect {
                    Effect::Propose(command) => self.commit(command),
                    Effect::Confirm(round) => {
                        let tokens = vec![self.callers.confirm(round).0];
                        let read = Event::ReadReady { index: self.replica.applied(), tokens };
                        assert!(self.callers.handle_event(read).is_ok(), "the token is a read's");
                        for confirmation in self.callers.confirmations() {
                            self.outbox.confirmed(Instant::START, confirmation);
                        }
                    }
                    Effect::Output(output) => outputs.push(output),
                    Effect::Started(_) | Effect::Ended => {}
                }
            }
        }
    }
}

fn registration(number: u32) -> ToMaster {
    let size = resources(2 * u64::from(INSTANCES_PER_AGENT), 64_000);
    let info = AgentInfo {
        hostname: format!("host{number}").into(),
        resources: size.iter().cloned().chain([Resource::ports(31_000, 32_000)]).collect(),
        attributes: [("rack".into(), (number / AGENTS_PER_RACK).to_string().into())].into(),
        isolation: "".into(),
    };
    ToMaster::Register(Arc::new(Registration {
        id: format!("agent{number}").into(),
        cluster: None,
        session: (1, 1),
        info: info.into(),
        trouble: None,
        tasks: Vec::new(),
        containers: Vec::new(),
    }))
}

fn measure(instances: u32) {
    let (mut leader, agents) = (Leader::new(), instances.div_ceil(INSTANCES_PER_AGENT));
    for number in 0..agents {
        leader.step(DutyInput::Master(Input::Agent(Link(number.into()), registration(number))));
    }
    let begin = Clock::now();
    let order = Input::Order(Link(u64::MAX), Order::Run(app("web", instances).into()));
    let mut outputs = VecDeque::from(leader.step(DutyInput::Master(order)));
    let placed = begin.elapsed();
    let status = Arc::new(Status::new(State::Running, Source::Executor, 0));
    while let Some((link, output)) = outputs.pop_front() {
        if let Output::Agent(ToAgent::Launch(launch)) = output {
            let report =
                Report { task: launch.tasks[0].0.clone(), status: status.clone(), pending: None };
            let input = Input::Agent(link, ToMaster::Report(report));
            outputs.extend(leader.step(DutyInput::Master(input)));
        }
    }
    let running = begin.elapsed();
    let cluster = leader.replica.duties().and_then(Duty::cluster).expect("the master runs");
    let listed = cluster.tasks().filter(|(agent, report)| cluster.is_listed(agent, report));
    assert_eq!(listed.count(), instances as usize, "every instance runs");
    println!(
        "{instances} instances, {agents} agents: placed in {placed:.1?}, running in {running:.1?}"
    );
}

fn main() -> Result<(), std::num::ParseIntError> {
    let counts = std::env::args().skip(1).map(|word| word.parse());
    let counts: Vec<u32> = counts.collect::<Result<_, _>>()?;
    if counts.is_empty() { vec![1_000, 10_000] } else { counts }.into_iter().for_each(measure);
    Ok(())
}
