//! The agent, which owns the tasks of one machine and their updates. It may be killed at any time.
//!
//! The driver feeds it [`Input`]s, [takes](Agent::take) records and effects, makes the records
//! durable, and only then performs the effects. This file handles the master; `executors` handles
//! the executors.

mod executors;
mod journal;
mod ports;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{Random, Without};

use crate::{
    AgentId, AgentInfo, Container, ContainerId, ExecutorId, ExecutorKind, FrameworkId, Launch,
    Link, Refusal, Registration, Report, Resources, Rules, Source, State, Status, TaskId, TaskKey,
    Text, ToAgent, ToExecutor, ToMaster,
};
use executors::Run;
pub use executors::{GRACE_MS, SUBSCRIBE_MS};
pub use journal::Record;
use journal::{Change, DurableState, TaskState};
pub(crate) use ports::{AFTER_ANOTHER, START_RESTING};

/// Interval between pings to the master.
pub const PING_MS: u64 = 1_000;
/// Number of unanswered registrations in a row after which an agent takes its session for outdated.
const MAX_UNANSWERED: u64 = 16;
/// Time without a message from the master after which the agent reconnects.
const SILENCE_MS: u64 = 8_000;

/// The cause of a container's end: a Mesos reason code and a readable message.
pub type Cause = (&'static str, Text);

#[derive(Clone, Debug)]
pub enum ExecutorCall {
    /// Makes the link the executor's event stream. Lists its unacknowledged tasks and updates.
    Subscribe(Vec<TaskId>, Vec<(TaskId, Status)>),
    /// A task has changed.
    Update(TaskId, Status),
    /// A message for the executor's scheduler.
    Message(Text),
}

#[derive(Clone, Debug)]
pub enum Input {
    /// There is a new link to a master.
    Connected,
    /// The link to the master broke.
    Disconnected,
    Master(ToAgent),
    /// A request from an executor, which gets an [`Effect::Reply`].
    Executor(Link, (FrameworkId, ExecutorId), ExecutorCall),
    /// The stream of an executor broke.
    Closed(Link),
    /// All processes of a container have exited. Carries the `wait` status, or -1, and the cause if
    /// the driver knows it.
    Exited(ContainerId, i32, Option<Cause>),
    /// A container uses more than it may.
    Exceeded(ContainerId, Cause),
    /// A container is downloading its files. Repeated while it does.
    Fetching(ContainerId),
    /// Sets the reason why the agent accepts no tasks, or clears it with `None`.
    Trouble(Option<Text>),
    /// All executors are to end.
    Stop,
    /// Time has passed. Expected several times per second, or at [`Agent::idle_until_ms`].
    Tick,
}

#[derive(Clone, Debug)]
pub enum Effect {
    /// Send this over the link to the master.
    Master(ToMaster),
    /// Close the link to the master for this reason, and reconnect.
    Disconnect(Text),
    /// Answer an executor.
    Reply(Link, Result<(), Refusal>),
    /// Send this on the stream of an executor.
    Executor(Link, ToExecutor),
    /// Close the stream of an executor.
    Close(Link),
    /// Start this container unless it was ever started, monitor it, and limit it to these
    /// resources.
    Run(Arc<Container>, Resources),
    /// Kill all processes of the container.
    Destroy(ContainerId),
}

/// The agent's state machine, which manages the tasks of one machine.
#[derive(Clone)]
pub struct Agent {
    rules: Without,
    info: Arc<AgentInfo>,
    random: Random,
    now_ms: u64,
    state: DurableState,
    runs: BTreeMap<ContainerId, Run>,
    /// The end of the rest of each freed port, from the first tick of that rest.
    rest_ends_ms: BTreeMap<u32, u64>,
    connections: u64,
    /// Number of registrations since the last message from a master.
    unanswered: u64,
    /// Time of the last message from the master; `None` without a link.
    last_received_ms: Option<u64>,
    ping_ms: u64,
    trouble: Option<Text>,
    /// Whether the master has declared this agent gone. It takes a new id once its containers have
    /// ended.
    is_gone: bool,
    records: Vec<Record>,
    effects: Vec<Effect>,
}

impl Agent {
    /// The agent whose journal holds `records`. `seed` must differ from start to start.
    pub fn new(info: Arc<AgentInfo>, records: Vec<Record>, seed: u64, now_ms: u64) -> Self {
        Self::with_rules(Without::default(), info, records, seed, now_ms)
    }

    /// An agent with rules disabled, for simulations and tests.
    pub fn with_rules(
        rules: Without,
        info: Arc<AgentInfo>,
        records: Vec<Record>,
        seed: u64,
        now_ms: u64,
    ) -> Self {
        let mut agent = Self {
            rules,
            info,
            random: Random::new(seed),
            now_ms,
            state: DurableState::default(),
            runs: BTreeMap::new(),
            rest_ends_ms: BTreeMap::new(),
            connections: 0,
            unanswered: 0,
            last_received_ms: None,
            ping_ms: now_ms,
            trouble: None,
            is_gone: false,
            records: Vec::new(),
            effects: Vec::new(),
        };
        records.into_iter().for_each(|record| agent.state.apply(record.0));
        if agent.state.id.is_none() {
            agent.generate_id();
        }
        agent.record(Change::Started);
        agent.state.containers.clone().into_keys().for_each(|id| agent.run(id));
        agent.drop_refused_tasks();
        agent
    }

    /// Ends the tasks of a launch that was refused just before a crash. The journal may have the
    /// launch without the updates that followed it.
    fn drop_refused_tasks(&mut self) {
        let live = self.state.tasks.values().filter(|entry| entry.is_live());
        let refused = live.filter(|entry| !self.runs.contains_key(&entry.task.container));
        let cause = ("REASON_AGENT_RESTARTED", "its agent restarted before it ran".into());
        for key in refused.map(|entry| entry.task.key.clone()).collect::<Vec<_>>() {
            self.declare(&key, State::Dropped, &cause);
        }
    }

    pub fn id(&self) -> &AgentId {
        self.state.id.as_ref().expect("the agent generates an id when it starts")
    }

    /// The description that the agent registers with.
    pub fn info(&self) -> &AgentInfo {
        &self.info
    }

    /// A live task of a container. The container of an app has only one.
    pub fn task_in(&self, container: ContainerId) -> Option<TaskId> {
        self.state.live_in(container).next().map(|entry| entry.task.key.1.clone())
    }

    /// Whether the agent has no container.
    pub fn is_idle(&self) -> bool {
        self.runs.is_empty()
    }

    /// The time before which a tick does nothing, unless another input comes first. `None` while
    /// the agent has containers, whose deadlines each tick checks.
    pub fn idle_until_ms(&self) -> Option<u64> {
        let silent_ms = self.last_received_ms.map_or(u64::MAX, |at_ms| at_ms + SILENCE_MS);
        self.is_idle().then(|| self.ping_ms.min(silent_ms))
    }

    /// Returns a record that replaces all earlier ones.
    pub fn checkpoint(&self) -> Record {
        let state = Arc::new(self.state.clone());
        Record(match self.state.resting.clone() {
            Some(resting) => Change::RestingCheckpoint(state, resting),
            None => Change::Checkpoint(state),
        })
    }

    /// Takes the records to make durable, and the effects to perform afterwards.
    pub fn take(&mut self) -> (Vec<Record>, Vec<Effect>) {
        (take(&mut self.records), take(&mut self.effects))
    }

    /// Handles one input. `now_ms` is in milliseconds since 1970.
    pub fn step(&mut self, now_ms: u64, input: Input) {
        self.now_ms = now_ms;
        match input {
            Input::Connected if self.is_gone => {
                self.disconnect("the agent must end its tasks before it registers again");
            }
            Input::Connected => self.register(),
            Input::Disconnected => self.last_received_ms = None,
            Input::Master(message) if self.last_received_ms.is_some() => self.receive(message),
            Input::Master(_) => {}
            Input::Executor(link, executor_key, call) => self.call(link, &executor_key, call),
            Input::Closed(link) => self.lose_executor(link),
            Input::Exited(id, status, cause) => self.exited(id, status, cause),
            Input::Exceeded(id, cause) => self.destroy(id, cause),
            Input::Fetching(id) => self.fetching(id),
            Input::Trouble(trouble) if trouble == self.trouble => {}
            Input::Trouble(trouble) => {
                self.trouble = trouble;
                self.ping();
            }
            Input::Stop => {
                self.trouble = Some("the agent stops".into());
                self.ping();
                self.shut_down_all(
                    |_| true,
                    &("REASON_AGENT_DRAINING", "its agent was stopped".into()),
                );
            }
            Input::Tick => self.tick(),
        }
        if self.is_gone && self.is_idle() {
            self.is_gone = false;
            self.generate_id();
        }
    }

    fn tick(&mut self) {
        if self
            .last_received_ms
            .is_some_and(|last_received_ms| self.now_ms >= last_received_ms + SILENCE_MS)
        {
            self.disconnect("the master is silent");
        }
        if self.now_ms >= self.ping_ms {
            self.ping();
        }
        self.watch_rests();
        self.watch_executors();
    }

    fn ping(&mut self) {
        self.ping_ms = self.now_ms + PING_MS;
        self.send_to_master(ToMaster::Ping { trouble: self.trouble.clone() });
    }

    fn generate_id(&mut self) {
        let id = format!("{:012x}", self.random.bits() >> 16);
        self.record(Change::Named(id.into()));
    }

    fn register(&mut self) {
        // The master ignores a session below the highest that it knows. That one may be of a copy
        // that has run meanwhile, or from before this machine was reset to a snapshot.
        if self.unanswered >= MAX_UNANSWERED {
            self.record(Change::Started);
        }
        self.unanswered += 1;

        self.connections += 1;
        self.last_received_ms = Some(self.now_ms);
        let reports: Vec<_> = self.state.tasks.values().map(TaskState::report).collect();
        let containers = self.state.containers.values().map(|(container, _)| container.clone());
        self.send_to_master(ToMaster::Register(Arc::new(Registration {
            id: self.id().clone(),
            cluster: self.state.cluster,
            session: (self.state.starts, self.connections),
            info: self.info.clone(),
            trouble: self.trouble.clone(),
            tasks: reports
                .iter()
                .map(|report| Report { pending: None, ..report.clone() })
                .collect(),
            containers: containers
                .filter(|container| container.executor.kind != ExecutorKind::Command)
                .collect(),
        })));
        self.report_all_rests();
        for report in reports.into_iter().filter(|pending| pending.pending.is_some()) {
            self.send_to_master(ToMaster::Report(report));
        }
    }

    fn receive(&mut self, message: ToAgent) {
        self.last_received_ms = Some(self.now_ms);
        self.unanswered = 0;
        match message {
            ToAgent::Registered { cluster } if self.state.cluster.is_none() => {
                self.record(Change::Admitted(cluster));
            }
            ToAgent::Registered { .. } | ToAgent::Pong => {}
            ToAgent::Refused(why) | ToAgent::Duplicate(why) => {
                self.disconnect(&format!("the master refuses this agent: {why}"));
                self.revoke_permits();
            }
            ToAgent::Gone => {
                self.is_gone = true;
                self.disconnect("the cluster has declared this agent gone; it ends its tasks and registers under a new id");
                self.shut_down_all(
                    |_| true,
                    &("REASON_AGENT_REMOVED", "its agent was declared gone".into()),
                );
            }
            ToAgent::Launch(launch) => self.launch(&launch),
            ToAgent::Kill { task, grace_ms } => self.kill(&task, grace_ms),
            ToAgent::Acknowledge { task, uuid } => self.acknowledge(task, uuid),
            ToAgent::Shutdown(id) => {
                let cause = ("REASON_EXECUTOR_TERMINATED", "its executor was shut down".into());
                self.shut_down_all(|container| container.id == id, &cause);
            }
            ToAgent::Teardown(framework) => {
                let cause = ("REASON_FRAMEWORK_REMOVED", "its framework was removed".into());
                self.shut_down_all(|container| container.framework == framework, &cause);
            }
            ToAgent::Message { container: START_RESTING, data } => self.start_resting(&data),
            // The scheduler of an app is the master, whose messages are for the agent itself.
            ToAgent::Message { container, data } if self.runs_app(container) => {
                self.receive_permit(container, data);
            }
            ToAgent::Message { container, data } => {
                self.send_to_executor(container, ToExecutor::Message(data));
            }
        }
    }

    fn launch(&mut self, launch: &Arc<Launch>) {
        let id = launch.container.id;
        let is_open = launch.is_new || self.runs.get(&id).is_some_and(Run::takes_tasks);
        let obstacle = match &self.trouble {
            Some(trouble) => Some(("REASON_CONTAINER_LAUNCH_FAILED", trouble.clone())),
            None => (!is_open).then(|| ("REASON_EXECUTOR_TERMINATED", "its executor ends".into())),
        };
        let obstacle = obstacle.or_else(|| {
            // The master must learn of the rest before it tries again.
            self.resting_obstacle(launch).inspect(|_| self.report_all_rests())
        });
        let is_started = launch.is_new && obstacle.is_none();
        self.record(Change::Launched { launch: launch.clone(), at_ms: self.now_ms, is_started });
        let Some(cause) = obstacle else {
            self.run(id);
            let (tasks, is_group) = (launch.tasks.clone(), launch.is_group);
            return self.send_to_executor(id, ToExecutor::Launch { tasks, is_group });
        };
        launch.tasks.iter().for_each(|(task, _)| self.declare(&task.key, State::Dropped, &cause));
        if launch.is_new {
            self.send_to_master(ToMaster::Exited { container: id, status: -1 });
        }
    }

    fn acknowledge(&mut self, key: TaskKey, uuid: u128) {
        let oldest = self.state.tasks.get(&key).and_then(|entry| entry.pending.front());
        if oldest.is_none_or(|status| status.uuid != Some(uuid)) {
            return;
        }
        self.record(Change::Acknowledged(key.clone()));
        match self.state.tasks.get(&key) {
            Some(entry) if entry.pending.is_empty() => {}
            Some(entry) => self.send_to_master(ToMaster::Report(entry.report())),
            None => self.send_to_master(ToMaster::Forgotten(key)),
        }
    }

    /// Creates a status update with the agent as its source.
    fn declare(&mut self, key: &TaskKey, state: State, cause: &Cause) {
        let (reason, message) = cause;
        let uuid = Some(u128::from(self.random.bits()) << 64 | u128::from(self.random.bits()));
        let status = Status::new(state, Source::Agent, self.now_ms).because(reason, message);
        self.update(key, Status { uuid, ..status });
    }

    fn update(&mut self, key: &TaskKey, status: Status) {
        let uuid = status.uuid.expect("every update has a uuid");
        self.record(Change::Updated(key.clone(), Arc::new(status)));
        // Before the report, upon which the master would hand the ports out.
        self.rest_ports_of(key);
        self.send_to_master(ToMaster::Report(self.state.tasks[key].report()));
        if !self.rules.updates_are_kept() {
            self.acknowledge(key.clone(), uuid);
        }
    }

    fn record(&mut self, change: Change) {
        self.state.apply(change.clone());
        self.records.push(Record(change));
    }

    /// Sends to the master if connected. Otherwise the next registration carries the state.
    fn send_to_master(&mut self, message: ToMaster) {
        if self.last_received_ms.is_some() {
            self.effects.push(Effect::Master(message));
        }
    }

    fn disconnect(&mut self, why: &str) {
        self.last_received_ms = None;
        self.effects.push(Effect::Disconnect(why.into()));
    }
}
