//! What clients ask, and what that is to the judge.

use std::collections::BTreeMap;

use synod_check::regular::{Act, Input, Output};
use synod_sim::Dice;
use synod_store::{Answer, Call, DEFAULT_KEYSPACE, Level, Operation, Tuning};

/// A call, and the same in the judge's words.
pub type Asked = (Call, Input);

/// A client that reads, writes and deletes. Even keys are written with contexts only, so that the judge knows of each
/// sibling whether it may go.
#[derive(Clone, Debug)]
pub struct Client {
    /// Where it works.
    pub keyspace: &'static str,
    /// What its keys begin with.
    prefix: String,
    /// Its usual tuning, with W + R > N.
    pub strict: Tuning,
    /// That of every third call.
    pub other: Tuning,
    /// Its last value.
    value: u64,
    /// Of each key that it has read, the context and the values.
    read: BTreeMap<u64, (String, Vec<u64>)>,
}

impl Client {
    /// One that uses quorums. No other has its number.
    #[must_use]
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

    /// What it asks of a key next.
    pub fn draw(&mut self, key: u64, dice: &mut Dice) -> Asked {
        let tuning = if dice.below(3) == 0 { self.other } else { self.strict };
        let (context, replaces) = self.read.remove(&key).unzip();
        let (operation, act) =
            if context.is_none() && (key.is_multiple_of(2) || dice.chance(500_000)) {
                (Operation::Get(self.name(key).into()), Act::Read)
            } else {
                self.value += 1;
                let number = dice.chance(700_000).then_some(self.value);
                let value = number.map(|it| it.to_string().into());
                (
                    Operation::Put { key: self.name(key).into(), value, context },
                    Act::Write { value: number, replaces },
                )
            };
        let call = Call { keyspace: self.keyspace.into(), operation, tuning };
        (call, Input { key, act, overlaps: tuning == self.strict })
    }

    /// The read that owes all that was acknowledged, once no hint is left.
    #[must_use]
    pub fn last(&self, key: u64) -> Asked {
        let (operation, tuning) =
            (Operation::Get(self.name(key).into()), Tuning::of(None, Some(Level::All), false));
        let call = Call { keyspace: self.keyspace.into(), operation, tuning };
        (call, Input { key, act: Act::LastRead, overlaps: true })
    }

    /// It was answered about a key.
    pub fn answered(&mut self, key: u64, answer: &Answer) {
        if let [entry] = &answer.entries[..] {
            self.read.insert(key, (entry.context.clone(), shown(answer).0));
        }
    }

    fn name(&self, key: u64) -> String {
        format!("{}{key}", self.prefix)
    }
}

/// An answer in the judge's words. What is no number becomes one that nobody writes.
#[must_use]
pub fn shown(answer: &Answer) -> Output {
    let values = answer.entries.iter().flat_map(|entry| &entry.values);
    Output(values.map(|value| String::from_utf8_lossy(value).parse().unwrap_or(0)).collect())
}
