//! Generates the input of a job, and compares the job's result with a sequential computation.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use synod_engine::Random;
use synod_error::{ErrorMessage, message};
use synod_mapreduce_runner::{State, Status};

const RECORDS: u64 = 2_000;
const KEYS: u64 = 100;
/// The counter to which the map program adds each record.
const COUNTER: &str = "torture,records";

pub(super) struct Expected {
    /// The sorted lines of the output: each key with the number and the sum of its values.
    lines: Vec<String>,
}

impl Expected {
    /// Returns an input, with a key and a number on each line, and its correct result.
    pub(super) fn generate(seed: u64) -> (String, Self) {
        let (mut random, mut input) = (Random::new(seed), String::new());
        let mut totals: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for _ in 0..RECORDS {
            let (key, value) = (random.below(KEYS), random.below(100_000));
            writeln!(input, "k{key} {value}").expect("writing to a string cannot fail");
            let (count, sum) = totals.entry(key).or_default();
            (*count, *sum) = (*count + 1, *sum + value);
        }
        let lines = totals.iter().map(|(key, (count, sum))| format!("k{key} {count} {sum}"));
        let mut lines: Vec<String> = lines.collect();
        lines.sort();
        (input, Self { lines })
    }

    /// Checks that the files in `dir` together hold exactly the expected lines.
    pub(super) fn check_output(&self, dir: &Path) -> Result<(), ErrorMessage> {
        let unreadable = |error| format!("the output cannot be read: {error}");
        let mut lines = Vec::new();
        for entry in fs::read_dir(dir).map_err(unreadable)? {
            let text = entry.and_then(|entry| fs::read_to_string(entry.path()));
            lines.extend(text.map_err(unreadable)?.lines().map(str::to_owned));
        }
        lines.sort();
        let mut indexes = 0..lines.len().max(self.lines.len());
        let Some(index) = indexes.find(|index| lines.get(*index) != self.lines.get(*index)) else {
            return Ok(());
        };
        let [actual, expected] =
            [&lines, &self.lines].map(|lines| lines.get(index).map_or("nothing", String::as_str));
        Err(message!("the sorted output has `{actual}` where `{expected}` is correct"))
    }

    /// Checks that the job is done, and that its counter counts each record once.
    pub(super) fn check_status(&self, status: &Status) -> Result<(), ErrorMessage> {
        let state = status.state;
        let counted = status.counters.get(COUNTER).copied().unwrap_or(0);
        if state == State::Done && counted == RECORDS {
            return Ok(());
        }
        Err(message!("its state is {state:?}, and it has counted {counted} of {RECORDS} records"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_repeated_and_wrong_lines_are_found() {
        let (dir, (_, expected)) = (tempfile::tempdir().unwrap(), Expected::generate(1));
        let (first, second) = expected.lines.split_at(40);
        fs::write(dir.path().join("mr-out-1"), first.join("\n")).unwrap();
        let check = |lines: &[String]| {
            fs::write(dir.path().join("mr-out-0"), lines.join("\n")).unwrap();
            expected.check_output(dir.path())
        };
        assert_eq!(check(second), Ok(()));
        assert!(
            check(&second[..second.len() - 1]).unwrap_err().to_string().contains("has `nothing`")
        );
        assert!(check(&expected.lines[39..]).is_err());
        assert!(check(&Expected::generate(2).1.lines[40..]).is_err());
        assert!(expected.check_output(&dir.path().join("missing")).is_err());
    }

    #[test]
    fn a_task_that_is_counted_twice_is_found() {
        let check = |state: State, counted: u64| {
            let mut status = Status::default();
            status.state = state;
            status.counters.insert(COUNTER.into(), counted);
            Expected::generate(1).1.check_status(&status).is_ok()
        };
        assert!(check(State::Done, RECORDS));
        assert!(!check(State::Done, RECORDS + 200) && !check(State::Interrupted, RECORDS));
    }
}
