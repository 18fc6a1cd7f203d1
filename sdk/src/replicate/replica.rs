//! Executes requests on this node, for clients at its port and in its process.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{BadChange, Change, Index, MemberRole, Outcome, Refusal, Role};
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_io::sync::lock;
use synod_runtime::{Founding, Freezer, Handle, Oneshot, Operation};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::connections::Dialler;
use super::description::{Description, Programs};
use super::directory::Record;
use super::encoding::postcard;
use super::machine::{Answer, Entry, Machine, Program, State, Unanswered};
use super::messages::Encoded;
use super::readers::{self, Readers};
use super::sessions::Applied;
use super::standby::Stage;
use super::wire::{Declined, Facts, Group, Introduction, Reply, Request, Welcome};
use super::{defaults, snapshot, survey, upgrade};

/// Maximum number of views of a disk for queries. Each may take a thread and a file.
pub(super) const MAX_VIEWS: usize = 64;
/// Interval at which a snapshot is asked for again, because an earlier one may have been under way.
const SNAPSHOT_POLL: Duration = Duration::from_millis(100);
/// Number of log entries, and size of a snapshot, up to which the leader tries a snapshot before each command.
const TRIAL_ENTRIES: u64 = 100;
const TRIAL_BYTES: usize = 64 << 10;

pub(super) struct Replica {
    pub(super) name: String,
    pub(super) cluster: ClusterId,
    pub(super) welcome: Welcome,
    /// The configured addresses.
    pub(super) peers: SmallMap<NodeId, String>,
    pub(super) dialler: Dialler,
    pub(super) handle: Handle<Machine, Oneshot<Machine>>,
    pub(super) freezer: Freezer,
    pub(super) program: Arc<Program>,
    pub(super) dir: PathBuf,
    pub(super) record: Mutex<Record>,
    /// See [`Config::compares_states`](super::Config::compares_states).
    pub(super) compares_states: bool,
    /// Whether this node has led, and has tried to write the first table of programs, if the group had none.
    pub(super) has_surveyed: watch::Sender<bool>,
    pub(super) founding: Founding,
    /// The time until which requests wait, if the node has founded the group alone.
    pub(super) serves_from: Option<Instant>,
    /// A configured peer that serves the group under another id, while this node is the only member.
    pub(super) rival: Mutex<Option<NodeId>>,
    pub(super) readers: Readers,
    pub(super) views: Arc<Semaphore>,
    /// Whether the node has been up to date at any time since its start.
    pub(super) has_caught_up: AtomicBool,
    /// The reason why the node is not healthy, for as long as it is on standby.
    pub(super) standby_problem: Mutex<Option<String>>,
    /// Whether the node shuts down, and admits no further command.
    pub(super) is_closing: AtomicBool,
    pub(super) has_stopped: AtomicBool,
    /// Whether a trial of a snapshot has exceeded [`TRIAL_BYTES`]. Locked during a trial.
    pub(super) has_large_state: tokio::sync::Mutex<bool>,
}

impl Replica {
    pub(super) fn group(&self) -> Group {
        Group { cluster: self.cluster.0, leader: self.handle.status().log.leader }
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        let members = self.handle.status().log.members;
        let added = || Some(members.member(node)?.contact.as_ref()?.address.clone());
        self.handle.peer_address(node).or_else(|| self.peers.get(&node).cloned()).or_else(added)
    }

    pub(super) fn is_only_member(&self) -> bool {
        self.handle.status().log.members.iter().map(|member| member.node).eq([self.welcome.node])
    }

    /// A message, if another node serves a second group of this name.
    pub(super) fn split(&self) -> Option<String> {
        let foreign = || Some(self.founding.foreign().first()?.0);
        let NodeId(peer) = lock(&self.rival).or_else(foreign)?;
        Some(format!(
            "this node and node {peer} belong to two groups of one name; keep the one with the right data, \
             and add the other's nodes to it with `joins` and empty directories"
        ))
    }

    /// A single node makes a second group by a slip: it was founded, recovered or restored beside other
    /// nodes. Writes to it would be lost with it.
    fn check_split(&self) -> Result<(), Declined> {
        self.split()
            .filter(|_| self.is_only_member())
            .map_or(Ok(()), |split| Err(Declined::Unavailable(split)))
    }

    pub(super) fn programs(&self) -> Option<Arc<Programs>> {
        lock(&self.program.programs).clone()
    }

    /// Takes a snapshot of all that this node has applied. Never completes on a stopped node.
    pub(super) async fn snapshot(&self) -> io::Result<()> {
        let Self { handle, freezer, program, .. } = self;
        let last_write = handle.look(|machine| machine.sessions.last_index()).await.flatten();
        let goal = handle.status().log.applied.max(last_write.unwrap_or_default());
        *lock(&program.snapshot_failure) = None;
        loop {
            self.check_no_upgrade("snapshot").await?;
            freezer.compact_log();
            tokio::time::sleep(SNAPSHOT_POLL).await;
            let status = handle.status();
            match lock(&program.snapshot_failure).clone() {
                _ if status.log.snapshot >= goal => return Ok(()),
                Some(why) => return Err(io::Error::other(why)),
                None if status.disk == synod_runtime::Disk::Low => {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                None => {}
            }
        }
    }

    /// Fails while the state cannot be copied. `what` names the copy.
    pub(super) async fn check_no_upgrade(&self, what: &str) -> io::Result<()> {
        let waits = |machine: &Machine| machine.standby.is_some() || machine.incoming.is_some();
        if self.handle.look(waits).await == Some(true) {
            let why = format!("cannot take a {what}: the node waits for the upgrade of the state");
            return Err(io::Error::other(why));
        }
        Ok(())
    }

    pub(super) fn introduction(&self) -> Introduction {
        Introduction {
            name: self.name.clone(),
            welcome: self.welcome.clone(),
            group: self.group(),
            facts: self.facts(),
        }
    }

    pub(super) fn facts(&self) -> Facts {
        Facts {
            is_pending: self.founding.is_pending(),
            founding: self.founding.id(),
            state_version: self.program.own.state_version(),
            // A member that has lost its directory answers too, and must not be taken for one that can lead.
            stage: match self.handle.status().log.last {
                Index::ZERO => Stage::Incomplete,
                _ => self.program.stage(),
            },
            is_closing: self.is_closing.load(Relaxed),
        }
    }

    pub(super) async fn execute(&self, request: Request) -> Result<Reply, Declined> {
        if let Some(time) = self.serves_from.filter(|time| Instant::now() < *time) {
            tokio::time::sleep_until(time).await;
        }
        self.check_split()?;
        match request {
            Request::CompareDefault(other) => {
                self.compare_default(other).await.map(|()| Reply::Changed)
            }
            Request::Propose(entry) => self.propose(entry).await.map(Reply::Applied),
            Request::Read { query, is_local, .. } => {
                self.read(query, is_local).await.map(Reply::Answer)
            }
            Request::Change { change } => self.change(change).await.map(|()| Reply::Changed),
            Request::Transfer { to } => self.transfer(to).await.map(|()| Reply::Changed),
            Request::Describe {} => Ok(Reply::Description {
                description: Box::new(self.program.own.clone()),
                build: self.program.build,
            }),
            Request::Inherit { first } => self.inherit(*first).map(|()| Reply::Changed),
            Request::Decode(command) => {
                let programs = self.programs();
                let read =
                    (self.program.check_command)(self.program.types(programs.as_deref()), &command);
                read.map(|()| Reply::Changed).map_err(|error| Declined::Refused(error.to_string()))
            }
        }
    }

    async fn compare_default(&self, other: Bytes) -> Result<(), Declined> {
        let own = lock(&self.record).sample.clone().filter(|_| self.compares_states);
        let compared = self.handle.look(move |machine| match (&machine.state, own) {
            (State::Memory(service), Some(own)) => {
                defaults::compare(&**service, machine.types(), &own, &other)
            }
            _ => Ok(()),
        });
        let busy = || Declined::Unavailable("the node is busy".into());
        compared.await.ok_or_else(busy)?.map_err(Declined::Refused)
    }

    fn on_standby(&self) -> Declined {
        Declined::Unavailable(upgrade::waiting(self.program.own.state_version()))
    }

    /// Without the group's first types, a newcomer would read the oldest entries by its own.
    fn inherit(&self, first: Description) -> Result<(), Declined> {
        let mut record = lock(&self.record);
        if record.first == first || self.handle.status().log.last > Index::ZERO {
            return Ok(());
        }
        if self.program.inherited.get().is_some() {
            return Err(Declined::Refused("another group has begun to add it".into()));
        }

        // This blocks the port briefly, while the node has nothing else to do.
        let mut changed = record.clone();
        changed.first = first;
        changed.write(&self.dir).map_err(|error| Declined::Refused(error.to_string()))?;
        self.program.inherited.get_or_init(|| changed.first.clone());
        *record = changed;
        Ok(())
    }

    /// Only the leader judges a request, because a follower's table or program may be out of date.
    async fn lead(&self) -> Result<(), Declined> {
        let mut changes = self.handle.leader_changes();
        loop {
            let status = self.handle.status().log;
            if status.role != Role::Leader {
                return self.result(Outcome::Refused(Refusal::NotLeader { leader: status.leader }));
            }
            let mut has_surveyed = self.has_surveyed.subscribe();
            tokio::select! {
                biased;
                _ = has_surveyed.wait_for(|has_surveyed| *has_surveyed) => return self.check_split(),
                changed = changes.changed() => changed.map_err(|_| Declined::NotLeader(None))?,
            }
        }
    }

    async fn propose(&self, entry: Entry) -> Result<Applied, Declined> {
        self.lead().await?;
        match &entry {
            Entry::Open => {}
            Entry::WriteNamed { command, .. } => {
                self.admit(&Encoded::Named(command.clone())).await?;
            }
            Entry::Write { .. } | Entry::Programs(_) | Entry::Upgrade(_) => {
                return Err(Declined::Refused("clients do not propose this entry".into()));
            }
        }

        // These checks come last, so that no wait lies between them and the log.
        if self.program.stage() != Stage::Serving {
            return Err(self.on_standby());
        }
        if self.is_closing.load(Relaxed) {
            return Err(Declined::Unavailable("the node shuts down".into()));
        }
        self.result(self.handle.write(postcard(&entry)).await)
    }

    /// Checks that every member reads a command. Any other in the log would stop a node.
    async fn admit(&self, command: &Encoded) -> Result<(), Declined> {
        let Some(programs) = self.programs() else {
            let why = "the leader could not record the types of the members yet";
            return Err(Declined::Unavailable(why.into()));
        };
        (self.program.check_command)(self.program.types(Some(&programs)), command).map_err(
            |why| Declined::Refused(format!("not a command of this node's program: {why}")),
        )?;
        self.try_snapshot().await?;
        readers::check(self, &programs, command).await
    }

    /// Refuses the commands of a new group whose state does not survive a snapshot. The flaw then shows in the
    /// developer's first test, and not at the first snapshot in production. An older group goes on serving.
    async fn try_snapshot(&self) -> Result<(), Declined> {
        let is_new = self.handle.status().log.applied.0 <= TRIAL_ENTRIES;
        if !is_new || self.program.own.state.is_none() {
            return Ok(());
        }

        // Trials take turns, or each of many concurrent commands would hold its own copies of a large state.
        let mut has_large_state = self.has_large_state.lock().await;
        if *has_large_state {
            return Ok(());
        }

        // The status may be a few milliseconds old, so the machine decides the group's age.
        let copy = self.handle.look(|machine| {
            (machine.sessions.last_index() <= Some(Index(TRIAL_ENTRIES))).then(|| machine.clone())
        });
        let Some(machine) = copy.await.flatten() else { return Ok(()) };

        // The next real snapshot reports a panic of the user's code.
        if let Ok(saved) = synod_io::task::spawn_blocking(move || snapshot::encode(&machine)).await
        {
            let saved = saved.map_err(|error| Declined::Refused(snapshot::unreadable(&error)))?;
            *has_large_state = saved.len() > TRIAL_BYTES;
        }
        Ok(())
    }

    async fn read(&self, query: Bytes, is_local: bool) -> Result<Option<Bytes>, Declined> {
        // The state of a node that waits to be added, or for a founding, is not that of the group.
        if is_local && (self.founding.is_pending() || self.handle.status().log.last == Index::ZERO)
        {
            return Err(Declined::Unavailable("the node has none of the group's data yet".into()));
        }
        let view = match self.program.own.state {
            None => self.views.clone().acquire_owned().await.ok(),
            Some(_) => None,
        };
        let outcome = match is_local {
            true => self.handle.query_local(Some(query)).await,
            false => self.handle.query(Some(query)).await,
        };
        let answered = match self.result(outcome)? {
            Answer::Ready(answered) => answered,
            // The query keeps its permit, even if its client has left.
            Answer::Later(job) => {
                let answered = synod_io::task::spawn_blocking(move || (job(), view).0).await;
                answered.map_err(|_| Declined::Unavailable("the node stops".into()))?
            }
        };
        answered.map_err(|unanswered| match unanswered {
            Unanswered::Refused(why) => Declined::Refused(why),
            Unanswered::Unavailable(why) => Declined::Unavailable(why),
            // The client of this process knows no other address.
            Unanswered::Standby => match self.group().leader {
                Some(leader) if leader != self.welcome.node => {
                    Declined::NotLeader(self.handle.client_address(leader))
                }
                _ => self.on_standby(),
            },
        })
    }

    async fn change(&self, change: Change) -> Result<(), Declined> {
        self.lead().await?;
        match &change {
            Change::Add { node, contact } => {
                survey::prepare_newcomer(self, *node, &contact.address).await?;
            }
            Change::AddArbiter { .. } => {
                return Err(Declined::Refused("a group has no arbiters".into()));
            }
            Change::Promote(_)
            | Change::Demote(_)
            | Change::Remove(_)
            | Change::Prioritise { .. } => {}
        }
        match self.handle.operate(Operation::Change(vec![change])).await {
            // An earlier attempt may have made the change.
            Outcome::Refused(Refusal::BadChange(BadChange::Unchanged)) => Ok(()),
            outcome => self.result(outcome),
        }
    }

    async fn transfer(&self, to: NodeId) -> Result<(), Declined> {
        self.lead().await?;
        if to == self.welcome.node {
            return self.result(self.handle.query(None).await).map(drop);
        }
        let status = self.handle.status().log;
        if status.members.member(to).is_none_or(|member| member.seat == MemberRole::Learner) {
            return Err(Declined::Refused(format!("node {} is no voter", to.0)));
        }

        // Writes wait during each attempt, so none begins that cannot succeed.
        if !status.peers.iter().any(|peer| peer.node == to && peer.heard) {
            return Err(Declined::Unavailable(format!("node {} does not answer the leader", to.0)));
        }
        self.result(self.handle.operate(Operation::Transfer(Some(to))).await)
    }

    fn result<T>(&self, outcome: Outcome<T>) -> Result<T, Declined> {
        match outcome {
            Outcome::Done(value) => Ok(value),
            Outcome::Unknown => Err(Declined::Unknown),
            Outcome::Refused(Refusal::NotLeader { leader }) => {
                Err(Declined::NotLeader(leader.and_then(|node| self.handle.client_address(node))))
            }
            // The text of this refusal names a command that works only on the nodes of `synod`.
            Outcome::Refused(Refusal::BadChange(BadChange::Founder(node))) => {
                Err(Declined::Refused(format!(
                    "{node} created its directory without `joins`: remove the member, and start \
                     it with `joins` and an empty directory"
                )))
            }
            Outcome::Refused(Refusal::BadChange(BadChange::IsMember(NodeId(node)))) => {
                Err(Declined::Refused(format!(
                    "node {node} is a member with another directory; call `remove_member` first"
                )))
            }
            Outcome::Refused(refusal @ (Refusal::TooLarge { .. } | Refusal::BadChange(_))) => {
                Err(Declined::Refused(refusal.to_string()))
            }
            Outcome::Refused(refusal) => Err(Declined::Unavailable(refusal.to_string())),
        }
    }
}
