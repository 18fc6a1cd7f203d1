//! The calls and replies of the key-value service's clients, checked for linearizability.

use serde_json::{Value, json};
use synod_check::registers::{Input, Output, Registers};
use synod_check::{DEFAULT_MAX_STEPS, Operation as Checked, Verdict, check};
use synod_engine::{NodeId, Violation};
use synod_sim::Entry;

use super::message::{Call, Operation, Reply};
use super::node::{Event, Node};

pub(super) const LINEARIZABLE: &str = "Linearizability";
pub(super) const AT_MOST_ONCE: &str = "Each write takes effect once";

#[derive(Default)]
pub(super) struct History {
    requests: Vec<Request>,
    /// Counts calls and replies. Several of them may share an instant of virtual time.
    clock: u64,
    /// The first violation of each invariant.
    pub(super) violations: Vec<Violation>,
}

struct Request {
    call: Call,
    called_at: u64,
    sends: u32,
    returned: Option<(u64, Reply)>,
    /// Whether this reply was the first that no order explains.
    is_wrong: bool,
}

impl Request {
    fn for_checker(&self) -> Checked<Input, Output> {
        let key = self.call.key.clone().into();
        let input = match self.call.operation.clone() {
            Operation::Put(value) => Input::Put { key, value: value.into() },
            Operation::Append(value) => Input::Append { key, value: value.into() },
            Operation::Get => Input::Get { key },
        };
        let client = self.call.client.0;
        let Some((at, reply)) = self.returned.clone() else {
            return Checked::unknown(client, self.called_at, input);
        };
        let output = match reply {
            Reply::Value(value) => Output::Value { value: value.map(Into::into), revision: None },
            Reply::Written | Reply::WrongLeader(_) => Output::Written { revision: None },
            Reply::NoSession => return Checked::unknown(client, self.called_at, input),
        };
        Checked::returned(client, self.called_at..=at, input, output)
    }
}

impl History {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn next_number(&self, client: NodeId) -> u64 {
        1 + self.requests.iter().filter(|request| request.call.client == client).count() as u64
    }

    pub(super) fn begin(&mut self, call: Call) {
        self.clock += 1;
        let called_at = self.clock;
        self.requests.push(Request { call, called_at, sends: 1, returned: None, is_wrong: false });
    }

    pub(super) fn observe(&mut self, entry: &Entry<Node>) {
        let Entry::Emitted { node, event } = entry else { return };
        match event {
            Event::Applied { call, is_repeat: true } => {
                let detail = format!("{node} executed {call} of {} twice", call.client);
                self.violated(AT_MOST_ONCE, detail);
            }
            Event::Resent(call, _) => self.request(call).sends += 1,
            Event::Returned(call, reply) => {
                self.clock += 1;
                self.request(call).returned = Some((self.clock, reply.clone()));
                if !self.has_violated(LINEARIZABLE) && !self.is_linearizable() {
                    self.request(call).is_wrong = true;
                    let detail = format!(
                        "no order of the requests explains that {call} of {node} returned {reply}"
                    );
                    self.violated(LINEARIZABLE, detail);
                }
            }
            Event::Applied { .. }
            | Event::Duplicate(_)
            | Event::Expired(_)
            | Event::Refused(_)
            | Event::Log(_) => {}
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let describe = |request: &Request| {
            json!({
                "client": request.call.client,
                "text": request.call.to_string(),
                "sends": request.sends,
                "reply": request.returned.as_ref().map(|(_, reply)| reply.to_string()),
                "is_wrong": request.is_wrong,
            })
        };
        self.requests.iter().map(describe).collect()
    }

    fn request(&mut self, call: &Call) -> &mut Request {
        let request = self.requests.iter_mut().find(|request| request.call == *call);
        request.expect("every call is recorded before it is sent")
    }

    fn is_linearizable(&self) -> bool {
        let operations: Vec<_> = self.requests.iter().map(Request::for_checker).collect();
        !matches!(check(&Registers, &operations, DEFAULT_MAX_STEPS), Verdict::Illegal(_))
    }

    fn has_violated(&self, invariant: &str) -> bool {
        self.violations.iter().any(|known| known.invariant == invariant)
    }

    fn violated(&mut self, invariant: &'static str, detail: String) {
        if !self.has_violated(invariant) {
            self.violations.push(Violation { invariant, detail });
        }
    }
}
