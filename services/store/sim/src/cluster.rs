//! A simulated cluster, its clients, and what an operator does to it.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_check::regular::{Act, Recorded, check};
use synod_check::{Operation, Return};
use synod_engine::{Engine, NodeId, Unchecked, Violation};
use synod_sim::{ClientId, Outside, Plan, Sim, Verdict, Workload, encoded_bytes};
use synod_store_core::{
    Answer, Call, Config, Error, Expiry, Guarantee, Members, TimedAnswer, TimedCall,
};

use crate::expiry::{self, Expiries};
use crate::machine::{Machine, Node, Shared, World};
use crate::{Client, deletions, shown};

/// Time allowed for the cluster to settle after faults stop.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The client id of scripted calls.
const NARRATOR: ClientId = ClientId(u32::MAX);

pub(crate) type Nodes = Sim<Node, Machine, Unchecked, Clients>;

pub(crate) struct Cluster {
    pub(crate) sim: Nodes,
    pub(crate) world: Shared,
}

/// Clients that call any node at any time, without waiting for answers.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) all: Vec<Client>,
    /// One more than the highest key that was used.
    pub(crate) keys: u64,
    pub(crate) have_stopped: bool,
    pub(crate) history: BTreeMap<u64, Recorded>,
    /// The guarantee of each call in `history` that was acknowledged.
    guarantees: BTreeMap<u64, Guarantee>,
    /// Whether some writes get an expiry.
    pub(crate) use_expiry: bool,
    expiries: Expiries,
    narrated: Option<Result<TimedAnswer, Error>>,
}

impl Cluster {
    /// Creates a cluster of `nodes` nodes. The first `holders` are the store's founding members.
    pub(crate) fn new(
        plan: Plan,
        config: Config,
        nodes: u64,
        holders: u64,
        clients: Vec<Client>,
    ) -> Self {
        let world = World::shared(config, nodes, holders);
        let engines = (1..=nodes).map(NodeId).map(|node| (node, Config { node, ..config }));
        let clients = Clients { all: clients, ..Clients::default() };
        let sim = Sim::new(plan, engines, world.clone(), Unchecked, clients);
        Self { sim: sim.with_message_sizes(encoded_bytes), world }
    }

    /// Makes a call, and waits for its answer.
    pub(crate) fn call(&mut self, node: u64, call: Call) -> Result<Answer, Error> {
        self.call_timed(node, call.into()).map(|timed| timed.answer)
    }

    pub(crate) fn call_timed(&mut self, node: u64, call: TimedCall) -> Result<TimedAnswer, Error> {
        self.sim.call(NARRATOR, NodeId(node), call);
        self.sim.run_until(RECOVERY_TIMEOUT, |sim| sim.workload().narrated.is_some());
        self.sim.workload_mut().narrated.take().unwrap_or(Err(Error::Unknown("no answer".into())))
    }

    /// Switches a node between holding data and handing it over.
    pub(crate) fn toggle(&self, node: NodeId) {
        if let Some(Members { holders, others }) = &mut self.world.borrow_mut().members {
            let (from, to) =
                if holders.contains(&node) { (holders, others) } else { (others, holders) };
            from.remove(&node);
            to.insert(node);
        }
    }

    /// A node starts again with an empty disk.
    pub(crate) fn wipe(&mut self, node: NodeId) {
        self.sim.crash(node);
        self.world.borrow_mut().disks.remove(&node);
        self.sim.restart(node);
    }

    /// Stops all faults. Runs until the ring matches the members and all nodes are repaired.
    pub(crate) fn settle(&mut self) {
        self.world.borrow_mut().failing_ppm = 0;
        self.sim.recover(RECOVERY_TIMEOUT, |sim| {
            let World { ring, members, .. } = &*self.world.borrow();
            let holders = &members.as_ref()?.holders;
            if !ring.nodes.keys().eq(holders) {
                return Some(format!("{holders:?} do not hold the data: {ring:?}"));
            }
            holders.iter().find_map(|node| match sim.engine(*node).map(Engine::view) {
                Some(view) if view.ring == *ring && view.is_settled() => None,
                view => Some(format!("{node} sees {view:?}")),
            })
        });
    }
}

impl Workload<Node, Machine> for Clients {
    fn begin(&mut self, outside: &mut Outside<'_, Node, Machine>) {
        (0..self.all.len() as u32)
            .for_each(|id| outside.wake(ClientId(id), Duration::from_millis(500)));
    }

    fn woken(&mut self, outside: &mut Outside<'_, Node, Machine>, id: ClientId) {
        if self.have_stopped {
            return;
        }
        // Most keys soon get no more writes, so later writes do not hide errors.
        self.keys = outside.now().as_secs() + 2;
        let among = if outside.rng().chance(100_000) { self.keys } else { 2 };
        let key = self.keys - 1 - outside.rng().below(among);
        let (call, input) = self.all[id.0 as usize].draw(key, outside.rng());
        let nodes = outside.nodes().len() as u64;
        let node = NodeId(outside.rng().between(1, nodes));
        let expiry = match input.act {
            Act::Write { value: Some(_), .. } if self.use_expiry => {
                expiry::draw(outside.now(), outside.rng())
            }
            Act::Write { .. } | Act::Read | Act::LastRead => Expiry::KeyspaceDefault,
        };
        let operation = Operation::unknown(id.0.into(), outside.now().as_nanos() as u64, input);
        let call = outside.call(id, node, TimedCall::new(call, expiry));
        self.history.insert(call, operation);
        if expiry != Expiry::KeyspaceDefault {
            self.expiries.insert(call, expiry);
        }
        let rest = outside.rng().duration(Duration::from_millis(1), Duration::from_millis(300));
        outside.wake(id, rest);
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_, Node, Machine>,
        id: ClientId,
        call: u64,
        answer: Result<TimedAnswer, Error>,
    ) {
        match (self.history.get_mut(&call), answer) {
            (None, _) if id != NARRATOR => {}
            (None, answer) => self.narrated = Some(answer),
            (Some(operation), Ok(timed)) => {
                if timed.has_deadlines() {
                    outside.reached("a value was read before its deadline");
                }
                if matches!(operation.input.act, Act::Write { value: Some(_), .. }) {
                    outside.reached("write acknowledged");
                }
                let answer = timed.answer;
                let output = shown(&answer);
                self.guarantees.insert(call, answer.guarantee);
                if output.0.len() > 1 {
                    outside.reached("siblings were read");
                }
                operation.returned = Some(Return { at: outside.now().as_nanos() as u64, output });
                self.all[id.0 as usize].answered(operation.input.key, &answer);
            }
            (Some(_), Err(Error::Unknown(_))) => outside.reached("a write was left in doubt"),
            // If the refused value appears anyway, the checker reports it as never written.
            (Some(_), Err(Error::Invalid(_) | Error::Unavailable(_))) => {
                self.history.remove(&call);
            }
        }
    }

    fn finish(&mut self) -> Verdict {
        let regular = check(&expiry::with_deletions(&self.history, &self.expiries))
            .map_err(|detail| Violation { invariant: "reads are regular", detail });
        let deleted = deletions::check(&self.history, &self.guarantees).map_err(|why| Violation {
            invariant: "weak deletions take effect",
            detail: why.into(),
        });
        let as_deletions = expiry::as_deletions(&self.history, &self.expiries);
        let expired = expiry::check(&self.history, &self.expiries)
            .and_then(|()| deletions::check(&as_deletions, &self.guarantees))
            .map_err(|why| Violation { invariant: "expired values stay gone", detail: why.into() });
        regular.and(deleted).and(expired).map_or_else(Verdict::Violated, |()| Verdict::Sound)
    }
}
