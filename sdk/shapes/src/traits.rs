//! An implementation of each trait that has only the required items. None of it runs.

use synod_consensus::{Batch, Epoch, Outcome, StateMachine};
use synod_engine::{Context, Engine, Input, NodeId, TaskId};
use synod_replica::Orders;
use synod_sim::{App, AppContext, Outside};

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Minimal;

/// An engine with the associated types of `E`.
#[derive(Clone)]
struct Like<E>(E);

impl std::fmt::Display for Minimal {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Ok(())
    }
}

impl synod_cache_client::Receiver for Minimal {
    fn receive(&mut self, _: &[u8]) {}
    fn may_buffer(&mut self, _: usize) -> bool {
        unreachable!()
    }
}

impl synod_check::Model for Minimal {
    type Input = Minimal;
    type Output = Minimal;
    type State = Minimal;
    type Key = Minimal;
    fn key(&self, _: &Self::Input) -> Self::Key {
        unreachable!()
    }
    fn initial(&self) -> Self::State {
        unreachable!()
    }
    fn step(
        &self,
        _: &Self::State,
        _: &Self::Input,
        _: Option<&Self::Output>,
    ) -> Option<Self::State> {
        unreachable!()
    }
}

impl synod_consensus::LogRecord for Minimal {
    fn entries(&self) -> Option<&Batch> {
        unreachable!()
    }
}

impl synod_consensus::ReplicatedLog for Like<synod_raft::Raft> {
    fn status(&self) -> synod_consensus::Status {
        unreachable!()
    }
}

impl synod_consensus::Scripted for Like<synod_raft::Raft> {
    const NAME: &str = "";
    type Invariants = Minimal;
    fn founded(
        _: NodeId,
        _: &[NodeId],
        _: &synod_consensus::Options,
        _: Self::Rules,
    ) -> Result<Self::Config, String> {
        unreachable!()
    }
    fn lived(_: &[NodeId], _: Epoch, _: Vec<Batch>) -> Vec<Self::Record> {
        unreachable!()
    }
    fn entries(&self) -> Vec<Batch> {
        unreachable!()
    }
}

impl StateMachine for Minimal {
    type Response = Minimal;
    type Query = Minimal;
    type Answer = Minimal;
    type Frozen = Minimal;
    fn apply(&mut self, _: synod_consensus::Index, _: &[u8]) -> Self::Response {
        unreachable!()
    }
    fn read(&self, _: &Self::Query) -> Self::Answer {
        unreachable!()
    }
    fn freeze(&self) -> Self::Frozen {
        unreachable!()
    }
    fn chunks(_: &Self::Frozen) -> impl Iterator<Item = bytes::Bytes> {
        std::iter::empty()
    }
    fn restore(
        &self,
        _: impl Iterator<Item = bytes::Bytes>,
    ) -> Result<Self, synod_consensus::RestoreError> {
        unreachable!()
    }
}

impl synod_election::Elects for Like<synod_election::bully::Bully> {
    fn reign(&self) -> Option<synod_election::Leadership> {
        unreachable!()
    }
}

impl<I: Engine<Task = std::convert::Infallible>> synod_engine::Embeds<I>
    for Like<synod_raft::Raft>
{
    fn wrap_message(_: I::Message) -> Self::Message {
        unreachable!()
    }
    fn wrap_record(_: I::Record) -> Self::Record {
        unreachable!()
    }
    fn wrap_timer(_: I::Timer) -> Self::Timer {
        unreachable!()
    }
}

impl<E: Engine> Engine for Like<E> {
    type Config = E::Config;
    type Message = E::Message;
    type Record = E::Record;
    type Timer = E::Timer;
    type Request = E::Request;
    type Event = E::Event;
    type Task = E::Task;
    type Output = E::Output;
    type Rules = E::Rules;
    type View = E::View;
    fn new(_: Self::Config) -> Self {
        unreachable!()
    }
    fn replay(&mut self, _: Self::Record) -> Result<(), synod_engine::Corrupt> {
        unreachable!()
    }
    fn step(&mut self, _: &mut Context<'_, Self>, _: Input<Self>) {}
    fn fingerprint<H: std::hash::Hasher>(&self, _: synod_engine::Instant, _: &mut H) {}
    fn view(&self) -> Self::View {
        unreachable!()
    }
}

impl<E: Engine> synod_engine::Invariants<E> for Minimal {}

impl synod_engine::Message for Minimal {
    fn class(&self) -> synod_engine::Class {
        unreachable!()
    }
}

impl synod_engine::Narrate for Like<synod_raft::Raft> {
    fn tell(_: &synod_engine::Scene<'_, Self>, _: &mut synod_engine::Narrative) {}
}

impl synod_engine::Record for Minimal {}

impl synod_mapreduce_runner::MapReduce for Minimal {
    fn map(
        &mut self,
        _: &[u8],
        _: &mut synod_mapreduce_runner::Emit<'_>,
    ) -> Result<(), synod_mapreduce_runner::Failed> {
        unreachable!()
    }
}

impl synod_mapreduce_runner::spark::Watcher for Minimal {
    fn show(&mut self, _: &synod_mapreduce_runner::Status) {}
    fn lacks_executors(&mut self) {}
    fn wants_stop(&mut self) -> bool {
        unreachable!()
    }
}

impl<S: StateMachine> synod_replica::Duties<S> for Minimal {
    type Timer = Minimal;
    fn begin(_: Epoch) -> Option<bytes::Bytes> {
        unreachable!()
    }
    fn has_begun(_: &S, _: Epoch) -> bool {
        unreachable!()
    }
    fn start(_: &S, _: &mut Orders<Self::Timer>) -> Self {
        unreachable!()
    }
    fn applied(&mut self, _: &S::Response, _: &mut Orders<Self::Timer>) {}
    fn fired(&mut self, _: &S, _: Self::Timer, _: &mut Orders<Self::Timer>) {}
}

impl<S: StateMachine> synod_replica::InteractiveDuties<S> for Minimal {
    type Input = Minimal;
    type Output = Minimal;
    fn receive(&mut self, _: &S, _: Self::Input, _: &mut Orders<Self::Timer>) {}
    fn flush(&mut self, _: &S, _: &mut Orders<Self::Timer>, _: &mut Vec<Self::Output>) {}
}

impl<S: StateMachine> synod_runtime::Reply<S> for Minimal {
    fn written(self, _: Outcome<S::Response>) {}
    fn read(self, _: Outcome<S::Answer>) {}
    fn operated(self, _: Outcome<()>) {}
}

impl<E: Engine> synod_runtime::host::Outlets<E> for Minimal {
    fn persist(&mut self, _: synod_engine::Position, _: E::Record) {}
    fn send(&mut self, _: NodeId, _: E::Message) {}
    fn start(&mut self, _: TaskId, _: E::Task) {}
    fn abort(&mut self, _: TaskId) {}
    fn emit(&mut self, _: E::Event) {}
}

impl<E: Engine> synod_runtime::solo::User<E> for Minimal {
    fn told(&mut self, _: E::Event) {}
}

impl<E: Engine> App<E> for Minimal {
    type Config = Minimal;
    type Call = Minimal;
    type Answer = Minimal;
    fn start(_: &Self::Config, _: &mut AppContext<'_, E, Self>) -> Self {
        unreachable!()
    }
    fn event(&mut self, _: &mut AppContext<'_, E, Self>, _: E::Event) {}
    fn task(&mut self, _: &mut AppContext<'_, E, Self>, _: TaskId, _: E::Task) {}
    fn call(&mut self, _: &mut AppContext<'_, E, Self>, _: synod_sim::Caller, _: Self::Call) {}
}

impl<E: Engine, A: App<E>> synod_sim::Workload<E, A> for Minimal {
    fn begin(&mut self, _: &mut Outside<'_, E, A>) {}
    fn woken(&mut self, _: &mut Outside<'_, E, A>, _: synod_sim::ClientId) {}
    fn answered(
        &mut self,
        _: &mut Outside<'_, E, A>,
        _: synod_sim::ClientId,
        _: u64,
        _: A::Answer,
    ) {
    }
}

impl<I, O> synod_sim::replicated::Front<I, O> for Minimal {
    type Call = Minimal;
    type Answer = Minimal;
    fn call(
        &mut self,
        _: &mut synod_sim::replicated::Port<'_, I, Self::Answer>,
        _: synod_sim::Caller,
        _: Self::Call,
    ) {
    }
    fn output(&mut self, _: &mut synod_sim::replicated::Port<'_, I, Self::Answer>, _: O) {}
}

impl synod_store_core::Disk for Minimal {
    fn get(&self, _: &[u8]) -> Result<Option<impl AsRef<[u8]>>, synod_store_core::Fault> {
        Ok(None::<Vec<u8>>)
    }
    fn scan(
        &self,
        _: std::ops::Range<Vec<u8>>,
        _: &mut synod_store_core::Visitor<'_>,
    ) -> Result<(), synod_store_core::Fault> {
        unreachable!()
    }
    fn set(&mut self, _: &[u8], _: Option<&[u8]>) -> Result<(), synod_store_core::Fault> {
        unreachable!()
    }
    fn sync(&mut self) -> Result<(), synod_store_core::Fault> {
        unreachable!()
    }
}

impl synod_wal::disk::Disk for Minimal {
    fn path(&self) -> &std::path::Path {
        unreachable!()
    }
    fn list(&self) -> std::io::Result<Vec<String>> {
        unreachable!()
    }
    fn open(&self, _: &str) -> std::io::Result<Box<dyn synod_wal::disk::DiskFile>> {
        unreachable!()
    }
    fn create(&self, _: &str) -> std::io::Result<Box<dyn synod_wal::disk::DiskFile>> {
        unreachable!()
    }
    fn rename(&self, _: &str, _: &str) -> std::io::Result<()> {
        unreachable!()
    }
    fn remove(&self, _: &str) -> std::io::Result<()> {
        unreachable!()
    }
    fn sync(&self) -> std::io::Result<()> {
        unreachable!()
    }
    fn free_bytes(&self) -> std::io::Result<u64> {
        unreachable!()
    }
}

impl synod_wal::disk::DiskFile for Minimal {
    fn size_bytes(&self) -> std::io::Result<u64> {
        unreachable!()
    }
    fn read_at(&self, _: &mut [u8], _: u64) -> std::io::Result<()> {
        unreachable!()
    }
    fn write_at(&self, _: &[u8], _: u64) -> std::io::Result<()> {
        unreachable!()
    }
    fn allocate(&self, _: u64) -> std::io::Result<()> {
        unreachable!()
    }
    fn sync(&self) -> std::io::Result<()> {
        unreachable!()
    }
}
