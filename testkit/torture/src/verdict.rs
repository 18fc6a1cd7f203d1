//! Checks the history of a round and produces a verdict.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_check::{DEFAULT_MAX_STEPS, check, draw, file};
use synod_workload::{History, Judged};

/// The verdict of a round, or of a whole run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "verdict", content = "told", rename_all = "snake_case")]
pub enum Verdict {
    /// The history is legal, watchers received it, all nodes ended with the same state, and writes
    /// resumed.
    Ok,
    /// A response or a node's state is impossible for a correct service.
    Violation(String),
    /// The checker gave up. This does not count as success.
    Undecided(String),
    /// The cluster did not recover in time after the faults were healed.
    Stalled(String),
    /// A node exited unexpectedly.
    Died(String),
}

impl Verdict {
    /// The verdict as one word.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Violation(_) => "violation",
            Self::Undecided(_) => "undecided",
            Self::Stalled(_) => "stalled",
            Self::Died(_) => "died",
        }
    }

    /// The details of the verdict. Empty for `Ok`.
    #[must_use]
    pub fn told(&self) -> &str {
        match self {
            Self::Ok => "",
            Self::Violation(told)
            | Self::Undecided(told)
            | Self::Stalled(told)
            | Self::Died(told) => told,
        }
    }

    /// Whether rounds after this one make sense.
    pub(super) fn goes_on(&self) -> bool {
        matches!(self, Self::Ok | Self::Undecided(_))
    }
}

/// Checks the history. Unless it passes, saves it to `kept`, with a drawing if it is not
/// linearizable.
pub(crate) fn judge<S: Judged>(service: &S, history: &History<S>, kept: &Path) -> Verdict {
    let examined = || service.examine(history).map_err(Verdict::Violation);
    let (verdict, drawing) = match check(&S::Model::default(), history, DEFAULT_MAX_STEPS) {
        synod_check::Verdict::Ok => match examined() {
            Ok(()) => return Verdict::Ok,
            Err(violation) => (violation, None),
        },
        synod_check::Verdict::Illegal(found) => {
            let told = found.explain(history).to_string();
            (Verdict::Violation(told), Some(draw(&found, history)))
        }
        verdict @ synod_check::Verdict::Unknown { .. } => {
            let undecided = Verdict::Undecided(verdict.to_string());
            (examined().err().unwrap_or(undecided), None)
        }
    };
    let saved = save(service, history, kept).and_then(|()| match drawing {
        Some(drawing) => std::fs::write(kept.with_extension("svg"), drawing),
        None => Ok(()),
    });
    let words = match saved {
        Ok(()) => format!("the history is in {}", kept.display()),
        Err(error) => format!("the history could not be kept in {}: {error}", kept.display()),
    };
    match verdict {
        Verdict::Violation(told) => Verdict::Violation(format!("{told}\n{words}")),
        Verdict::Undecided(told) => Verdict::Undecided(format!("{told}\n{words}")),
        Verdict::Ok | Verdict::Stalled(_) | Verdict::Died(_) => verdict,
    }
}

/// Writes a history where `synod check` can read it.
fn save<S: Judged>(service: &S, history: &History<S>, path: &Path) -> std::io::Result<()> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    let out = BufWriter::new(File::create(path)?);
    let mut writer = match service.name() {
        None => file::Writer::new(out)?,
        Some(model) => file::Writer::of_model(out, model)?,
    };
    for operation in history {
        writer.write(operation)?;
    }
    writer.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use synod_check::Operation;
    use synod_check::registers::{Input, Output};
    use synod_clerk::Options;

    use super::*;
    use crate::kv::Kv;

    type Recorded = Operation<Input, Output>;

    fn put(at: u64, value: &'static str) -> Recorded {
        let input = Input::Put { key: "k".into(), value: value.into() };
        Operation::returned(1, at..=at + 1, input, Output::Written { revision: Some(at) })
    }

    fn get(at: u64, value: &'static str, revision: u64) -> Recorded {
        let output = Output::Value { value: Some(value.into()), revision: Some(revision) };
        Operation::returned(2, at..=at + 1, Input::Get { key: "k".into() }, output)
    }

    #[test]
    fn an_acknowledged_write_that_is_lost_is_found_and_its_history_kept() {
        let dir = tempfile::tempdir().unwrap();
        let kept = dir.path().join("violations/round-7.jsonl");
        let store = Kv::new(String::new(), 1, Options::default());
        let sound = vec![put(10, "[1]"), put(20, "[2]"), get(30, "[2]", 20)];
        assert_eq!(judge(&store, &sound, &kept), Verdict::Ok);
        assert!(!kept.exists());

        let lost = vec![put(10, "[1]"), put(20, "[2]"), get(30, "[1]", 10)];
        assert_eq!(judge(&store, &lost, &kept).word(), "violation");
        let read = std::io::BufReader::new(File::open(&kept).unwrap());
        assert_eq!(file::read::<Input, Output>(read).unwrap(), lost);
        assert!(std::fs::read_to_string(kept.with_extension("svg")).unwrap().contains("<svg"));
    }
}
