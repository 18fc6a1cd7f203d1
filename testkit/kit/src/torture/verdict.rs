//! Checks the history of a round and produces a verdict.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_check::{DEFAULT_MAX_STEPS, Operation, check, draw, file};
use synod_harness::workload::{Calls, CheckedWorkload, History};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "verdict", content = "told", rename_all = "snake_case")]
pub enum Verdict {
    /// The service recovered, and all checks passed.
    Ok,
    /// A response or a node's state is impossible for a correct service.
    Violation(String),
    /// The checker gave up, or too few calls succeeded. This does not count as success.
    Undecided(String),
    /// The service did not recover in time after the faults were healed.
    Stalled(String),
    /// A process exited unexpectedly.
    Died(String),
}

impl Verdict {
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
    pub fn details(&self) -> &str {
        match self {
            Self::Ok => "",
            Self::Violation(details)
            | Self::Undecided(details)
            | Self::Stalled(details)
            | Self::Died(details) => details,
        }
    }

    /// Puts `subject` in front of the details.
    pub(super) fn about(mut self, subject: &str) -> Self {
        match &mut self {
            Self::Ok => {}
            Self::Violation(details)
            | Self::Undecided(details)
            | Self::Stalled(details)
            | Self::Died(details) => *details = format!("{subject}: {details}"),
        }
        self
    }

    /// Whether the run continues after a round with this verdict.
    pub(super) fn allows_next_round(&self) -> bool {
        matches!(self, Self::Ok | Self::Undecided(_))
    }
}

/// The result of checking the history of a round.
pub struct Checked {
    /// Number of operations checked.
    pub operations: u64,
    /// Number of checked operations with an unknown outcome.
    pub unknown: u64,
    pub verdict: Verdict,
}

impl Checked {
    /// Counts the operations of a history with this verdict.
    pub fn new<I, O>(history: &[Operation<I, O>], verdict: Verdict) -> Self {
        let unknown = history.iter().filter(|operation| operation.returned.is_none()).count();
        Self { operations: history.len() as u64, unknown: unknown as u64, verdict }
    }
}

/// Converts the result of a service's own checker. Saves the evidence of a violation in `kept`, one
/// JSON value per line.
pub fn keep_violation<T: Serialize>(
    result: Result<(), impl Display>,
    evidence: &[T],
    kept: &Path,
) -> Verdict {
    let Err(details) = result else { return Verdict::Ok };
    let saved = create(kept).and_then(|mut out| {
        for item in evidence {
            writeln!(out, "{}", serde_json::to_string(item)?)?;
        }
        out.flush()
    });
    Verdict::Violation(format!("{details}\n{}", describe_saved(saved, kept)))
}

/// Checks calls against the sequential model of their service.
pub fn check_calls<S: CheckedWorkload>(service: &S, calls: Calls<S>, kept: &Path) -> Checked {
    let history = service.history(calls);
    Checked::new(&history, check_history(service, &history, kept))
}

/// Checks the history. Unless it passes, saves it to `kept`, with a drawing if it is not
/// linearizable.
pub fn check_history<S: CheckedWorkload>(
    service: &S,
    history: &History<S>,
    kept: &Path,
) -> Verdict {
    let examined = || service.examine(history).map_err(Verdict::Violation);
    let (verdict, drawing) = match check(&S::Model::default(), history, DEFAULT_MAX_STEPS) {
        synod_check::Verdict::Ok => match examined() {
            Ok(()) => return Verdict::Ok,
            Err(violation) => (violation, None),
        },
        synod_check::Verdict::Illegal(found) => {
            let details = found.explain(history).to_string();
            (Verdict::Violation(details), Some(draw(&found, history)))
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
    let location = describe_saved(saved, kept);
    match verdict {
        Verdict::Violation(details) => Verdict::Violation(format!("{details}\n{location}")),
        Verdict::Undecided(details) => Verdict::Undecided(format!("{details}\n{location}")),
        Verdict::Ok | Verdict::Stalled(_) | Verdict::Died(_) => verdict,
    }
}

fn describe_saved(saved: io::Result<()>, kept: &Path) -> String {
    match saved {
        Ok(()) => format!("the history is in {}", kept.display()),
        Err(error) => format!("the history could not be saved in {}: {error}", kept.display()),
    }
}

fn create(path: &Path) -> io::Result<BufWriter<File>> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    File::create(path).map(BufWriter::new)
}

/// Writes a history in the format that `synod check` reads.
fn save<S: CheckedWorkload>(service: &S, history: &History<S>, path: &Path) -> io::Result<()> {
    let out = create(path)?;
    let mut writer = match service.name() {
        None => file::Writer::new(out)?,
        Some(model) => file::Writer::of_model(out, model)?,
    };
    for operation in history {
        writer.write(operation)?;
    }
    writer.finish().map(drop)
}
