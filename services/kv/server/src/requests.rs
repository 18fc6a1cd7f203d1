//! Turns a client's bytes into calls to the node.
//!
//! Cheap requests with small replies are submitted immediately. The others wait in the connection's
//! [`Queue`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use synod_client::wire::FromClient;
use synod_cluster::founding::FOUNDERS_PREFIX;
use synod_consensus::{Change, Refusal};
use synod_kv_core::Demand;
use synod_kv_core::limits::{MAX_COMMAND_BYTES, MAX_KEY_BYTES};
use synod_kv_core::message::{Command, Op, Query};
use synod_kv_core::wire::{
    self, Ended, Goodbye, Outcome, Request, WatchMessage, write_watch_message,
};
use synod_runtime::{Call, Operation};

use crate::admin;
use crate::admission::Admitted;
use crate::connection::End;
use crate::input::Input;
use crate::mvcc;
use crate::outbox::{Outbox, ReplyTo};
use crate::permit::Permit;
use crate::queue::{Ask, Asked, Queue};
use crate::removal;
use crate::server::Shared;
use crate::watched::{Question, Watched};
use crate::watches::Watches;

/// Longest request: the longest command that the store takes.
pub(crate) const MAX_REQUEST_BYTES: usize = MAX_COMMAND_BYTES;

/// Refreshes the client's permissions, and ends watches that are no longer permitted.
pub(crate) fn follow_rights(permit: &mut Permit, watches: &mut Watches, output: &mut Vec<u8>) {
    if permit.caller.refresh() {
        watches.retain(|keys| permit.watch(keys), output);
    }
}

/// Handles all complete requests in `input`.
pub(crate) fn submit(
    shared: &Shared,
    outbox: &Arc<Outbox>,
    permit: &mut Permit,
    watches: &mut Watches,
    queue: &mut Queue,
    input: &mut Input,
    output: &mut Vec<u8>,
) -> Result<(), End> {
    follow_rights(permit, watches, output);
    let mut calls = Vec::new();
    let mut tasks = Vec::new();
    let mut others = Vec::new();
    let mut queued = 0;
    // The empty store of a node that has founded nothing is no stale copy of any cluster's.
    let has_fault =
        shared.handle.health().fault().is_some() || shared.handle.node().founding().is_pending();
    let mut wait = |id, ask| {
        queued += 1;
        queue.push(Asked { id, ask });
    };
    let garbled = loop {
        let Request { id, ask } = match next_request(shared, outbox, permit, input) {
            Ok(Some(request)) => request,
            Ok(None) => break None,
            Err(goodbye) => break Some(goodbye),
        };
        if let Err(denial) = permit.check(&ask) {
            others.push((id, Outcome::Denied(denial.to_string())));
            continue;
        }
        match ask {
            // No reply makes a client move its watch, but the end of the connection does.
            wire::Ask::Watch(_) if has_fault => break Some(Goodbye::ShuttingDown),
            _ if has_fault && uses_keys(&ask) => others.push((id, send_elsewhere(shared, outbox))),
            wire::Ask::Write(command) => match route_write(shared, permit, &command) {
                Route::Propose(command, held) => calls.push(propose(outbox, id, command, held)),
                Route::Queue(ask) => wait(id, ask),
                Route::Run(task) => tasks.push((id, task)),
                Route::Refuse(outcome) => others.push((id, *outcome)),
            },
            wire::Ask::Evaluate { read, at_least } => {
                wait(id, mvcc::route_read(read, at_least, &permit.caller));
            }
            wire::Ask::Read(query) | wire::Ask::Stale { query, .. } if has_long_key(&query) => {
                let what = format!("a key has at most {MAX_KEY_BYTES} bytes");
                others.push((id, Outcome::BadRequest(what)));
            }
            wire::Ask::Read(query) => {
                wait(id, Ask::Read { query: Question::Plain(query), at_least: 0, is_local: false });
            }
            wire::Ask::Stale { query, at_least } => {
                wait(id, Ask::Read { query: Question::Plain(query), at_least, is_local: true });
            }
            wire::Ask::Operate(operation) => {
                calls.extend(operate(shared, outbox, permit, id, operation));
            }
            wire::Ask::Watch(watch) => begin_watch(permit, watches, id, watch, output),
            wire::Ask::Cancel => watches.cancel(id, output),
            wire::Ask::Status => others.push((id, Outcome::Status(shared.report()))),
            wire::Ask::Services => others.push((id, Outcome::Services(shared.services()))),
        }
    };
    let requests = (calls.len() + tasks.len() + others.len()) as u32 + queued;
    if requests > 0 {
        shared.metrics.requests.inc_by(requests.into());
        outbox.expect(requests);
        shared.handle.call_all(calls);
        for (id, task) in tasks {
            let reply = ReplyTo::client(outbox.clone(), id);
            synod_io::task::spawn_tolerant(task.run(shared.store(), reply));
        }
        for (id, outcome) in others {
            outbox.answer(id, outcome);
        }
    }
    garbled.map_or(Ok(()), |goodbye| Err(End::Part(goodbye)))
}

/// Takes the next complete request from `input`. Starts the admin requests before it.
fn next_request(
    shared: &Shared,
    outbox: &Arc<Outbox>,
    permit: &Permit,
    input: &mut Input,
) -> Result<Option<Request>, Goodbye> {
    loop {
        let message = FromClient::read(&mut input.bytes, MAX_REQUEST_BYTES);
        match message.map_err(|garbled| Goodbye::Malformed(garbled.to_string()))? {
            Some(FromClient::Request(request)) => return Ok(Some(request)),
            Some(FromClient::Admin(request)) if outbox.expect_admin() => {
                admin::spawn(shared, outbox, &permit.caller, &request);
            }
            Some(_) => return Err(Goodbye::Malformed("two admin requests at once".into())),
            None => return Ok(None),
        }
    }
}

/// The next page of a range may start at one of the longer keys that `mvcc` allows.
fn has_long_key(query: &Query) -> bool {
    query.longest_key_bytes() > MAX_KEY_BYTES && !matches!(query, Query::Range { .. })
}

/// Whether a request reads or writes keys. Operators need the others also at a node with a fault.
fn uses_keys(ask: &wire::Ask) -> bool {
    use wire::Ask::{Evaluate, Read, Stale, Write};
    matches!(ask, Write(_) | Read(_) | Stale { .. } | Evaluate { .. })
}

/// The refusal of a node with a fault. Clients then turn to another node.
fn send_elsewhere(shared: &Shared, outbox: &Outbox) -> Outcome {
    let leader = shared.handle.status().log.leader.filter(|leader| *leader != shared.node);
    outbox.refused(Refusal::NotLeader { leader })
}

/// The way in which a write reaches the log.
pub(crate) enum Route {
    Propose(Bytes, Admitted),
    Queue(Ask),
    /// A cheap task, which starts at once.
    Run(Box<mvcc::Task>),
    Refuse(Box<Outcome>),
}

impl Route {
    pub(crate) fn invalid(why: &str) -> Self {
        Self::Refuse(Box::new(Outcome::BadRequest(why.to_owned())))
    }
}

#[inline]
fn route_write(shared: &Shared, permit: &mut Permit, command: &[u8]) -> Route {
    if wire::is_for_hosts(command) {
        return Route::invalid("clients may not send ticks");
    }
    let quota = shared.handle.memory();
    let unveiled = permit.unveiled(command);
    if wire::is_mvcc_write(command) {
        return mvcc::route_write(unveiled, &permit.caller, quota, &shared.feed);
    }
    match mvcc::route(unveiled, Demand::of_command(command), BTreeSet::new(), &permit.caller, quota)
    {
        Route::Refuse(_) if stores_founders(shared, command) => {
            Route::Propose(permit.unveiled(command), Admitted::default())
        }
        route => route,
    }
}

/// Whether `command` stores the founding members of a service that this node waits to begin. It is
/// exempt from the quota, like a change of members, and adds one small key for each service.
fn stores_founders(shared: &Shared, command: &[u8]) -> bool {
    const MAX_BYTES: usize = 64 << 10;
    if command.len() <= MAX_BYTES
        && let Ok(Command::Write { op: Op::Cas { key, .. }, .. }) = synod_codec::decode(command)
        && let Some(name) = key.strip_prefix(FOUNDERS_PREFIX.as_bytes())
    {
        let mut waiting =
            shared.services().into_iter().filter(|service| service.log.members.is_empty());
        return waiting.any(|service| service.name.as_bytes() == name);
    }
    false
}

/// Submits queued requests while the window and the outbox have room.
pub(crate) fn hand_over(shared: &Shared, outbox: &Arc<Outbox>, queue: &mut Queue) {
    let mut calls = Vec::new();
    while outbox.has_room()
        && let Some(asked) = queue.next(outbox.active_weight())
    {
        let weight = asked.weight();
        let Asked { id, ask } = asked;
        let reply = |at_least| ReplyTo::weighty(outbox.clone(), id, at_least, weight);
        calls.push(match ask {
            Ask::Read { query, at_least, is_local: false } => {
                Call::Read { query, reply: reply(at_least) }
            }
            Ask::Read { query, at_least, is_local: true } => {
                Call::Local { query, reply: reply(at_least) }
            }
            Ask::Task(task) => {
                let reply = reply(task.at_least());
                synod_io::task::spawn_tolerant(task.run(shared.store(), reply));
                continue;
            }
        });
    }
    if !calls.is_empty() {
        shared.handle.call_all(calls);
    }
}

fn propose(
    outbox: &Arc<Outbox>,
    id: u64,
    command: Bytes,
    admitted: Admitted,
) -> Call<Watched, ReplyTo> {
    Call::Propose { command, reply: ReplyTo::client(outbox.clone(), id).holding(admitted) }
}

/// Returns the call for an operation, unless a task must check it first.
fn operate(
    shared: &Shared,
    outbox: &Arc<Outbox>,
    permit: &Permit,
    id: u64,
    operation: wire::Operation,
) -> Option<Call<Watched, ReplyTo>> {
    let operation = match operation {
        wire::Operation::Change { changes, accepts_loss: false }
            if changes.iter().any(|change| matches!(change, Change::Remove(_))) =>
        {
            removal::spawn(shared, outbox, &permit.caller, id, changes);
            return None;
        }
        wire::Operation::Change { changes, .. } => Operation::Change(changes),
        wire::Operation::Transfer { to } => Operation::Transfer(to),
    };
    Some(Call::Operate { operation, reply: ReplyTo::client(outbox.clone(), id) })
}

fn begin_watch(
    permit: &Permit,
    watches: &mut Watches,
    id: u64,
    watch: wire::Watch,
    output: &mut Vec<u8>,
) {
    match permit.watch(&watch.keys) {
        Ok(()) => watches.begin(id, watch, output),
        Err(denial) => {
            let ended = WatchMessage::Ended(Ended::BadRequest(denial.to_string()));
            write_watch_message(id, &ended, output);
        }
    }
}
