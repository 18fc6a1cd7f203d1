//! The local user of a measured log. Applies commits immediately and records when requests
//! complete.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_consensus::{Epoch, Event, Index, Output, ReplicatedLog, Role, Task};
use synod_engine::{Input, TaskId, Token};
use synod_sim::{App, AppContext};

/// The events that a node's user received, with their times.
#[derive(Default)]
pub(super) struct Probe {
    /// The requests that took effect here.
    done: BTreeMap<Token, Done>,
    /// The time of each commit event, by its last index.
    committed_at: BTreeMap<Index, Duration>,
    /// The epochs in which this node came to lead.
    led_epochs: Vec<Epoch>,
}

/// A request that took effect.
#[derive(Clone, Copy)]
pub(super) struct Done {
    pub(super) at: Duration,
    /// The index of the entry, or the read index.
    pub(super) index: Index,
}

impl Probe {
    /// The result of this request, if it took effect.
    pub(super) fn done(&self, token: Token) -> Option<Done> {
        self.done.get(&token).copied()
    }

    /// The requests that took effect, from this one on.
    pub(super) fn done_since(&self, first: Token) -> impl Iterator<Item = (Token, Done)> {
        self.done.range(first..).map(|(token, done)| (*token, *done))
    }

    /// The time at which this node reported the entry as committed.
    pub(super) fn committed_at(&self, index: Index) -> Option<Duration> {
        self.committed_at.range(index..).next().map(|(_, at)| *at)
    }

    /// The epochs in which this node came to lead.
    pub(super) fn led_epochs(&self) -> &[Epoch] {
        &self.led_epochs
    }
}

impl<L: ReplicatedLog> App<L> for Probe {
    type Config = ();
    type Call = ();
    type Answer = ();

    fn start((): &(), _: &mut AppContext<'_, L, Self>) -> Self {
        Self::default()
    }

    fn event(&mut self, context: &mut AppContext<'_, L, Self>, event: Event) {
        let at = context.now();
        match event {
            Event::Committed { batch, own } => {
                self.committed_at.insert(batch.last(), at);
                let done = own.into_iter().map(|(index, token)| (token, Done { at, index }));
                self.done.extend(done);
                context.submit(Input::Applied(batch.last().0));
            }
            Event::ReadReady { index, tokens } => {
                self.done.extend(tokens.into_iter().map(|token| (token, Done { at, index })));
            }
            Event::Leadership { role: Role::Leader, epoch, .. } => {
                if self.led_epochs.last() != Some(&epoch) {
                    self.led_epochs.push(epoch);
                }
            }
            Event::Leadership { role: Role::Follower | Role::Candidate, .. }
            | Event::Install(_)
            | Event::Refused { .. }
            | Event::Unknown { .. }
            | Event::Transferred { .. }
            | Event::Members(_) => {}
        }
    }

    fn task(&mut self, context: &mut AppContext<'_, L, Self>, id: TaskId, task: Task) {
        let output = match task {
            Task::Snapshot => Output::SnapshotFailed,
            Task::ReadLog { .. } => Output::LogFailed,
        };
        context.submit(Input::TaskDone { id, output });
    }

    fn call(&mut self, _: &mut AppContext<'_, L, Self>, _: synod_sim::Caller, (): ()) {}
}
