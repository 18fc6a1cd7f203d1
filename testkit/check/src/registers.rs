//! The model of a key-value store: each key is a register with put, append, delete,
//! compare-and-swap and get.
//!
//! Responses may carry revisions, which are then checked too. The writes of a key must take effect
//! in revision order, and a get must return the revision of the last write before it. Range
//! operations belong to [another model](crate::maps). Comparisons by revision are not supported, so
//! omit them.
//!
//! For fast checks, write values that do not contain each other (`[1]`, `[2]`, and so on) and
//! record revisions. Also use enough keys that each has few operations with an unknown outcome:
//! about ten are fine, fifty may be too many.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::text::{Key, Quoted};
use crate::versions::{Unclear, Versions};
use crate::{Model, Operation, text};

mod lenient;
mod versions;

#[derive(Clone, Copy, Debug, Default)]
pub struct Registers;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Input {
    #[serde(alias = "read")]
    Get {
        #[serde(default, with = "text")]
        key: Bytes,
    },
    #[serde(alias = "write")]
    Put {
        #[serde(default, with = "text")]
        key: Bytes,
        #[serde(with = "text")]
        value: Bytes,
    },
    /// Appends to the value. An absent key counts as empty.
    Append {
        #[serde(with = "text")]
        key: Bytes,
        #[serde(with = "text")]
        value: Bytes,
    },
    Delete {
        #[serde(with = "text")]
        key: Bytes,
    },
    /// Sets the value if the current value equals `expect`.
    Cas {
        #[serde(default, with = "text")]
        key: Bytes,
        /// The expected value. `None` means that the key must be absent.
        #[serde(with = "text::option")]
        expect: Option<Bytes>,
        #[serde(with = "text")]
        value: Bytes,
    },
}

/// A response to a register request. JSON `null` is parsed as a get that found no key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Output {
    Value {
        /// The value; `None`: no such key.
        #[serde(with = "text::option")]
        value: Option<Bytes>,
        /// The revision of the key's last change, if the key exists and the response includes it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<u64>,
    },
    /// The key was changed.
    Written {
        /// The revision of this change, if the response includes it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<u64>,
    },
    /// There was no such key to delete.
    Absent,
    /// The compare-and-swap found something else.
    Differs,
}

/// The model state of one key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Register {
    value: Option<Bytes>,
    /// The revision of the last change. A lower bound unless `exact` is set.
    revision: u64,
    exact: bool,
}

impl Model for Registers {
    type Input = Input;
    type Output = Output;
    type State = Register;
    type Key = Key;

    fn key(&self, input: &Input) -> Key {
        Key(input.key().clone())
    }

    fn initial(&self) -> Register {
        Register { value: None, revision: 0, exact: false }
    }

    fn step(&self, state: &Register, input: &Input, output: Option<&Output>) -> Option<Register> {
        let value = state.value.as_ref();
        let after = match input {
            Input::Get { .. } => return state.found(output),
            Input::Put { value, .. } => Some(value.clone()),
            Input::Append { value: tail, .. } => match value {
                Some(value) => Some([&value[..], &tail[..]].concat().into()),
                None => Some(tail.clone()),
            },
            Input::Delete { .. } if value.is_none() => return state.kept(output, &Output::Absent),
            Input::Delete { .. } => None,
            Input::Cas { expect, .. } if value != expect.as_ref() => {
                return state.kept(output, &Output::Differs);
            }
            Input::Cas { value, .. } => Some(value.clone()),
        };
        state.changed(after, output)
    }

    fn changes(&self, input: &Input, output: Option<&Output>) -> bool {
        let refused = matches!(output, Some(Output::Absent | Output::Differs));
        !refused && !matches!(input, Input::Get { .. })
    }

    fn covers(&self, wide: &Register, narrow: &Register) -> bool {
        wide == narrow
            || wide.value == narrow.value && !wide.exact && wide.revision <= narrow.revision
    }

    fn shows(&self, input: &Input, asked: &Input, answer: &Output) -> bool {
        let (Input::Put { value, .. } | Input::Append { value, .. } | Input::Cas { value, .. }) =
            input
        else {
            return false;
        };
        let seen = match (asked, answer) {
            (_, Output::Value { value: Some(seen), .. }) => seen,
            (Input::Cas { expect: Some(seen), .. }, Output::Written { .. }) => seen,
            _ => return false,
        };
        value.is_empty() || seen.windows(value.len()).any(|part| part == value)
    }

    fn leaves_signs(&self, input: &Input) -> bool {
        !matches!(input, Input::Get { .. } | Input::Delete { .. })
    }

    fn may_be_due_to(&self, asked: &Input, answer: Option<&Output>, write: &Input) -> bool {
        let found = match (asked, answer) {
            (Input::Put { .. } | Input::Append { .. }, _) => return false,
            (Input::Get { .. }, Some(Output::Value { value, .. })) => value,
            (Input::Cas { expect, .. }, None | Some(Output::Written { .. })) => expect,
            // Any other response may depend on any write.
            _ => return true,
        };
        match (found, write) {
            (None, _) => matches!(write, Input::Delete { .. }),
            (Some(_), Input::Get { .. } | Input::Delete { .. }) => false,
            // A value may have pieces that were appended.
            (
                Some(found),
                Input::Put { value, .. } | Input::Append { value, .. } | Input::Cas { value, .. },
            ) => value.is_empty() || found.windows(value.len()).any(|part| part == value),
        }
    }

    fn replaces(&self, input: &Input, output: &Output) -> bool {
        matches!(output, Output::Written { .. }) && !matches!(input, Input::Append { .. })
    }

    fn place(&self, _: &Input, output: &Output) -> Option<u64> {
        match output {
            Output::Written { revision } => *revision,
            Output::Value { .. } | Output::Absent | Output::Differs => None,
        }
    }

    fn versions(&self, operations: &[&Operation<Input, Output>]) -> Result<Versions, Unclear> {
        versions::versions(operations)
    }
}

impl Register {
    pub(crate) fn exists(&self) -> bool {
        self.value.is_some()
    }

    /// Returns the state after a get, or `None` if the response is impossible.
    pub(crate) fn found(&self, output: Option<&Output>) -> Option<Self> {
        let (value, revision) = match output {
            None => return Some(self.clone()),
            Some(Output::Value { value, revision }) => (value, revision),
            Some(Output::Written { .. } | Output::Absent | Output::Differs) => return None,
        };
        if *value != self.value {
            return None;
        }
        match revision {
            None => Some(self.clone()),
            Some(found) if self.exact => (*found == self.revision).then(|| self.clone()),
            Some(found) if *found < self.revision => None,
            Some(found) => Some(Self { value: value.clone(), revision: *found, exact: true }),
        }
    }

    /// Returns the unchanged state if the response is `expected` or unknown.
    fn kept(&self, output: Option<&Output>, expected: &Output) -> Option<Self> {
        output.is_none_or(|output| output == expected).then(|| self.clone())
    }

    /// Returns the state after a write of `value`, or `None` if the response is impossible.
    fn changed(&self, value: Option<Bytes>, output: Option<&Output>) -> Option<Self> {
        match output {
            None | Some(Output::Written { revision: None }) => {
                Some(Self { value, revision: self.revision + 1, exact: false })
            }
            Some(Output::Written { revision: Some(revision) }) => (*revision > self.revision)
                .then_some(Self { value, revision: *revision, exact: true }),
            Some(Output::Value { .. } | Output::Absent | Output::Differs) => None,
        }
    }
}

impl Input {
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Append { key, .. }
            | Self::Delete { key }
            | Self::Cas { key, .. } => key,
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get { key } => write!(f, "get {}", Quoted(key)),
            Self::Put { key, value } => write!(f, "put {} {}", Quoted(key), Quoted(value)),
            Self::Append { key, value } => write!(f, "append {} {}", Quoted(key), Quoted(value)),
            Self::Delete { key } => write!(f, "delete {}", Quoted(key)),
            Self::Cas { key, expect: Some(expect), value } => {
                write!(f, "cas {} {} {}", Quoted(key), Quoted(expect), Quoted(value))
            }
            Self::Cas { key, expect: None, value } => {
                write!(f, "cas {} absent {}", Quoted(key), Quoted(value))
            }
        }
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revision = match self {
            Self::Value { value, revision } => {
                match value {
                    Some(value) => write!(f, "{}", Quoted(value))?,
                    None => write!(f, "no such key")?,
                }
                revision
            }
            Self::Written { revision } => {
                write!(f, "written")?;
                revision
            }
            Self::Absent => return write!(f, "no such key"),
            Self::Differs => return write!(f, "differs"),
        };
        revision.map_or(Ok(()), |revision| write!(f, " at revision {revision}"))
    }
}

impl fmt::Debug for Register {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "the value {}", Quoted(value))?,
            None => write!(f, "no such key")?,
        }
        let bound = if self.exact { "" } else { " or above" };
        write!(f, " at revision {}{bound}", self.revision)
    }
}
