//! Orders of operators and calls of schedulers with extreme arguments, on a master with two agents.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_extremes::{Extremes, Leader, Unconfirmed};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{
    AgentId, AgentInfo, AppOptions, AppSpec, Call, Duty, DutyInput, Event, ExecutorSpec,
    FileCommand, FrameworkId, FrameworkInfo, Link, MaintenanceOrder, Offer, Operation, Order,
    Registration, Replicated, Report, Resource, Resources, State, Status, Subscription, TaskSpec,
    ToAgent, ToMaster, VOLUMES_ATTRIBUTE,
};

const AGENTS: [&str; 2] = ["a", "b"];
const SCHEDULER: Link = Link(10);
const REPLY: Link = Link(11);

struct Run<'a> {
    master: Leader<Replicated, Unconfirmed<Duty>>,
    extremes: &'a mut Extremes,
    framework: FrameworkId,
    offers: Vec<Arc<Offer>>,
    /// The launched tasks, each with the link of its agent.
    tasks: VecDeque<(Link, Arc<synod_tasks_core::Task>)>,
}

/// Front ends normalize resources in this way.
fn resources(extremes: &mut Extremes) -> Resources {
    let scalars = ["cpus", "mem"].map(|name| Resource::scalar(name, extremes.value()));
    let others = if extremes.is_extreme() { extremes.value() } else { Vec::new() };
    scalars.into_iter().chain(others).collect()
}

fn spec(extremes: &mut Extremes) -> Arc<AppSpec> {
    let json = ["{}", r#"{"health_check":{}}"#, r#"{"synod":{"volume":"v"}}"#];
    Arc::new(AppSpec {
        resources: resources(extremes),
        // Thousands of instances would only slow the test down.
        instances: extremes.pick(&[0, 1, 2, 3, u32::MAX]),
        attributes: if extremes.is_extreme() { extremes.value() } else { Vec::new() },
        json: extremes.pick(&json).into(),
        ..extremes.value()
    })
}

fn order(extremes: &mut Extremes) -> Order {
    let name = extremes.value();
    let agent: AgentId = extremes.value();
    let options = if extremes.one_in(2) { extremes.value() } else { AppOptions::default() };
    match extremes.below(20) {
        0 => Order::Weights(extremes.value()),
        1 => Order::Quotas(extremes.value()),
        2 => Order::Reserve(agent, resources(extremes).reserved_for(Some(&extremes.value()))),
        3 => Order::Unreserve(agent, resources(extremes).reserved_for(Some(&extremes.value()))),
        4 if extremes.one_in(10) => Order::MarkGone(agent),
        4..6 => Order::run(spec(extremes)),
        6..8 => Order::Scale(name, extremes.pick(&[0, 1, 4, u32::MAX])),
        8..11 => Order::apply(spec(extremes), extremes.value()),
        11 => Order::Rollback(name, extremes.pick(&[None, Some(1), Some(2), Some(u32::MAX)])),
        12 => Order::Forget(name),
        13 => Order::Run { spec: spec(extremes), options },
        14 => Order::Apply { spec: spec(extremes), settings: extremes.value(), options },
        15 => Order::Trigger(name, extremes.value()),
        16 => Order::Restart {
            name,
            generation: extremes.value(),
            abandons_volumes: extremes.value(),
        },
        _ => Order::Maintenance(match extremes.below(8) {
            0 => MaintenanceOrder::Deactivate(agent),
            1 => MaintenanceOrder::Drain(agent, extremes.value()),
            2 | 3 => MaintenanceOrder::Schedule(extremes.value()),
            4 => MaintenanceOrder::Start(extremes.value()),
            5 => MaintenanceOrder::Stop(extremes.value()),
            _ => MaintenanceOrder::Reactivate(agent),
        }),
    }
}

fn operation(extremes: &mut Extremes, agent: &AgentId) -> Operation {
    let executor = ExecutorSpec { resources: resources(extremes), ..extremes.value() };
    let task = |extremes: &mut Extremes| TaskSpec {
        id: extremes.value(),
        name: extremes.value(),
        agent: agent.clone(),
        resources: resources(extremes),
        executor: extremes.one_in(3).then(|| executor.clone()),
        flaw: None,
        json: "{}".into(),
    };
    match extremes.below(6) {
        0 => Operation::Reserve(resources(extremes).reserved_for(Some(&extremes.value()))),
        1 => Operation::Unreserve(resources(extremes).reserved_for(Some(&extremes.value()))),
        2 => Operation::LaunchGroup(executor.clone(), extremes.some(task)),
        _ => Operation::Launch(task(extremes)),
    }
}

fn framework(extremes: &mut Extremes) -> Arc<FrameworkInfo> {
    Arc::new(FrameworkInfo { json: "{}".into(), ..extremes.value() })
}

impl Run<'_> {
    fn send(&mut self, input: Input) {
        self.extremes.sending(&input);
        let run = self.master.replica.run();
        for (link, output) in self.master.exchange(DutyInput::Master(input)) {
            match output {
                Output::Event(Event::Subscribed(id)) => self.framework = id,
                Output::Event(Event::Offers(offers)) => self.offers = offers,
                Output::Agent(ToAgent::Launch(launch)) => {
                    self.tasks.extend(launch.tasks.iter().map(|(task, _)| (link, task.clone())));
                }
                Output::View(cluster) => {
                    let explained = cluster.explain(&self.extremes.text());
                    self.extremes.received(&(cluster.health(), explained));
                }
                Output::Reply(reply) => self.extremes.received(&reply),
                _ => {}
            }
        }
        // After a long pause, the master restarts itself.
        if self.master.replica.run() != run {
            self.master.wait(std::time::Duration::ZERO);
            self.start();
        }
    }

    fn start(&mut self) {
        let now_ms = 1_700_000_000_000 + self.master.now.as_nanos() / 1_000_000;
        self.master
            .exchange(DutyInput::Start { incarnation: self.extremes.below(u64::MAX), now_ms });
        self.connect();
    }

    fn connect(&mut self) {
        for (link, name) in (1..).zip(AGENTS) {
            let amount = self.extremes.pick(&[100_000, 100_000, u64::MAX]);
            let scalars = ["cpus", "mem"].map(|name| Resource::scalar(name, amount));
            let resources = scalars.into_iter().chain([Resource::ports(5_000, 5_020)]).collect();
            // Only one agent can have volumes, so that both kinds are tried.
            let volumes = (link == 1).then(|| (VOLUMES_ATTRIBUTE.into(), "v".into()));
            let (attributes, isolation) = (volumes.into_iter().collect(), Default::default());
            let info =
                Arc::new(AgentInfo { hostname: name.into(), resources, attributes, isolation });
            let session = (1, self.master.now.as_nanos());
            let (cluster, trouble, tasks, containers) = Default::default();
            let registration = Registration {
                id: name.into(),
                cluster,
                session,
                info,
                trouble,
                tasks,
                containers,
            };
            self.send(Input::Agent(Link(link), ToMaster::Register(registration.into())));
        }
        let id = self.extremes.one_in(2).then(|| self.framework.clone());
        let info = framework(self.extremes);
        let is_standby = self.extremes.one_in(8);
        self.send(Input::Subscribe(
            SCHEDULER,
            Subscription { id, info, is_standby, suppressed: Vec::new() },
        ));
    }

    fn call(&mut self) -> Call {
        let extremes = &mut *self.extremes;
        let offer = self.offers.pop();
        let offers = Vec::from_iter(offer.iter().map(|offer| offer.id.clone()));
        let agent = offer.map_or_else(|| extremes.value(), |offer| offer.agent.clone());
        let refuse_ms = extremes.value();
        match extremes.below(16) {
            0 => Call::AnswerInverseOffers { offers, is_accepted: extremes.value(), refuse_ms },
            1 | 2 => Call::Revive(extremes.value()),
            3 => Call::Suppress(extremes.value()),
            4 => Call::Kill {
                task: extremes.value(),
                agent: Some(agent),
                grace_ms: extremes.value(),
            },
            5 => Call::Shutdown { agent, executor: extremes.value() },
            6 => Call::Acknowledge { agent, task: extremes.value(), uuid: extremes.value() },
            7 => Call::Reconcile(extremes.value()),
            8 => Call::Update { info: framework(extremes), suppressed: extremes.value() },
            9 if extremes.one_in(5) => Call::Teardown,
            9 => Call::Message { agent, executor: extremes.value(), data: extremes.value() },
            _ => {
                let operations = extremes.some(|extremes| operation(extremes, &agent));
                Call::Accept { offers, operations, refuse_ms }
            }
        }
    }

    /// An executor chooses the status of its task.
    fn report(&mut self) -> Option<Input> {
        let (link, task) = self.tasks.pop_front()?;
        let mut status: Status = self.extremes.value();
        status.state = self.extremes.pick(&[status.state, State::Running]);
        if !status.state.is_terminal() {
            self.tasks.push_back((link, task.clone()));
        }
        let status = Arc::new(status);
        let report = Report { task, pending: Some(status.clone()), status };
        Some(Input::Agent(link, ToMaster::Report(report)))
    }
}

#[test]
fn no_order_call_or_status_panics() {
    synod_extremes::run(200, &AGENTS, |extremes| {
        let master = Leader::new(Replicated::default());
        let (offers, tasks) = Default::default();
        let mut run = Run { master, extremes, framework: "none".into(), offers, tasks };
        run.start();
        for _ in 0..300 {
            let input = match run.extremes.below(10) {
                0..3 => Input::Order(REPLY, order(run.extremes)),
                3..5 => {
                    let (framework, call) = (run.framework.clone(), run.call().into());
                    Input::Call { reply: REPLY, stream: SCHEDULER, framework, call }
                }
                5..9 => {
                    run.report().unwrap_or(Input::Agent(Link(1), ToMaster::Ping { trouble: None }))
                }
                _ => Input::Look(REPLY),
            };
            run.send(input);

            if run.extremes.one_in(20) {
                let command: FileCommand = run.extremes.value();
                run.master.apply(command.encoded(&run.extremes.bytes()));
            }
            if run.extremes.one_in(30) {
                run.connect();
            }
            if run.extremes.one_in(2) && run.master.disturb(run.extremes) {
                run.start();
            }
        }
    });
}
