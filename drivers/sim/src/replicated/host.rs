//! A replica's access to its node as a trait object, so that one replica serves all kinds of log.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Index, LogRecord, Output, Request, StateMachine};
use synod_engine::{Blob, Incarnation, Input, NodeId, TaskId, Token};

use super::{Answer, Log};
use crate::{App, AppContext, Caller, Pieces, Rng};

/// The [`AppContext`] of an app above a replicated log.
pub trait Host {
    fn node(&self) -> NodeId;
    fn start_count(&self) -> u32;
    fn now(&self) -> Duration;
    fn rng(&mut self) -> &mut Rng;
    fn disk_is_full(&self) -> bool;
    fn blob(&self, blob: Blob) -> Option<&Pieces>;
    fn write_blob(&mut self, pieces: Vec<Bytes>) -> Blob;
    fn contacts(&mut self, contacts: &mut dyn Iterator<Item = (NodeId, Incarnation)>);
    fn request(&mut self, token: Token, request: Request);
    fn alarm(&mut self, after: Duration, tag: u64);
    fn reached(&mut self, point: &'static str);
    fn violated(&mut self, invariant: &'static str, detail: String);
    fn cancel(&mut self, token: Token);
    fn report_applied(&mut self, index: Index);
    fn finish_task(&mut self, id: TaskId, output: Output);
    fn finish_task_after(&mut self, after: Duration, id: TaskId, output: Output);
    fn read_log(&self, first: u64, last: u64) -> Output;
}

/// The [`AppContext`] of an app that contains a replica of `S` and passes on its answers.
pub(super) trait ClientHost<S: StateMachine>: Host {
    fn answer(&mut self, caller: Caller, answer: Answer<S::Response, S::Answer>);
}

impl<S, E, A> ClientHost<S> for AppContext<'_, E, A>
where
    S: StateMachine,
    E: Log,
    A: App<E, Answer: From<Answer<S::Response, S::Answer>>>,
{
    fn answer(&mut self, caller: Caller, answer: Answer<S::Response, S::Answer>) {
        self.answer(caller, answer.into());
    }
}

impl<E: Log, A: App<E>> Host for AppContext<'_, E, A> {
    fn node(&self) -> NodeId {
        self.node()
    }

    fn start_count(&self) -> u32 {
        self.start_count()
    }

    fn now(&self) -> Duration {
        self.now()
    }

    fn rng(&mut self) -> &mut Rng {
        self.rng()
    }

    fn disk_is_full(&self) -> bool {
        self.disk_is_full()
    }

    fn blob(&self, blob: Blob) -> Option<&Pieces> {
        self.blob(blob)
    }

    fn write_blob(&mut self, pieces: Vec<Bytes>) -> Blob {
        self.write_blob(pieces)
    }

    fn contacts(&mut self, contacts: &mut dyn Iterator<Item = (NodeId, Incarnation)>) {
        self.contacts(contacts);
    }

    fn request(&mut self, token: Token, request: Request) {
        self.request(token, request);
    }

    fn alarm(&mut self, after: Duration, tag: u64) {
        self.alarm(after, tag);
    }

    fn reached(&mut self, point: &'static str) {
        self.reached(point);
    }

    fn violated(&mut self, invariant: &'static str, detail: String) {
        self.violated(invariant, detail);
    }

    fn cancel(&mut self, token: Token) {
        self.submit(Input::Cancel(token));
    }

    fn report_applied(&mut self, index: Index) {
        self.submit(Input::Applied(index.0));
    }

    fn finish_task(&mut self, id: TaskId, output: Output) {
        self.submit(Input::TaskDone { id, output });
    }

    fn finish_task_after(&mut self, after: Duration, id: TaskId, output: Output) {
        self.submit_after(after, Input::TaskDone { id, output });
    }

    fn read_log(&self, first: u64, last: u64) -> Output {
        let Some(records) = self.records(first, last) else { return Output::LogFailed };
        Output::Log(records.iter().filter_map(LogRecord::entries).cloned().collect())
    }
}
