//! A simulated relay with its replicas.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Engine, NodeId};
use synod_sim::{Plan, Sim};
use synod_vm_core::{Checks, Config, Standing, Vm};

use crate::machine::{Environment, Machine};
use crate::trial::FaultScript;

/// Number of nodes besides the first relay. A node that has crashed or halted never returns, so most
/// are spares for later backups and relays.
pub(crate) const REPLICAS: u64 = 6;

/// Replication settings with short timeouts, which keep runs short.
pub const CONFIG: Config = Config {
    replicated: true,
    timeout_ms: 100,
    max_lag_ms: 50,
    buffer_bytes: 8 << 20,
    has_own_address: false,
};

type Nodes = Sim<Vm, Machine, Checks, FaultScript>;

/// A replica of a pair. As an index, it selects from `[primary, backup]`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The live replica.
    Primary,
    /// The replica that replays the log.
    Backup,
}

/// A relay and six replicas in the simulator.
pub struct Cluster {
    pub sim: Nodes,
    /// The guests, the arbiter and the clients' observations.
    pub environment: Rc<RefCell<Environment>>,
    max_events: u64,
}

impl Cluster {
    /// Creates a cluster in which nothing has started.
    pub fn new(plan: Plan, config: Config, environment: Environment) -> Self {
        let rules = environment.rules;
        let nodes = (0..=REPLICAS).map(NodeId).map(|id| (id, (id, config, rules)));
        let (environment, max_events) = (Rc::new(RefCell::new(environment)), plan.max_events);
        let script = FaultScript::default();
        let sim = Sim::new(plan, nodes, environment.clone(), Checks::default(), script);
        Self { sim, environment, max_events }
    }

    /// The primary and the backup, if either would survive a crash of the other.
    pub fn pair(sim: &Nodes) -> Option<[NodeId; 2]> {
        sim.engines().find_map(|(primary, engine)| {
            let own = engine.view();
            let Standing::Primary { follower: Some(backup), .. } = own.standing else {
                return None;
            };
            let other = sim.engine(backup)?.view();
            (other.standing == Standing::Backup && !own.is_claiming && !other.is_claiming)
                .then_some([primary, backup])
        })
    }

    /// The newest relay.
    pub fn relay(&self) -> NodeId {
        self.environment.borrow().relay()
    }

    /// Starts a new relay with two new clients. Returns `None` if no spare is left for it.
    pub fn start_relay(&mut self) -> Option<NodeId> {
        let is_spare = |id: &NodeId| {
            self.sim.engine(*id).is_some_and(|engine| engine.view().standing == Standing::Spare)
        };
        let relay = (self.relay().0 + 1..=REPLICAS).map(NodeId).rfind(is_spare)?;
        self.sim.with_app(relay, Machine::become_relay);
        Some(relay)
    }

    /// Number of log entries that the guest of a replica has consumed.
    pub fn entries(&self, replica: NodeId) -> u64 {
        self.environment.borrow().entries(replica)
    }

    /// Runs for at most `time`, until one side of a pair has consumed `entries` entries. Returns
    /// the pair, or `None` if there is none or the run takes no more faults.
    pub fn run_to(&mut self, side: Side, entries: u64, time: Duration) -> Option<[NodeId; 2]> {
        let environment = self.environment.clone();
        let takes_faults = self.run_until(time, &|sim| {
            let entries_of = |pair: [NodeId; 2]| environment.borrow().entries(pair[side as usize]);
            Self::pair(sim).is_some_and(|pair| entries_of(pair) >= entries)
        });
        Self::pair(&self.sim).filter(|_| takes_faults)
    }

    /// Runs for at most `time`, until `is_done`. Returns false if the run takes no more faults: it
    /// has failed, the guest has ended, or the plan's events are used up.
    pub(crate) fn run_until(&mut self, time: Duration, is_done: &dyn Fn(&Nodes) -> bool) -> bool {
        let is_over = |sim: &Nodes| {
            self.environment.borrow().is_over() || sim.report().events >= self.max_events
        };
        self.sim.run_until(time, |sim| is_over(sim) || is_done(sim));
        self.sim.verdict().is_sound() && !is_over(&self.sim)
    }

    /// Stops all faults, and requires the guest to finish within `time`. Then checks all invariants.
    pub fn finish(&mut self, time: Duration) {
        self.environment.borrow_mut().is_arbiter_down = false;
        self.sim.calm();
        self.sim.run_for(Duration::from_millis(1));
        let relay = self.sim.engine(self.relay()).map(|engine| engine.view().standing);
        let has_relay = relay == Some(Standing::Relay) || self.start_relay().is_some();
        self.sim.run_until(time, |_| !has_relay || self.environment.borrow().is_over());
        let environment = self.environment.borrow();
        if (1..=REPLICAS).all(|id| environment.entries(NodeId(id)) == 0) {
            // A guest waits for its first backup, and faults can use up all spares before that.
            self.sim.reached("guest never started");
        } else if !has_relay {
            self.sim.reached("no spare left for a relay");
        } else if !environment.has_ended && self.sim.verdict().is_sound() {
            self.sim.stuck(format!("the guest stalled after {} answers", environment.answers));
        }
        self.sim.finish();
    }
}
