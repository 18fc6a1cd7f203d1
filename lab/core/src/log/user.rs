//! The local user of a log: a state machine that remembers the commands it has applied.

use bytes::Bytes;
use synod_consensus::{Event, Index, LogRecord, Output, RestoreError, StateMachine, Task};
use synod_engine::{Input, TaskId, Violation};
use synod_replica::Replica;
use synod_sim::replicated::Log;
use synod_sim::{App, AppContext, Caller};

/// Applies committed commands at once, and writes a snapshot only on command.
pub struct User {
    replica: Replica<Commands>,
    /// The snapshot that the engine has asked for.
    snapshot: Option<TaskId>,
}

/// The commands that were applied, in order.
#[derive(Clone, Default)]
struct Commands(Vec<Bytes>);

impl User {
    /// The last `count` commands that were applied, as text.
    pub(super) fn last_commands(&self, count: usize) -> Vec<String> {
        let commands = &self.replica.state().0;
        let last = &commands[commands.len().saturating_sub(count)..];
        last.iter().map(|command| String::from_utf8_lossy(command).into_owned()).collect()
    }

    /// Writes the snapshot that the engine has asked for. Returns false if there is none.
    pub(super) fn finish_snapshot<L: Log>(
        &mut self,
        context: &mut AppContext<'_, L, Self>,
    ) -> bool {
        let Some(id) = self.snapshot.take() else { return false };
        let blob = context.store_blob(Commands::chunks(self.replica.state()));
        let output = Output::Snapshot { index: self.replica.applied(), blob };
        context.submit(Input::TaskDone { id, output });
        true
    }
}

impl<L: Log> App<L> for User {
    type Config = ();
    type Call = ();
    type Answer = ();

    fn start((): &(), _: &mut AppContext<'_, L, Self>) -> Self {
        Self { replica: Replica::new(Commands::default(), Index::ZERO), snapshot: None }
    }

    fn event(&mut self, context: &mut AppContext<'_, L, Self>, event: Event) {
        let applied = match event {
            Event::Committed { batch, .. } => self.replica.commit(&batch, Vec::new(), |(), _| ()),
            Event::Install(snapshot) => {
                let Some(pieces) = context.blob(snapshot.blob) else { return };
                self.replica.install(snapshot, Commands(pieces.to_vec()))
            }
            _ => return,
        };
        match applied {
            Ok(()) => context.submit(Input::Applied(self.replica.applied().0)),
            Err(Violation { invariant, detail }) => context.violated(invariant, detail),
        }
    }

    fn task(&mut self, context: &mut AppContext<'_, L, Self>, id: TaskId, task: Task) {
        match task {
            Task::Snapshot => self.snapshot = Some(id),
            Task::ReadLog { first, last } => {
                let output = context.records(first, last).map_or(Output::LogFailed, |records| {
                    Output::Log(records.iter().filter_map(LogRecord::entries).cloned().collect())
                });
                context.submit(Input::TaskDone { id, output });
            }
        }
    }

    fn abort(&mut self, _: &mut AppContext<'_, L, Self>, id: TaskId) {
        self.snapshot.take_if(|running| *running == id);
    }

    fn call(&mut self, _: &mut AppContext<'_, L, Self>, _: Caller, (): ()) {}
}

impl StateMachine for Commands {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) {
        self.0.push(Bytes::copy_from_slice(command));
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        frozen.0.iter().cloned()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self(chunks.collect()))
    }
}
