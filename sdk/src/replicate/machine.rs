//! The replicated state: a service, its sessions, and the table of the members' programs.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::decode;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_io::sync::lock;

use super::Messages;
use super::description::{Description, Programs};
use super::disk::{Disk, Job};
use super::encoding::{Mismatch, postcard};
use super::messages::{Encoded, Types};
use super::service::AnyService;
use super::sessions::{Applied, Eviction, Session, Sessions};
use super::snapshot::{self, Frozen};
use super::standby::{Incoming, Stage, Standby, Step};

/// A command in the log.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// Opens a session. Its id is the index of this entry, so a dropped session never returns.
    Open,
    /// Like `WriteNamed`, for a command without names. Only earlier releases propose this.
    Write { session: Index, number: u64, command: Bytes },
    /// The commands of a session have rising numbers above 0, and are sent one at a time.
    WriteNamed { session: Index, number: u64, command: Bytes },
    /// Replaces the table of programs. Only the leader proposes this.
    Programs(Box<Programs>),
    /// Changes the version of the state. Every earlier program stops here.
    Upgrade(Step),
}

/// The facts about this node's program, which the machine shares with the server.
pub(crate) struct Program {
    pub(super) own: Description,
    /// Identifies the program. Equal schemas do not suffice, because a type may validate its values in code.
    pub(super) build: u64,
    /// The first types that the directory has recorded.
    pub(super) recorded: Description,
    /// The types that the leader has sent before it added this node.
    pub(super) inherited: OnceLock<Description>,
    /// The version of the state with which release 0.1.5 has last run in the directory, or else 0.
    pub(super) unmarked_version: u32,
    pub(super) check_command: fn(Types<'_>, &Encoded) -> Result<(), Mismatch>,
    /// The table as this node has applied it.
    pub(super) programs: Mutex<Option<Arc<Programs>>>,
    /// Whether the directory had an earlier version of the state at the start.
    pub(super) starts_on_standby: AtomicBool,
    /// The stage after the last entry that this node has applied.
    stage: Mutex<Stage>,
    /// The reason why the machine has stopped.
    pub(super) failure: Mutex<Option<String>>,
    /// The reason why the last snapshot has failed.
    pub(crate) snapshot_failure: Mutex<Option<String>>,
    pub(super) running_queries: AtomicUsize,
    /// Has a further reference while a snapshot of a state in memory is written.
    pub(super) frozen_copies: Arc<()>,
    /// Whether the newest snapshot is from before the first table or an upgrade.
    pub(super) needs_snapshot: AtomicBool,
}

impl Program {
    pub(super) fn new<M: Messages>(own: Description, file: u64) -> Self {
        Self {
            build: synod_codec::hash(&postcard(&(file, std::any::type_name::<M>()))),
            recorded: own.clone(),
            inherited: OnceLock::new(),
            own,
            unmarked_version: 0,
            starts_on_standby: AtomicBool::new(false),
            stage: Mutex::new(Stage::Serving),
            check_command: |types, command| types.command::<M>(command).map(drop),
            programs: Mutex::default(),
            failure: Mutex::default(),
            snapshot_failure: Mutex::default(),
            running_queries: AtomicUsize::new(0),
            frozen_copies: Arc::default(),
            needs_snapshot: AtomicBool::new(false),
        }
    }

    pub(super) fn stage(&self) -> Stage {
        *lock(&self.stage)
    }

    /// The types of values without names, until the group has a table.
    pub(super) fn first(&self) -> &Description {
        self.inherited.get().unwrap_or(&self.recorded)
    }

    pub(super) fn types<'a>(&'a self, programs: Option<&'a Programs>) -> Types<'a> {
        Types { own: &self.own, first: programs.map_or(self.first(), |table| &table.first) }
    }

    /// Stops the node. The runtime can learn of a failed state machine only through a panic.
    pub(super) fn stop(&self, why: String) -> ! {
        tracing::error!("{why}");
        lock(&self.failure).get_or_insert(why);
        resume_unwind(Box::new(()))
    }

    /// Runs a query. It changes nothing, so the node continues after a panic. If it stopped, the client
    /// would repeat the query at each new leader, until no majority is left.
    pub(super) fn run_query(&self, read: impl FnOnce() -> Answered) -> Answered {
        self.running_queries.fetch_add(1, Relaxed);
        let answered = catch_unwind(AssertUnwindSafe(read));
        self.running_queries.fetch_sub(1, Relaxed);
        answered.unwrap_or_else(|_| {
            Err(Unanswered::Refused("the service panicked on this query".into()))
        })
    }
}

/// The answer is absent if it is too large.
pub(crate) type Answered = Result<Option<Bytes>, Unanswered>;

pub(crate) enum Unanswered {
    Refused(String),
    /// This node's disk has failed, and another node may answer.
    Unavailable(String),
    Standby,
}

impl From<Mismatch> for Unanswered {
    fn from(error: Mismatch) -> Self {
        Self::Refused(format!("not a query of this service: {error}"))
    }
}

pub(crate) enum Answer {
    Ready(Answered),
    /// A query on a view of the disk, which runs beside later commands.
    Later(Job),
}

pub(crate) enum State {
    Memory(Box<dyn AnyService>),
    Disk(Disk),
}

pub(crate) struct Machine {
    pub(crate) state: State,
    pub(super) sessions: Sessions,
    pub(super) programs: Option<Arc<Programs>>,
    pub(crate) program: Arc<Program>,
    /// While this is present, `state` serves only to load another one.
    pub(super) standby: Option<Standby>,
    pub(super) incoming: Option<Incoming>,
}

impl Machine {
    pub(super) fn new(state: State, program: Arc<Program>) -> Self {
        let sessions = Sessions::default();
        Self { state, sessions, programs: None, program, standby: None, incoming: None }
    }

    /// An empty machine in a group whose members all run this program.
    #[cfg(feature = "sim")]
    pub(crate) fn of_one_program<S: super::Service>() -> Self {
        let own = Description::in_memory::<S>();
        let programs = Programs { first: own.clone(), commands: Vec::new(), builds: [].into() };
        let empty =
            Self::new(State::Memory(Box::new(S::default())), Program::new::<S>(own, 0).into());
        Self { programs: Some(programs.into()), ..empty }
    }

    pub(crate) fn types(&self) -> Types<'_> {
        self.program.types(self.programs.as_deref())
    }

    /// Checks that an entry could be applied after those that were checked before.
    pub(super) fn check(&mut self, index: Index, entry: &[u8]) -> Result<(), Mismatch> {
        let command = match decode(entry).map_err(Mismatch::new)? {
            Entry::Open => {
                self.incoming = None;
                return Ok(());
            }
            Entry::Programs(programs) => return self.set_programs(*programs),
            Entry::Upgrade(step) => return self.upgrade(index, step).map(drop),
            Entry::Write { command, .. } => Encoded::Unnamed(command),
            Entry::WriteNamed { command, .. } => Encoded::Named(command),
        };

        // A skipped command counts too, because its clients still send such commands.
        self.skips_command()?;
        (self.program.check_command)(self.types(), &command)
    }

    fn try_apply(&mut self, index: Index, entry: &[u8]) -> Result<Applied, Mismatch> {
        let (id, number, command) = match decode(entry).map_err(Mismatch::new)? {
            Entry::Open => {
                self.incoming = None;
                let result = Applied::Done { index, response: None };
                self.remember(index, Session { number: 0, index, result });
                return Ok(Applied::Opened(index));
            }
            Entry::Programs(programs) => {
                self.set_programs(*programs)?;
                if let (State::Disk(disk), Some(programs)) = (&self.state, &self.programs) {
                    disk.set_programs(programs);
                }
                return Ok(Applied::Forgotten);
            }
            Entry::Upgrade(step) => return self.upgrade(index, step),
            Entry::Write { session, number, command } => {
                (session, number, Encoded::Unnamed(command))
            }
            Entry::WriteNamed { session, number, command } => {
                (session, number, Encoded::Named(command))
            }
        };

        // No client gets this result, because a node on standby proposes no command.
        if self.skips_command()? {
            return Ok(Applied::Forgotten);
        }
        match self.sessions.get(id) {
            Some(last) if number == last.number => return Ok(last.result.clone()),
            Some(last) if number > last.number => {}
            Some(_) | None => return Ok(Applied::Forgotten),
        }

        let types = self.program.types(self.programs.as_deref());
        let response = match &mut self.state {
            State::Memory(service) => service.apply_encoded(types, &command)?,
            State::Disk(disk) => disk.apply(types, &command)?,
        };
        let result = match command {
            Encoded::Unnamed(_) => Applied::Done { index, response },
            Encoded::Named(_) => Applied::DoneNamed { index, response },
        };
        self.remember(id, Session { number, index, result: result.clone() });
        Ok(result)
    }

    fn remember(&mut self, id: Index, session: Session) {
        let eviction = if self.programs.is_some() { Eviction::Response } else { Eviction::Session };
        let evicted = self.sessions.insert(id, session, eviction);
        if let State::Disk(disk) = &self.state {
            for id in evicted.into_iter().chain([id]) {
                disk.set_session(id, self.sessions.get(id));
            }
        }
    }

    fn set_programs(&mut self, mut programs: Programs) -> Result<(), Mismatch> {
        // A leader that has not applied the first table yet may propose another first one.
        if let Some(earlier) = &self.programs {
            programs.first = earlier.first.clone();
        } else {
            self.start_from(programs.first.state_version())?;
            if self.sessions.last_index().is_some() {
                self.program.needs_snapshot.store(true, Relaxed);
            }
        }
        self.programs = Some(programs.into());
        self.installed();
        Ok(())
    }
}

impl Clone for Machine {
    fn clone(&self) -> Self {
        let state = match &self.state {
            State::Memory(service) => State::Memory(service.boxed_clone()),
            State::Disk(disk) => State::Disk(disk.clone()),
        };
        let Self { sessions, programs, program, .. } = self;
        Self {
            state,
            sessions: sessions.clone(),
            programs: programs.clone(),
            program: program.clone(),
            standby: self.standby.clone(),
            incoming: self.incoming.clone(),
        }
    }
}

impl StateMachine for Machine {
    type Response = Applied;
    /// Absent for a read that only waits until the node is up to date.
    type Query = Option<Bytes>;
    type Answer = Answer;
    type Frozen = Frozen;

    fn apply(&mut self, index: Index, entry: &[u8]) -> Applied {
        // After a restart, the log repeats entries that the disk has. Their callers are gone.
        if let State::Disk(disk) = &self.state
            && !disk.begin(index, entry.len())
        {
            return Applied::Forgotten;
        }

        // The proposing node has decoded this command and applies it. Skipping it here would let
        // the replicas diverge.
        self.try_apply(index, entry).unwrap_or_else(|error| {
            self.program.stop(format!(
                "entry {index} is from another version of the service ({error}); start a program that reads it"
            ))
        })
    }

    fn settle(&mut self) {
        if let State::Disk(disk) = &self.state {
            disk.commit();
        }
    }

    fn read(&self, query: &Option<Bytes>) -> Answer {
        match (query, &self.state) {
            (None, _) => Answer::Ready(Ok(None)),
            (Some(_), _) if self.standby.is_some() => Answer::Ready(Err(Unanswered::Standby)),
            (Some(query), State::Memory(service)) => {
                let read = || Ok(service.read_encoded(self.types(), query)?);
                Answer::Ready(self.program.run_query(read))
            }
            (Some(query), State::Disk(disk)) => disk.read(self.programs.clone(), query.clone()),
        }
    }

    fn freeze(&self) -> Frozen {
        match &self.state {
            State::Memory(_) => {
                // The clone of a large state takes long, and a shutdown must see that it runs.
                let counted = self.program.frozen_copies.clone();
                Frozen::Memory { machine: self.clone(), _counted: counted }
            }
            State::Disk(disk) => Frozen::Disk(Mutex::new(Some(disk.view())), self.program.clone()),
        }
    }

    fn chunks(frozen: &Frozen) -> impl Iterator<Item = Bytes> {
        snapshot::chunks(frozen)
    }

    fn restore(&self, mut chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        snapshot::restore(self, &mut chunks).map_err(RestoreError)
    }

    fn installed(&mut self) {
        // The stage comes first, because the server admits commands once it sees a table.
        *lock(&self.program.stage) = self.stage();
        lock(&self.program.programs).clone_from(&self.programs);
    }

    fn has_disk_state(&self) -> bool {
        matches!(self.state, State::Disk(_))
    }

    fn sync_disk_state(&self, index: Index) {
        if let State::Disk(disk) = &self.state {
            disk.persist(index);
        }
    }

    fn resume_disk_state(&self, index: Index) -> Option<Self> {
        matches!(&self.state, State::Disk(disk) if disk.resume(index)).then(|| self.clone())
    }

    fn digest_version(&self) -> Option<u64> {
        super::digest::program().filter(|_| !self.has_disk_state()).map(|_| self.program.build)
    }

    fn freeze_for_digest(&self, _: Index) -> Option<Frozen> {
        self.standby.is_none().then(|| self.freeze())
    }

    fn digest_chunks(frozen: &Frozen) -> impl Iterator<Item = Option<Bytes>> {
        let Frozen::Memory {
            machine: Self { state: State::Memory(service), sessions, .. }, ..
        } = frozen
        else {
            unreachable!("a state on disk has no digest");
        };

        // Responses are left out. They are kept encoded, and equal hash maps have different encodings.
        let sessions =
            sessions.iter().map(|(id, last)| Some(postcard(&(id, last.number, last.index))));
        sessions.chain([service.digest().map(|hash| postcard(&hash))])
    }
}
