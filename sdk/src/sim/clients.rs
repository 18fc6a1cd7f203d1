//! Simulated clients that repeat each command until it is answered.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Index, Outcome};
use synod_engine::{NodeId, Unchecked};
use synod_raft::{Config, Raft};
use synod_sim::replicated::{Answer, Call, Replica, Replicated};
use synod_sim::{App, ClientId, Mix, Outside, Plan, Sim, Workload};

use super::{Failure, check};
use crate::replicate::encoding::postcard;
use crate::replicate::machine::{Entry, Machine, State};
use crate::replicate::service::AnyService;
use crate::replicate::sessions::Applied;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const CLIENTS: usize = 4;
/// Interval at which a client sends its current request to a random node.
const SEND_INTERVAL: Duration = Duration::from_millis(100);

type World<'a> = Outside<'a, Raft, Replica<Machine>>;

pub(super) struct Finished {
    /// The commands, by the index at which they were applied.
    pub(super) completed: BTreeMap<Index, Completed>,
    pub(super) replicas: Vec<Box<dyn AnyService>>,
}

pub(super) struct Completed {
    /// The position among the commands.
    pub(super) position: usize,
    pub(super) response: Option<Bytes>,
}

struct Clients<'a> {
    commands: &'a [Bytes],
    clients: [Client; CLIENTS],
    completed: BTreeMap<Index, Completed>,
}

#[derive(Default)]
struct Client {
    session: Option<Index>,
    /// The position of the current command.
    position: usize,
    /// The calls that carried the current request. Answers to other calls are late.
    calls: Vec<u64>,
}

pub(super) fn run(seed: u64, empty: Machine, commands: &[Bytes]) -> Result<Finished, Failure> {
    let mix = [Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY][(seed % 3) as usize].clone();
    // The faults last about twice as long as the commands would take without them.
    let max_time = Duration::from_secs(2) + SEND_INTERVAL * 3 / 2 * commands.len() as u32;
    let plan = Plan { seed, mix, max_time, max_events: u64::MAX, ..Plan::default() };
    let nodes = NODES.map(|node| {
        let mut config = Config::new(node, NODES);
        config.bounds.snapshot_every = 10;
        config.bounds.keep_log_bytes = 0;
        (node, config)
    });
    let clients = std::array::from_fn(|position| Client { position, ..Client::default() });
    let clients = Clients { commands, clients, completed: BTreeMap::new() };
    let mut sim: Sim<Raft, Replica<Machine>, _, _> =
        Sim::new(plan, nodes, Replicated::new(empty), Unchecked, clients);

    sim.run_events();
    check(seed, sim.verdict())?;
    sim.recover(max_time + Duration::from_secs(600), |sim| {
        let completed = &sim.workload().completed;
        if completed.len() < commands.len() {
            return Some(format!("{} commands have no response", commands.len() - completed.len()));
        }
        let last = completed.last_key_value().map_or(Index::ZERO, |(index, _)| *index);
        let is_behind = |node: &NodeId| sim.app(*node).is_none_or(|app| app.applied() < last);
        NODES.into_iter().find(is_behind).map(|node| format!("{node} does not catch up"))
    });
    check(seed, sim.verdict())?;

    let replicas = NODES.iter().filter_map(|node| sim.app(*node));
    let replicas = replicas.map(|replica| match &replica.state().state {
        State::Memory(service) => service.boxed_clone(),
        State::Disk(_) => unreachable!("only a state in memory is simulated"),
    });
    let replicas = replicas.collect();
    Ok(Finished { replicas, completed: std::mem::take(&mut sim.workload_mut().completed) })
}

impl Workload<Raft, Replica<Machine>> for Clients<'_> {
    fn begin(&mut self, world: &mut World<'_>) {
        for id in 0..CLIENTS {
            world.wake(ClientId(id as u32), SEND_INTERVAL);
        }
    }

    fn woken(&mut self, world: &mut World<'_>, id: ClientId) {
        let client = &mut self.clients[id.0 as usize];
        let Some(command) = self.commands.get(client.position).cloned() else { return };
        let entry = match client.session {
            Some(session) => {
                Entry::WriteNamed { session, number: client.position as u64 + 1, command }
            }
            None => Entry::Open,
        };
        let node = NODES[world.rng().below(NODES.len() as u64) as usize];
        client.calls.push(world.call(id, node, Call::Write(postcard(&entry))));
        world.wake(id, SEND_INTERVAL);
    }

    fn answered(
        &mut self,
        _: &mut World<'_>,
        id: ClientId,
        call: u64,
        answer: <Replica<Machine> as App<Raft>>::Answer,
    ) {
        let client = &mut self.clients[id.0 as usize];
        let Answer::Written(Outcome::Done(applied)) = answer else { return };
        if !client.calls.contains(&call) {
            return;
        }

        client.calls.clear();
        match applied {
            Applied::Opened(session) => client.session = Some(session),
            Applied::Done { index, response } | Applied::DoneNamed { index, response } => {
                self.completed.insert(index, Completed { position: client.position, response });
                client.position += CLIENTS;
            }
            Applied::Forgotten => unreachable!("so few sessions stay within the limits"),
        }
    }
}
