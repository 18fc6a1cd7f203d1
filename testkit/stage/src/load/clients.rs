//! Clients of a register, and an operator that requests random membership changes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Change, Contact, Index, Outcome, Refusal, ReplicatedLog};
use synod_engine::{Incarnation, NodeId, Violation};
use synod_sim::replicated::{Answer, Call, Replica};
use synod_sim::{ClientId, Outside, Workload};

use super::Register;

/// The id of the optional client that keeps changing members and transferring leadership.
const OPERATOR: ClientId = ClientId(1000);

/// Clients that read and write continuously, each at the node that it believes to be the leader. A
/// read must reflect every earlier response to any client.
pub struct Load {
    targets: Vec<usize>,
    written: u64,
    /// The highest index returned to any client.
    acknowledged: Index,
    /// For each read in flight, the value of `acknowledged` at its invocation.
    reads: BTreeMap<(ClientId, u64), Index>,
    /// Index of the node that the operator calls. `None` if there is no operator.
    operator: Option<usize>,
    /// The lowest priority that the operator assigns.
    least_priority: u8,
}

impl Load {
    pub fn new(clients: usize) -> Self {
        Self {
            targets: (0..clients).collect(),
            written: 0,
            acknowledged: Index::ZERO,
            reads: BTreeMap::new(),
            operator: None,
            least_priority: 1,
        }
    }

    /// Creates a load of `clients` clients and an operator that makes random requests.
    pub fn with_operator(clients: usize) -> Self {
        Self { operator: Some(0), ..Self::new(clients) }
    }

    /// Lets the operator also assign priority 0, which forbids a node to lead.
    pub fn with_priority_0(self) -> Self {
        Self { least_priority: 0, ..self }
    }

    /// Requests one to three random membership changes, valid or not, or a leadership transfer.
    fn operate<E: ReplicatedLog>(&mut self, world: &mut World<'_, E>) {
        let Some(target) = &mut self.operator else { return };
        if world.rng().chance(50_000) {
            *target += 1;
        }
        let nodes = world.nodes().to_vec();
        let any = |world: &mut World<'_, E>| nodes[world.rng().below(nodes.len() as u64) as usize];
        let to = nodes[*target % nodes.len()];
        if world.rng().chance(200_000) {
            let successor = any(world);
            let successor = world.rng().chance(500_000).then_some(successor);
            world.call(OPERATOR, to, Call::Transfer(successor));
        } else {
            let count = world.rng().between(1, 3);
            let least = self.least_priority;
            let changes =
                (0..count).map(|_| draw_change(any(world), world.rng().below(9), least)).collect();
            world.call(OPERATOR, to, Call::Change(changes));
        }
        let pause = Duration::from_millis(world.rng().between(1, 200));
        world.wake(OPERATOR, pause);
    }

    fn operated<E: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, E>,
        outcome: Outcome<()>,
        point: &'static str,
    ) {
        match outcome {
            Outcome::Done(()) => world.reached(point),
            Outcome::Refused(Refusal::NotLeader { leader }) => {
                let known = |leader| world.nodes().iter().position(|node| *node == leader);
                let known = leader.and_then(known);
                self.operator = self.operator.map(|target| known.unwrap_or(target + 1));
            }
            Outcome::Refused(Refusal::NotCaughtUp { .. }) => {
                world.reached("learner has not caught up");
            }
            Outcome::Refused(Refusal::ChangePending) => world.reached("change is pending"),
            Outcome::Refused(_) | Outcome::Unknown => {}
        }
    }
}

type World<'a, E> = Outside<'a, E, Replica<Register>>;

impl<E: ReplicatedLog> Workload<E, Replica<Register>> for Load {
    fn begin(&mut self, world: &mut World<'_, E>) {
        for client in 0..self.targets.len() as u32 {
            world.wake(ClientId(client), Duration::from_millis(u64::from(client)));
        }
        if self.operator.is_some() {
            world.wake(OPERATOR, Duration::from_millis(500));
        }
    }

    fn woken(&mut self, world: &mut World<'_, E>, client: ClientId) {
        if client == OPERATOR {
            return self.operate(world);
        }
        let target = &mut self.targets[client.0 as usize];
        if world.rng().chance(50_000) {
            *target += 1;
        }
        let node = world.nodes()[*target % world.nodes().len()];
        if world.rng().chance(300_000) {
            let read = world.call(client, node, Call::Read(()));
            self.reads.insert((client, read), self.acknowledged);
        } else {
            self.written += 1;
            world.call(client, node, Call::Write(Bytes::from(self.written.to_string())));
        }
        let pause = Duration::from_micros(world.rng().between(500, 40_000));
        world.wake(client, pause);
    }

    fn answered(
        &mut self,
        world: &mut World<'_, E>,
        client: ClientId,
        call: u64,
        answer: Answer<Index, Index>,
    ) {
        match answer {
            Answer::Written(Outcome::Refused(Refusal::NotLeader { leader }))
            | Answer::Read(Outcome::Refused(Refusal::NotLeader { leader })) => {
                let known = |leader| world.nodes().iter().position(|node| *node == leader);
                let target = &mut self.targets[client.0 as usize];
                *target = leader.and_then(known).unwrap_or(*target + 1);
            }
            Answer::Written(Outcome::Done(index)) => {
                self.acknowledged = self.acknowledged.max(index);
                world.reached("write acknowledged");
            }
            Answer::Read(Outcome::Done(index)) => {
                world.reached("read answered");
                let acknowledged = self.reads.get(&(client, call)).copied().unwrap_or_default();
                if index < acknowledged {
                    let detail = format!(
                        "a read gives {index}, after {acknowledged} was returned to a client"
                    );
                    world.violated(Violation { invariant: "Reads are current", detail });
                }
                self.acknowledged = self.acknowledged.max(index);
            }
            Answer::Changed(outcome) => self.operated(world, outcome, "members changed"),
            Answer::Transferred(outcome) => self.operated(world, outcome, "leadership moved"),
            Answer::Written(_) | Answer::Read(_) | Answer::Stale { .. } | Answer::Status { .. } => {
            }
        }
    }
}

/// Builds a membership change. Adding and promoting are more likely than removing.
fn draw_change(node: NodeId, kind: u64, least_priority: u8) -> Change {
    match kind {
        0..=2 => {
            let contact = Contact {
                incarnation: Incarnation(1),
                address: String::new(),
                client_address: String::new(),
            };
            Change::Add { node, contact }
        }
        3..=5 => Change::Promote(node),
        6 => Change::Demote(node),
        7 => Change::Remove(node),
        _ => Change::Prioritise { node, priority: least_priority + (node.0 % 3) as u8 },
    }
}
