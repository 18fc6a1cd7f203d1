//! A client of the GFS model. It runs one request at a time.

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{NodeId, SmallSet};

use super::master::{LEASE, LOG, TABLE};
use super::message::{Handle, Id, Message, Operation, Outcome, Query, primary};
use super::node::{Context, MASTER, SERVERS, Timer};

/// Longer than the primary's wait for its secondaries, so that its error arrives first.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);
const MAX_FAILURES: u32 = 3;

#[derive(Clone, Debug)]
pub(super) struct Client {
    node: NodeId,
    running: Option<Running>,
    /// The last request that has ended, and its result.
    last: Option<(Operation, String)>,
}

#[derive(Clone, Debug)]
struct Running {
    id: Id,
    operation: Operation,
    failures: u32,
    /// The chunk that the master has named in this attempt.
    handle: Option<Handle>,
    /// The servers that have the data of this attempt.
    pushed: SmallSet<NodeId>,
}

impl Client {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, running: None, last: None }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn view(&self) -> Value {
        let running = self.running.as_ref().map(|running| &running.operation);
        let last = self.last.as_ref().filter(|_| running.is_none());
        json!({
            "role": "client",
            "state": if self.is_busy() { "waiting" } else { "idle" },
            "request": running.or(last.map(|(operation, _)| operation)).map(ToString::to_string),
            "result": last.map(|(_, result)| result),
        })
    }

    pub(super) fn begin(&mut self, context: &mut Context<'_>, request: u64, operation: Operation) {
        let id = Id { client: self.node, request, attempt: 0 };
        let pushed = SmallSet::new();
        self.running = Some(Running { id, operation, failures: 0, handle: None, pushed });
        self.ask_master(context, None);
    }

    /// Begins the next attempt with step 1.
    fn ask_master(&mut self, context: &mut Context<'_>, full: Option<Handle>) {
        let Some(running) = &mut self.running else { return };
        running.id.attempt += 1;
        running.handle = None;
        running.pushed.clear();

        // A change of the namespace may have to wait until a lease expires.
        let (query, timeout) = match running.operation.clone() {
            Operation::Mutate { offset, .. } => {
                let path = if offset.is_some() { TABLE } else { LOG };
                (Query::Locate { path, full }, ATTEMPT_TIMEOUT)
            }
            Operation::Snapshot { from, to } => (Query::Snapshot { from, to }, 2 * LEASE),
            Operation::Create(path) => (Query::Create(path), 2 * LEASE),
        };
        context.send(MASTER, Message::Ask(running.id, query));
        context.set_timer(Timer::Timeout, timeout);
    }

    pub(super) fn retry(&mut self, context: &mut Context<'_>, reason: &str) {
        let Some(running) = &mut self.running else { return };
        running.failures += 1;
        if running.failures == MAX_FAILURES {
            return self.end(context, "gave up".into());
        }
        context.emit(format!("{reason}, and tried again"));
        self.ask_master(context, None);
    }

    pub(super) fn receive(&mut self, context: &mut Context<'_>, from: NodeId, message: Message) {
        let Some(running) = &mut self.running else { return };
        match (message, &running.operation) {
            (Message::Located(id, handle), Operation::Mutate { value, .. }) if id == running.id => {
                // Data goes to the nearest server, which need not be the primary (§3.2).
                running.handle = Some(handle);
                context.send(SERVERS[0], Message::Push(id, value.clone()));
                context.emit(format!("pushed {value} to {}, the nearest replica", SERVERS[0]));
            }
            (Message::Pushed(id), Operation::Mutate { offset, .. }) if id == running.id => {
                running.pushed.insert(from);
                if let Some(handle) =
                    running.handle.filter(|_| running.pushed.len() == SERVERS.len())
                {
                    context.send(primary(handle), Message::Write { id, handle, offset: *offset });
                    context.emit(
                        "knew that all replicas have the data, and asked the primary to apply it"
                            .into(),
                    );
                }
            }
            (Message::Reply(id, outcome), _) if id == running.id => match outcome {
                Outcome::Full(handle) => {
                    context.emit(format!("learned that {outcome}, and asked for the next chunk"));
                    self.ask_master(context, Some(handle));
                }
                Outcome::Failed(reason) => self.retry(context, &format!("learned that {reason}")),
                Outcome::Stored { .. } | Outcome::Done | Outcome::Refused(_) => {
                    self.end(context, outcome.to_string());
                }
            },
            _ => {}
        }
    }

    fn end(&mut self, context: &mut Context<'_>, result: String) {
        let Some(Running { operation, .. }) = self.running.take() else { return };
        context.cancel_timer(Timer::Timeout);
        context.emit(format!("ended its request: {result}"));
        self.last = Some((operation, result));
    }
}
