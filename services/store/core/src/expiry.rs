//! Calls and answers with expiry. They wrap [`Call`] and [`Answer`], whose fields are fixed.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_error::{ErrorMessage, message};

use crate::{Answer, Call, Entry, Error, Operation};

const MAX_TTL_YEARS: u64 = 100;
const MAX_TTL: Duration = Duration::from_hours(MAX_TTL_YEARS * 8_766);

/// The end of the year 9999, the last time that RFC 3339 can express.
const MAX_DEADLINE_MS: u64 = 253_402_300_799_999;

/// The rule that gives a written value its deadline.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expiry {
    /// The value gets the time to live of its keyspace, if that has one.
    #[default]
    KeyspaceDefault,
    /// The value never expires, even in a keyspace with a default.
    Never,
    /// The value expires this long after a node receives the write: 1 ms to 100 years.
    After(Duration),
    /// The value expires at this time, in milliseconds since 1970. With a time in the past, the
    /// write acts as a deletion.
    AtUnixMs(u64),
}

/// The time at which a value expires.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deadline {
    /// Milliseconds since 1970.
    pub unix_ms: u64,
    /// The time that was left when the value was read, by the clock of the answering node.
    pub remaining_ms: u64,
}

/// A call, with the expiry of the value that it writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimedCall {
    pub call: Call,
    /// Must be the default unless the call writes a value.
    pub expiry: Expiry,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimedAnswer {
    pub answer: Answer,
    /// For each entry, the deadline of each of its values; `None` if a value never expires.
    pub deadlines: Vec<Vec<Option<Deadline>>>,
}

/// Checks a time to live, and returns it in milliseconds.
pub(crate) fn check_ttl(ttl: Duration) -> Result<u64, ErrorMessage> {
    match (Duration::from_millis(1)..=MAX_TTL).contains(&ttl) {
        true => Ok(ttl.as_millis() as u64),
        false => Err(message!("a time to live is between 1 ms and {MAX_TTL_YEARS} years")),
    }
}

impl Expiry {
    /// Checks the limits.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the limit.
    pub fn check(self) -> Result<(), Error> {
        match self {
            Self::After(ttl) => check_ttl(ttl).map(drop).map_err(|why| Error::Invalid(why.into())),
            Self::AtUnixMs(unix_ms) if unix_ms > MAX_DEADLINE_MS => {
                Err(Error::Invalid("a deadline is in the year 9999 at the latest".into()))
            }
            Self::KeyspaceDefault | Self::Never | Self::AtUnixMs(_) => Ok(()),
        }
    }
}

impl TimedCall {
    pub fn new(call: Call, expiry: Expiry) -> Self {
        Self { call, expiry }
    }

    /// Like [`Call::check`], and checks the expiry too.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the limit.
    pub fn check(&self) -> Result<usize, Error> {
        let writes_value = matches!(self.call.operation, Operation::Put { value: Some(_), .. });
        if !writes_value && self.expiry != Expiry::KeyspaceDefault {
            return Err(Error::Invalid("only the write of a value takes an expiry".into()));
        }
        self.expiry.check()?;
        self.call.check()
    }
}

impl From<Call> for TimedCall {
    fn from(call: Call) -> Self {
        Self::new(call, Expiry::KeyspaceDefault)
    }
}

impl TimedAnswer {
    /// The media type of a list of these answers in HTTP.
    pub const MEDIA_TYPE: &str = "application/vnd.synod.timed-answers";

    /// Each entry, with the deadlines of its values.
    pub fn entries(&self) -> impl Iterator<Item = (&Entry, &[Option<Deadline>])> {
        self.answer.entries.iter().zip(self.deadlines.iter().map(Vec::as_slice))
    }

    pub fn has_deadlines(&self) -> bool {
        self.deadlines.iter().flatten().any(Option::is_some)
    }
}
