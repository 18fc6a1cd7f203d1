//! The harness for lab 2: nodes of a replicated log that can be cut off, crashed and given
//! commands.
//!
//! As in the course, `one` gives a command to a leader and waits until a given number of nodes
//! apply it. Indices count log entries, and a leader may begin with a no-op. Scenarios therefore
//! only compare indices, and never assume that the first command has index 1.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Index, Role, Status};
use synod_engine::{NodeId, SmallSet, Violation};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, with_engine};
use synod_sim::{Plan, Rng, Verdict};

use super::ledger::{Ledger, Witness};
use super::meter::Sent;
use super::network::Network;
use super::nodes::{Nodes, nodes};
use super::{Checked, Setting};

/// Time limit for agreement. `ATTEMPT` limits each attempt.
const AGREEMENT: Duration = Duration::from_secs(10);
const ATTEMPT: Duration = Duration::from_secs(2);
/// Interval between checks for agreement.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Time limit for an election.
pub(super) const ELECTION: Duration = Duration::from_secs(1);

pub(super) struct Peers {
    pub(super) engine: EngineName,
    pub(super) nodes: Box<dyn Nodes>,
    pub(super) all: Vec<NodeId>,
    pub(super) rng: Rng,
    ledger: Rc<RefCell<Ledger>>,
    cut: SmallSet<NodeId>,
    /// Number of commands created.
    commands: u64,
}

/// A proposed command that is not yet committed.
struct Proposal {
    command: Bytes,
    /// The index at which a leader appended the command, and the time.
    tried: Option<(Index, Duration)>,
    agreed: Option<Index>,
}

impl Peers {
    /// Creates `count` nodes of a log that record their applied commands in a ledger.
    pub(super) fn new(setting: Setting, plan: Plan, count: u64, options: &LogSettings) -> Self {
        let Setting { engine, injected, .. } = setting;
        let ledger = Rc::default();
        let empty = Witness::of(&ledger);
        let rules = injected.rules(crate::subject(engine)).0;
        let nodes: Box<dyn Nodes> = with_engine!(engine, without Log => {
            Box::new(nodes::<Log, _, _>(plan, count, options, rules, empty, ()))
        });
        Self { ledger, ..Self::of(nodes, setting, count) }
    }

    /// Wraps an existing cluster of `count` nodes with any service.
    pub(super) fn of(nodes: Box<dyn Nodes>, setting: Setting, count: u64) -> Self {
        let (all, rng) = ((1..=count).map(NodeId).collect(), Rng::new(!setting.seed));
        let (engine, ledger, cut) = (setting.engine, Rc::default(), SmallSet::new());
        Self { engine, nodes, all, rng, ledger, cut, commands: 0 }
    }

    /// Runs for `time` and fails on any violation.
    pub(super) fn pass(&mut self, time: Duration) -> Checked {
        self.nodes.run_for(time);
        if let Some(violation) = self.ledger.borrow_mut().broken.take() {
            return Err(Verdict::Violated(violation));
        }
        match self.nodes.verdict() {
            Verdict::Sound => Ok(()),
            broken => Err(broken.clone()),
        }
    }

    /// The node that comes so many places after this one.
    pub(super) fn after(&self, node: NodeId, places: usize) -> NodeId {
        let place = self.all.iter().position(|it| *it == node).expect("one of them");
        self.all[(place + places) % self.all.len()]
    }

    pub(super) fn any(&mut self) -> NodeId {
        self.all[self.rng.below(self.all.len() as u64) as usize]
    }

    pub(super) fn is_cut(&self, node: NodeId) -> bool {
        self.cut.contains(&node)
    }

    /// Isolates these nodes, also from each other.
    pub(super) fn cut(&mut self, nodes: &[NodeId]) {
        self.cut.extend(nodes);
        self.plug();
    }

    /// Reconnects these nodes.
    pub(super) fn join(&mut self, nodes: &[NodeId]) {
        self.cut.retain(|node| !nodes.contains(node));
        self.plug();
    }

    pub(super) fn join_all(&mut self) {
        self.cut.clear();
        self.plug();
    }

    fn plug(&mut self) {
        let cut: Vec<NodeId> = self.cut.iter().copied().collect();
        self.nodes.unplug(&cut);
    }

    pub(super) fn crash(&mut self, nodes: &[NodeId]) {
        nodes.iter().for_each(|node| self.nodes.crash(*node));
    }

    /// Restarts these nodes from their disks and reconnects them.
    pub(super) fn restart(&mut self, nodes: &[NodeId]) {
        self.crash(nodes);
        nodes.iter().for_each(|node| self.nodes.restart(*node));
        self.join(nodes);
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.status(node).is_some()
    }

    pub(super) fn remix(&mut self, network: Network) {
        self.nodes.remix(&network.mix("remixed"));
    }

    pub(super) fn sent(&self) -> Sent {
        self.nodes.sent()
    }

    /// The status of each node that is up and connected.
    fn connected(&self) -> impl Iterator<Item = Status> {
        let connected = self.all.iter().filter(|node| !self.is_cut(**node));
        connected.filter_map(|node| self.nodes.status(*node))
    }

    /// Waits a few seconds for a leader among the connected nodes. Checks that no epoch has two
    /// leaders.
    pub(super) fn leader(&mut self) -> Result<NodeId, Verdict> {
        for _ in 0..10 {
            let soon = self.rng.between(450, 549);
            self.pass(Duration::from_millis(soon))?;
            let leaders = self.connected().filter(|status| status.role == Role::Leader);
            let mut leaders: Vec<_> = leaders.map(|status| (status.epoch, status.node)).collect();
            leaders.sort();
            if let Some(pair) = leaders.windows(2).find(|pair| pair[0].0 == pair[1].0) {
                return Err(broken("One Leader per Epoch", format!("{pair:?}")));
            }
            if let Some((_, leader)) = leaders.last() {
                return Ok(*leader);
            }
        }
        Err(Verdict::Stuck("nobody leads".to_owned()))
    }

    /// Checks that no connected node leads.
    pub(super) fn nobody_leads(&self) -> Checked {
        let leader = self.connected().find(|status| status.role == Role::Leader);
        leader.map_or(Ok(()), |it| Err(broken("No Leader Without a Majority", it.node.to_string())))
    }

    /// The epoch that a node is in, if it is up.
    pub(super) fn epoch_of(&self, node: NodeId) -> Option<Epoch> {
        self.nodes.status(node).map(|status| status.epoch)
    }

    /// The epoch that all who are connected are in.
    pub(super) fn epoch(&self) -> Result<Epoch, Verdict> {
        let epochs: SmallSet<Epoch> = self.connected().map(|status| status.epoch).collect();
        match epochs.first() {
            Some(epoch) if epochs.len() == 1 && *epoch > Epoch(0) => Ok(*epoch),
            _ => Err(broken("One Epoch for All", format!("{epochs:?}"))),
        }
    }

    /// A command that is like no other, of at least this length.
    fn command(&mut self, bytes: usize) -> Bytes {
        self.commands += 1;
        let mut command = self.commands.to_le_bytes().to_vec();
        command.resize(bytes.max(command.len()), 0);
        command.into()
    }

    /// Proposes a new command at a node. Returns its index, or `None` if the node does not lead.
    pub(super) fn start(&mut self, node: NodeId) -> Option<Index> {
        let command = self.command(0);
        self.propose(node, command)
    }

    /// Like `start`, and also returns the command.
    pub(super) fn start_known(&mut self, node: NodeId) -> Option<(Index, Bytes)> {
        let command = self.command(0);
        Some((self.propose(node, command.clone())?, command))
    }

    fn propose(&mut self, node: NodeId, command: Bytes) -> Option<Index> {
        let before = self.nodes.status(node).filter(|status| status.role == Role::Leader)?.last;
        self.nodes.propose(node, command);
        self.nodes.status(node).map(|status| status.last).filter(|last| *last > before)
    }

    /// Proposes a command at every node that considers itself leader. Returns the last one
    /// accepted.
    pub(super) fn start_at_all(&mut self) -> Option<(NodeId, Index, Bytes)> {
        let mut taken = None;
        for node in self.all.clone() {
            let started = self.start_known(node);
            taken = started.map(|(index, command)| (node, index, command)).or(taken);
        }
        taken
    }

    /// Waits until `by` nodes have applied `index`.
    pub(super) fn wait(&mut self, index: Index, by: usize) -> Checked {
        let end = self.nodes.now() + AGREEMENT;
        while self.applied_by(index) < by {
            if self.nodes.now() >= end {
                return Err(self.disagreement(by));
            }
            self.pass(LOOK_EVERY)?;
        }
        Ok(())
    }

    /// Number of nodes that have applied `index`.
    pub(super) fn applied_by(&self, index: Index) -> usize {
        self.all.iter().filter(|node| self.nodes.applied(**node) >= index).count()
    }

    /// Whether `by` nodes have applied this command at this index.
    pub(super) fn is_agreed(&self, index: Index, command: &Bytes, by: usize) -> bool {
        self.applied_by(index) >= by && self.ledger.borrow().command(index) == Some(command)
    }

    /// Number of commands applied by any node.
    pub(super) fn count(&self) -> usize {
        self.ledger.borrow().commands().len()
    }

    pub(super) fn was_applied(&self, command: &Bytes) -> bool {
        self.ledger.borrow().commands().contains(command)
    }

    /// Checks that no node's log on disk exceeds `most_bytes`.
    pub(super) fn logs_are_short(&self, most_bytes: usize) -> Checked {
        let longest = self.all.iter().map(|node| self.nodes.log_bytes(*node)).max().unwrap_or(0);
        let detail = || format!("{longest} bytes, {most_bytes} at most");
        must(longest <= most_bytes, "Snapshots Shorten the Log", detail)
    }

    /// Runs for `time` and checks that no new command is applied.
    pub(super) fn stand_still(&mut self, time: Duration) -> Checked {
        let before = self.count();
        self.pass(time)?;
        let detail = || format!("{} commands were applied meanwhile", self.count() - before);
        must(self.count() == before, "Nothing Is Committed Without a Majority", detail)
    }

    /// Gets a new command applied by `by` nodes, with retries. Returns its index.
    pub(super) fn one(&mut self, by: usize) -> Result<Index, Verdict> {
        self.several(1, by)
    }

    /// Like `one`, without retries.
    pub(super) fn one_at_once(&mut self, by: usize) -> Result<Index, Verdict> {
        self.one_of(0, by)
    }

    /// Like `one_at_once`, with a command of this length.
    pub(super) fn one_of(&mut self, bytes: usize, by: usize) -> Result<Index, Verdict> {
        let command = self.command(bytes);
        self.agree(vec![command], by, false)
    }

    /// Gets `count` concurrent commands applied by `by` nodes. Returns the last index.
    pub(super) fn several(&mut self, count: usize, by: usize) -> Result<Index, Verdict> {
        let commands = (0..count).map(|_| self.command(0)).collect();
        self.agree(commands, by, true)
    }

    fn agree(&mut self, commands: Vec<Bytes>, by: usize, again: bool) -> Result<Index, Verdict> {
        let end = self.nodes.now() + AGREEMENT;
        let proposal = |command| Proposal { command, tried: None, agreed: None };
        let mut proposals: Vec<Proposal> = commands.into_iter().map(proposal).collect();
        while self.nodes.now() < end {
            for proposal in proposals.iter_mut().filter(|proposal| proposal.agreed.is_none()) {
                self.further(proposal, by);
                if proposal.tried.is_some_and(|(_, at)| self.nodes.now() >= at + ATTEMPT) {
                    if !again {
                        return Err(self.disagreement(by));
                    }
                    // Retry with a new command, because the first may still be applied.
                    (proposal.tried, proposal.command) =
                        (None, self.command(proposal.command.len()));
                }
            }
            let agreed: Option<Vec<Index>> =
                proposals.iter().map(|proposal| proposal.agreed).collect();
            if let Some(last) = agreed.and_then(|all| all.into_iter().max()) {
                return Ok(last);
            }
            self.pass(LOOK_EVERY)?;
        }
        Err(self.disagreement(by))
    }

    /// Proposes a pending command, or checks whether it has been agreed.
    fn further(&mut self, proposal: &mut Proposal, by: usize) {
        match proposal.tried {
            Some((index, _)) => {
                proposal.agreed =
                    Some(index).filter(|_| self.is_agreed(index, &proposal.command, by));
            }
            None => {
                let first = self.any();
                let nodes = (0..self.all.len()).map(|places| self.after(first, places));
                let nodes: Vec<NodeId> = nodes.filter(|node| !self.is_cut(*node)).collect();
                let index =
                    nodes.iter().find_map(|node| self.propose(*node, proposal.command.clone()));
                proposal.tried = index.map(|index| (index, self.nodes.now()));
            }
        }
    }

    fn disagreement(&self, by: usize) -> Verdict {
        let applied: Vec<_> = self.all.iter().map(|node| self.nodes.applied(*node).0).collect();
        Verdict::Stuck(format!("{by} nodes did not agree; they have applied up to {applied:?}"))
    }
}

impl AsMut<dyn Nodes> for Peers {
    fn as_mut(&mut self) -> &mut (dyn Nodes + 'static) {
        self.nodes.as_mut()
    }
}

/// Fails with a violation of `invariant` unless `holds`.
pub(super) fn must(
    holds: bool,
    invariant: &'static str,
    detail: impl FnOnce() -> String,
) -> Checked {
    if holds { Ok(()) } else { Err(broken(invariant, detail())) }
}

fn broken(invariant: &'static str, detail: String) -> Verdict {
    Verdict::Violated(Violation { invariant, detail })
}
