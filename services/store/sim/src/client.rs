//! Generates client calls, and translates them for the history checker.

use std::collections::BTreeMap;

use synod_check::regular::{Act, Input, Output};
use synod_sim::Rng;
use synod_store_core::{Answer, Call, DEFAULT_KEYSPACE, Level, Operation, Tuning};

/// A call, with its representation for the checker.
pub type Asked = (Call, Input);

/// A client that reads, writes and deletes. Even keys are written only with contexts, so that the
/// checker knows which siblings may disappear.
#[derive(Clone, Debug)]
pub struct Client {
    pub keyspace: &'static str,
    /// The prefix of the client's keys.
    prefix: String,
    /// The usual tuning, with W + R > N.
    pub strict: Tuning,
    /// The tuning of one call in three.
    pub other: Tuning,
    /// The last value written.
    value: u64,
    /// Of each key that it has read, the context and the values.
    read: BTreeMap<u64, (String, Vec<u64>)>,
}

impl Client {
    /// Creates a client that uses quorums. `number` must be unique.
    pub fn new(number: u32, prefix: String) -> Self {
        let (strict, other, read) = Default::default();
        Self {
            keyspace: DEFAULT_KEYSPACE,
            prefix,
            strict,
            other,
            value: u64::from(number) * 1_000_000_000,
            read,
        }
    }

    /// Chooses the next call for a key.
    pub fn draw(&mut self, key: u64, rng: &mut Rng) -> Asked {
        let tuning = if rng.below(3) == 0 { self.other } else { self.strict };
        let (context, replaces) = self.read.remove(&key).unzip();
        let (operation, act) =
            if context.is_none() && (key.is_multiple_of(2) || rng.chance(500_000)) {
                (Operation::Get(self.name(key).into()), Act::Read)
            } else {
                self.value += 1;
                let number = rng.chance(700_000).then_some(self.value);
                let value = number.map(|it| it.to_string().into());
                (
                    Operation::Put { key: self.name(key).into(), value, context },
                    Act::Write { value: number, replaces },
                )
            };
        let call = Call { keyspace: self.keyspace.into(), operation, tuning };
        (call, Input { key, act, overlaps: tuning == self.strict })
    }

    /// The final read of a key. Once no hint is left, it must reflect all acknowledged writes.
    pub fn last(&self, key: u64) -> Asked {
        let (operation, tuning) =
            (Operation::Get(self.name(key).into()), Tuning::of(None, Some(Level::All), false));
        let call = Call { keyspace: self.keyspace.into(), operation, tuning };
        (call, Input { key, act: Act::LastRead, overlaps: true })
    }

    /// Records the answer to a call for `key`.
    pub fn answered(&mut self, key: u64, answer: &Answer) {
        if let [entry] = &answer.entries[..] {
            self.read.insert(key, (entry.context.clone(), shown(answer).0));
        }
    }

    fn name(&self, key: u64) -> String {
        format!("{}{key}", self.prefix)
    }
}

/// Translates an answer for the checker. A non-numeric value becomes 0, which no client writes.
pub fn shown(answer: &Answer) -> Output {
    let values = answer.entries.iter().flat_map(|entry| &entry.values);
    Output(values.map(|value| String::from_utf8_lossy(value).parse().unwrap_or(0)).collect())
}
