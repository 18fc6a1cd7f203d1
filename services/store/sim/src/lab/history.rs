//! The requests that the user has submitted: which copies each one counted, and whether each read
//! was regular. The values are `v1`, `v2` and so on.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use synod_check::Return;
use synod_check::regular::{Act, Input, Output, Recorded, check};
use synod_engine::{NodeId, SmallSet, Token, Violation};
use synod_error::{ErrorMessage, bail};
use synod_sim::{ClientId, Entry, Outside, Workload};
use synod_store_core::{Error, Event, Job, Message, Operation, Outcome, TimedAnswer};

use crate::machine::{Machine, Node};

pub(super) const KEY: &str = "x";
pub(super) const REGULAR: &str = "reads are regular";
/// Maximum number of requests. The check of each read takes time quadratic in their number.
const MAX_REQUESTS: usize = 300;
const SHOWN_REQUESTS: usize = 5;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Read,
    /// A write that replaces the values of R copies.
    Write,
    /// A write that replaces the values of the last read.
    Update,
}

struct Request {
    node: NodeId,
    quorum: u8,
    call: Recorded,
    /// The nodes that had answered when the coordinator answered the client.
    counted: SmallSet<NodeId>,
    is_answered: bool,
    is_stale: bool,
    error: Option<Error>,
}

#[derive(Default)]
pub(super) struct History {
    /// The index of a request is its client id.
    requests: Vec<Request>,
    /// The request that each job belongs to, by coordinator and job id.
    jobs: BTreeMap<(NodeId, u64), usize>,
    /// The context and the values of the last read.
    last_read: Option<(String, Vec<u64>)>,
    last_value: u64,
    /// A logical clock that orders invocations and responses, which may share a virtual time.
    clock: u64,
}

pub(super) fn numbers<'a, T: AsRef<[u8]> + 'a>(values: impl Iterator<Item = &'a T>) -> Vec<u64> {
    values.filter_map(|value| str::from_utf8(value.as_ref()).ok()?[1..].parse().ok()).collect()
}

pub(super) fn names(numbers: &[u64]) -> Vec<String> {
    numbers.iter().map(|number| format!("v{number}")).collect()
}

impl Request {
    fn written(&self) -> Option<u64> {
        let Act::Write { value, .. } = self.call.input.act else { return None };
        value
    }

    fn to_json(&self) -> Value {
        let outcome = match (&self.error, &self.call.returned) {
            (Some(Error::Unknown(_)), _) => "unknown",
            (Some(_), _) => "refused",
            (None, None) => "pending",
            (None, Some(_)) if self.written().is_some() => "acknowledged",
            (None, Some(_)) if self.is_stale => "stale",
            (None, Some(_)) => "current",
        };
        let read = self.call.returned.iter().flat_map(|end| end.output.0.iter().copied());
        let values: Vec<u64> = self.written().into_iter().chain(read).collect();
        json!({
            "kind": if self.written().is_some() { "write" } else { "read" },
            "node": self.node,
            "quorum": self.quorum,
            "values": names(&values),
            "counted": self.counted,
            "outcome": outcome,
            "error": self.error.as_ref().map(ToString::to_string),
        })
    }
}

impl History {
    /// Records a new request. Returns its client id and its operation.
    pub(super) fn begin(
        &mut self,
        node: NodeId,
        kind: Kind,
        quorum: u8,
    ) -> Result<(u32, Operation), ErrorMessage> {
        if self.requests.len() > MAX_REQUESTS {
            bail!("a run has at most {MAX_REQUESTS} requests; start a new one");
        }
        let (context, replaces) = match kind {
            Kind::Update => Some(self.last_read.clone().ok_or("read the key first")?).unzip(),
            Kind::Read | Kind::Write => (None, None),
        };
        let (operation, act) = if kind == Kind::Read {
            (Operation::Get(KEY.into()), Act::Read)
        } else {
            self.last_value += 1;
            let value = Some(format!("v{}", self.last_value).into());
            let act = Act::Write { value: Some(self.last_value), replaces };
            (Operation::Put { key: KEY.into(), value, context }, act)
        };
        self.clock += 1;
        let index = self.requests.len() as u32;
        // Every request is held to the guarantee of overlapping quorums, to show where it fails.
        let call =
            Recorded::unknown(index.into(), self.clock, Input { key: 0, act, overlaps: true });
        let (counted, is_answered, is_stale, error) = Default::default();
        self.requests.push(Request { node, quorum, call, counted, is_answered, is_stale, error });
        Ok((index, operation))
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.requests.iter().any(|request| request.call.returned.is_none())
    }

    /// The latest requests, without the write that prepared the run.
    pub(super) fn recent(&self) -> Vec<Value> {
        let first = self.requests.len().saturating_sub(SHOWN_REQUESTS).max(1);
        self.requests.iter().skip(first).map(Request::to_json).collect()
    }

    /// Follows the messages of the requests, to learn which copies each one counts.
    pub(super) fn observe(&mut self, entry: &Entry<Node>) {
        match entry {
            Entry::Sent { from, message: Message::Ask { id, job, .. }, .. } => {
                let is_source = |request: &Request| match (job, request.written()) {
                    (Job::Read(_), None) => true,
                    (Job::Merge(rows), Some(value)) => {
                        rows.iter().any(|(_, row)| numbers(row.siblings()).last() == Some(&value))
                    }
                    _ => false,
                };
                let is_open = |request: &Request| request.node == *from && !request.is_answered;
                let mut requests = self.requests.iter();
                if let Some(index) = requests.rposition(|open| is_open(open) && is_source(open)) {
                    self.jobs.insert((*from, *id), index);
                }
            }
            Entry::Delivered { from, to, message: Message::Reply(id, outcome), .. } => {
                let request = self.jobs.get(&(*to, *id)).map(|index| &mut self.requests[*index]);
                if let Some(request) = request.filter(|request| !request.is_answered)
                    && !matches!(outcome, Outcome::Refused(_))
                {
                    request.counted.insert(*from);
                }
            }
            Entry::Emitted { event: Event::Answered(Token(token), answer), .. } => {
                let request = &mut self.requests[*token as u32 as usize];
                request.is_answered = true;
                // The coordinator asks its own disk without a message.
                if answer.is_ok() && request.counted.len() < request.quorum.into() {
                    request.counted.insert(request.node);
                }
            }
            Entry::Crashed { node, .. } => {
                let is_lost =
                    |request: &&mut Request| request.node == *node && !request.is_answered;
                for request in self.requests.iter_mut().filter(is_lost) {
                    request.is_answered = true;
                    request.error = Some(Error::Unknown(format!("node {} crashed", node.0)));
                }
            }
            _ => {}
        }
    }

    /// Checks the read with this index against all writes that may have taken effect.
    fn check_read(&self, index: usize, shown: &str) -> Result<(), Violation> {
        let read = &self.requests[index];
        let writes = self.requests.iter().filter(|request| {
            request.written().is_some() && matches!(request.error, None | Some(Error::Unknown(_)))
        });
        let calls = writes.clone().chain([read]).map(|request| request.call.clone());
        check(&calls.collect::<Vec<_>>()).map_err(|_| {
            let is_before = |end: &Return<Output>| end.at < read.call.invoked;
            let earlier =
                writes.filter(|write| write.call.returned.as_ref().is_some_and(is_before));
            let earlier = names(&earlier.filter_map(Request::written).collect::<Vec<_>>());
            let latest = earlier[earlier.len().saturating_sub(2)..].join(" and ");
            let detail = format!(
                "a read through {} returned {shown} after the writes of {latest} were acknowledged",
                read.node
            );
            Violation { invariant: REGULAR, detail }
        })
    }
}

/// Receives the answers to the user's requests.
pub(super) struct Client(pub(super) Rc<RefCell<History>>);

impl Workload<Node, Machine> for Client {
    fn begin(&mut self, _: &mut Outside<'_, Node, Machine>) {}
    fn woken(&mut self, _: &mut Outside<'_, Node, Machine>, _: ClientId) {}

    fn answered(
        &mut self,
        outside: &mut Outside<'_, Node, Machine>,
        client: ClientId,
        _: u64,
        answer: Result<TimedAnswer, Error>,
    ) {
        let (history, index) = (&mut *self.0.borrow_mut(), client.0 as usize);
        let request = &mut history.requests[index];
        let entry = match answer {
            Ok(timed) => timed.answer.entries.into_iter().next(),
            Err(error) => {
                outside.narrate(format_args!("The client received an error"));
                return request.error = Some(error);
            }
        };
        history.clock += 1;
        let values = numbers(entry.iter().flat_map(|entry| &entry.values));
        request.call.returned = Some(Return { at: history.clock, output: Output(values.clone()) });
        let Some(entry) = entry else {
            let value = request.written().expect("only a write has no entry");
            return outside.narrate(format_args!("The client learned that v{value} is written"));
        };
        let shown = names(&values).join(" | ");
        history.last_read = Some((entry.context, values));
        match history.check_read(index, &shown) {
            Ok(()) => outside.narrate(format_args!("The client read {KEY} = {shown}")),
            Err(violation) => {
                history.requests[index].is_stale = true;
                outside.narrate(format_args!("The client read {KEY} = {shown}, which is stale"));
                outside.violated(violation);
            }
        }
    }
}
