//! An entry of a history: a client's request and response, with their times.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// An operation of one client. All times in a history come from one clock, in any unit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation<I, O> {
    /// The client id. Implies no order, because a client may have many operations in flight.
    pub client: u64,
    /// The time of the invocation.
    pub invoked: u64,
    /// The request.
    pub input: I,
    /// The response. `None` means that the outcome is unknown: the operation may take effect at any
    /// time after `invoked`, or never.
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    pub returned: Option<Return<O>>,
}

/// The end of an operation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Return<O> {
    /// The time at which the response arrived.
    pub at: u64,
    /// The response.
    pub output: O,
}

impl<I, O> Operation<I, O> {
    /// Creates an operation that was invoked at the start of `time` and returned `output` at its
    /// end.
    pub fn returned(client: u64, time: RangeInclusive<u64>, input: I, output: O) -> Self {
        let returned = Some(Return { at: *time.end(), output });
        Self { client, invoked: *time.start(), input, returned }
    }

    pub fn unknown(client: u64, invoked: u64, input: I) -> Self {
        Self { client, invoked, input, returned: None }
    }

    pub fn output(&self) -> Option<&O> {
        self.returned.as_ref().map(|returned| &returned.output)
    }
}

impl<I: fmt::Display, O: fmt::Display> fmt::Display for Operation<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.returned {
            Some(Return { at, output }) => {
                let (from, input, client) = (self.invoked, &self.input, self.client);
                write!(f, "{from}..{at} client {client}: {input} -> {output}")
            }
            None => {
                write!(f, "{}.. client {}: {} -> unknown", self.invoked, self.client, self.input)
            }
        }
    }
}
