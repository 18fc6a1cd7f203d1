//! The operations of a run's clients, with their outcomes.

use serde_json::Value;

use crate::message::{describe, kind};

/// The error codes that promise that a request had no effect.
const DEFINITE_CODES: [u64; 9] = [1, 10, 11, 12, 14, 20, 21, 22, 30];
pub(crate) const KEY_DOES_NOT_EXIST: u64 = 20;
pub(crate) const PRECONDITION_FAILED: u64 = 22;

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    /// The index of the client, counted from 0.
    pub(crate) client: usize,
    /// The node that got the request, or its last retry.
    pub(crate) node: usize,
    pub(crate) request: Value,
    /// Whether the request was sent after all faults had ended, to read the final state.
    pub(crate) is_final: bool,
    pub(crate) invoked: Instant,
    /// When the client stopped waiting.
    pub(crate) ended: Option<Instant>,
    pub(crate) reply: Option<Value>,
}

/// A point in a run. Checkers compare steps, because many steps share one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instant {
    pub(crate) step: usize,
    pub(crate) time_us: u64,
}

impl Operation {
    pub(crate) fn kind(&self) -> &str {
        kind(&self.request)
    }

    /// The reply, unless it is an error.
    pub(crate) fn success(&self) -> Option<&Value> {
        self.reply.as_ref().filter(|reply| kind(reply) != "error")
    }

    pub(crate) fn error_code(&self) -> Option<u64> {
        self.reply.as_ref().filter(|reply| kind(reply) == "error")?["code"].as_u64()
    }

    /// Whether the operation certainly had no effect.
    pub(crate) fn is_refused(&self) -> bool {
        self.error_code().is_some_and(|code| DEFINITE_CODES.contains(&code))
    }

    /// Whether the service did its work. A missing key and a failed comparison are answers, but
    /// only to requests that read or compare. The workload's check must then verify them.
    pub(crate) fn is_served(&self) -> bool {
        match (self.kind(), self.error_code()) {
            ("read" | "get" | "cas", Some(KEY_DOES_NOT_EXIST))
            | ("cas", Some(PRECONDITION_FAILED)) => self.request.get("key").is_some(),
            _ => self.success().is_some(),
        }
    }

    /// The step at which the client stopped waiting, or the largest number if it still waits.
    pub(crate) fn end_step(&self) -> usize {
        self.ended.map_or(usize::MAX, |ended| ended.step)
    }

    pub(crate) fn describe(&self) -> String {
        let reply = self.reply.as_ref().map_or("no answer".into(), |reply| describe(reply, 120));
        let request = describe(&self.request, 120);
        format!("c{} to n{}: {request} → {reply}", self.client + 1, self.node)
    }
}

/// The successful operations of one kind, each with its index in the history and its reply.
pub(crate) fn successes<'a>(
    history: &'a [Operation],
    kind: &'a str,
) -> impl Iterator<Item = (usize, &'a Operation, &'a Value)> {
    let of_kind = history.iter().enumerate().filter(move |(_, operation)| operation.kind() == kind);
    of_kind.filter_map(|(index, operation)| Some((index, operation, operation.success()?)))
}
