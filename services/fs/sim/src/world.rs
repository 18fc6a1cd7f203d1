//! The state that the tasks outside the masters share, and their connection to the simulator.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap, SmallSet, Without};
use synod_fs_namespace::Roster;
use synod_fs_namespace::chunks::Handle;
use synod_raft::Raft;
use synod_sim::{ClientId, Mix, Outside, Plan, Rng, Workload};

use crate::checker::Checker;
use crate::disk::Disk;
use crate::lab::Stage;
use crate::master::MasterNode;
use crate::network::{MasterReply, Network};
use crate::scheduler::Scheduler;
use crate::server::ChunkServer;

/// Length of the time with which each line of the simulator's trace begins.
const TIME_COLUMNS: usize = 14;

pub(crate) struct World {
    pub(crate) rules: Without,
    pub(crate) mix: Mix,
    /// Whether the run goes on to feature level 5, with objects and packs.
    pub(crate) wants_objects: bool,
    /// Whether such a run goes on to feature level 6.
    pub(crate) wants_level_6: bool,
    /// Whether such a run has the staging and the journals of feature level 7.
    pub(crate) wants_level_7: bool,
    /// Whether such a run has the delegations of feature level 8.
    pub(crate) wants_level_8: bool,
    /// Whether such a run has the fenced sessions of feature level 9.
    pub(crate) wants_level_9: bool,
    /// Whether faults and new work have stopped.
    pub(crate) is_calm: Cell<bool>,
    pub(crate) tasks: Scheduler,
    pub(crate) network: RefCell<Network>,
    pub(crate) disks: RefCell<SmallMap<NodeId, Disk>>,
    pub(crate) running: RefCell<SmallMap<NodeId, Rc<ChunkServer>>>,
    pub(crate) roster: RefCell<Roster>,
    pub(crate) checker: RefCell<Checker>,
    /// The simulator's random stream for clients, which is moved here while tasks run.
    pub(crate) rng: RefCell<Rng>,
    /// The master, the client and the network, if the world is in the lab.
    pub(crate) stage: Option<Stage>,
    pub(crate) is_narrated: Cell<bool>,
    /// The narration that the simulator or the lab has not taken yet.
    pub(crate) sentences: RefCell<Vec<String>>,
    last_number: Cell<u32>,
    points: RefCell<Vec<&'static str>>,
    trace: Option<RefCell<Vec<String>>>,
    /// The times at which the simulator will call [`Workload::woken`].
    wakeups: RefCell<BTreeSet<Duration>>,
}

/// Names chunk servers for a sentence: "servers 1, 2 and 4".
pub(crate) fn servers(ids: &[NodeId]) -> String {
    let ids: SmallSet<NodeId> = ids.iter().copied().collect();
    let mut numbers: Vec<String> = ids.iter().map(|id| id.0.to_string()).collect();
    match numbers.pop() {
        Some(last) if !numbers.is_empty() => format!("servers {} and {last}", numbers.join(", ")),
        last => format!("server {}", last.unwrap_or_default()),
    }
}

impl World {
    pub(crate) fn new(plan: &Plan, rules: Without, stage: Option<Stage>) -> Rc<Self> {
        Rc::new(Self {
            rules,
            mix: plan.mix.clone(),
            wants_objects: !plan.seed.is_multiple_of(3),
            wants_level_6: plan.seed.is_multiple_of(2),
            wants_level_7: plan.seed % 3 == 1 && stage.is_none(),
            // Like all locks of a mount, delegations need clocks that run at similar rates.
            wants_level_8: plan.seed % 6 == 2 && plan.mix.name != Mix::BAD_CLOCKS.name,
            wants_level_9: plan.seed % 6 == 4,
            is_calm: Cell::new(false),
            tasks: Scheduler::default(),
            network: RefCell::default(),
            disks: RefCell::default(),
            running: RefCell::default(),
            roster: RefCell::default(),
            checker: RefCell::default(),
            rng: RefCell::new(Rng::new(0)),
            stage,
            is_narrated: Cell::new(false),
            sentences: RefCell::default(),
            last_number: Cell::new(0),
            points: RefCell::default(),
            trace: plan.trace.then(RefCell::default),
            wakeups: RefCell::default(),
        })
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::START + self.tasks.now()
    }

    /// A number higher than all earlier ones.
    pub(crate) fn next_number(&self) -> u32 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    /// Draws whether a fault with this probability occurs now.
    pub(crate) fn injects(&self, per_million: u32) -> bool {
        !self.is_calm.get() && self.rng.borrow_mut().chance(per_million)
    }

    pub(crate) fn servers(&self) -> Vec<NodeId> {
        self.disks.borrow().keys().copied().collect()
    }

    pub(crate) fn any_server(&self) -> NodeId {
        let servers = self.servers();
        servers[self.below(servers.len() as u64) as usize]
    }

    pub(crate) async fn sleep_ms(&self, time_ms: u64) {
        self.tasks.sleep(Duration::from_millis(time_ms)).await;
    }

    pub(crate) fn cover(&self, is_reached: bool, point: &'static str) {
        self.points.borrow_mut().extend((is_reached && self.stage.is_none()).then_some(point));
    }

    /// Adds a sentence without its full stop to the narration, if the run is narrated.
    pub(crate) fn narrate(&self, sentence: fmt::Arguments<'_>) {
        self.sentences.borrow_mut().extend(self.is_narrated.get().then(|| sentence.to_string()));
    }

    /// Names a chunk for a sentence: by its letter in the lab, and otherwise by its handle.
    pub(crate) fn chunk_name(&self, handle: Handle) -> String {
        match self.stage.as_ref().and_then(|stage| stage.chunk_letter(handle)) {
            Some(letter) => format!("chunk {letter}"),
            None => format!("chunk {}", handle.0),
        }
    }

    /// Adds a line to the trace, if the plan asks for one.
    pub(crate) fn log(&self, line: fmt::Arguments<'_>) {
        if let Some(trace) = &self.trace {
            let now = self.tasks.now();
            trace.borrow_mut().push(format!(
                "{:>4}.{:09} {line}",
                now.as_secs(),
                now.subsec_nanos()
            ));
        }
    }

    /// Merges the logged lines into the simulator's trace, by time.
    pub(crate) fn merge_trace(&self, simulator: &str) -> String {
        let own = self.trace.as_ref().map(RefCell::take).unwrap_or_default();
        let mut lines: Vec<&str> =
            simulator.lines().chain(own.iter().map(String::as_str)).collect();
        lines.sort_by_key(|line| line.get(..TIME_COLUMNS));
        lines.into_iter().flat_map(|line| [line, "\n"]).collect()
    }

    async fn start(self: Rc<Self>) {
        let servers = (1..=3 + self.below(3)).map(NodeId);
        self.disks.replace(servers.map(|id| (id, Disk::default())).collect());
        self.start_network();
        self.servers().into_iter().for_each(|id| ChunkServer::start(&self, id));
        self.start_operator();
        self.start_faults();
        self.start_workload().await;
    }
}

/// The simulator's workload: chunk servers, clients and the operator.
pub(crate) struct Environment(pub(crate) Rc<World>);

impl Environment {
    pub(crate) fn new(plan: &Plan, rules: Without) -> Self {
        Self(World::new(plan, rules, None))
    }

    /// Runs the tasks that are ready, and passes their effects to the simulator.
    fn run_tasks(&self, outside: &mut Outside<'_, Raft, MasterNode>) {
        let (world, now) = (&self.0, outside.now());
        world.is_narrated.set(outside.is_narrated());
        let next_timer = {
            let _loan = RngLoan::new(outside.rng(), &world.rng);
            world.tasks.run(now, None)
        };
        let mut wakeups = world.wakeups.borrow_mut();
        wakeups.retain(|at| *at > now);
        if let Some(at) = next_timer.filter(|at| wakeups.first().is_none_or(|first| at < first)) {
            wakeups.insert(at);
            outside.wake(ClientId(0), at - now);
        }
        for (request, node, call) in world.network.borrow_mut().unsent.drain(..) {
            outside.call(request, node, call);
        }
        for sentence in world.sentences.take() {
            outside.narrate(format_args!("{sentence}"));
        }
        world.points.take().into_iter().for_each(|point| outside.reached(point));
        if let Some(violation) = world.checker.borrow_mut().violation.take() {
            outside.violated(violation);
        }
    }
}

impl Workload<Raft, MasterNode> for Environment {
    fn begin(&mut self, outside: &mut Outside<'_, Raft, MasterNode>) {
        self.0.tasks.spawn(None, self.0.clone().start());
        self.run_tasks(outside);
    }

    fn woken(&mut self, outside: &mut Outside<'_, Raft, MasterNode>, _: ClientId) {
        self.run_tasks(outside);
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_, Raft, MasterNode>,
        request: ClientId,
        _: u64,
        reply: MasterReply,
    ) {
        self.0.network.borrow_mut().deliver(request, reply);
        self.run_tasks(outside);
    }
}

/// Tasks and servers refer to the world, which would keep it alive.
impl Drop for Environment {
    fn drop(&mut self) {
        self.0.tasks.kill_all();
        self.0.running.take();
    }
}

/// Lends the simulator's random stream to the world. Returns it even after a panic, so that the
/// run can be replayed.
struct RngLoan<'a> {
    lender: &'a mut Rng,
    borrower: &'a RefCell<Rng>,
}

impl<'a> RngLoan<'a> {
    fn new(lender: &'a mut Rng, borrower: &'a RefCell<Rng>) -> Self {
        std::mem::swap(lender, &mut borrower.borrow_mut());
        Self { lender, borrower }
    }
}

impl Drop for RngLoan<'_> {
    fn drop(&mut self) {
        std::mem::swap(self.lender, &mut self.borrower.borrow_mut());
    }
}
