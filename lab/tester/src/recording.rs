//! The file of a recorded run. The lab's page shows its steps, and `lab replay` runs its plan again.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value, json};
use synod_io::file::Replacement;

use crate::Error;
use crate::options::Options;
use crate::plan::Plan;
use crate::problem::Problem;
use crate::run::Finished;

/// The first field that a reader checks. The number changes when older readers would be misled.
const FORMAT: &str = "synod lab run 2";
/// The format of runs without a pace, directed schedules or slow clients.
const FIRST_FORMAT: &str = "synod lab run 1";
/// Of a longer run, the file has this many steps up to the failure, and the steps of the proof.
const MAX_STEPS: usize = 10_000;

/// The parts of a recording that replay needs.
#[derive(Deserialize)]
pub(crate) struct Recording {
    format: String,
    pub(crate) options: Options,
    pub(crate) plan: Plan,
    pub(crate) hash: String,
}

/// One item of the proof of a problem.
pub(crate) struct Evidence {
    pub(crate) first_step: usize,
    /// The step of the answer. An operation without an answer has none.
    pub(crate) last_step: Option<usize>,
    pub(crate) text: String,
}

pub(crate) fn proof(run: &Finished, problem: &Problem) -> Vec<Evidence> {
    let operations = problem.operations.iter().map(|(index, remark)| {
        let operation = &run.history[*index];
        let remark = if remark.is_empty() { String::new() } else { format!(" ({remark})") };
        Evidence {
            first_step: operation.invoked.step,
            last_step: operation.reply.as_ref().and(operation.ended).map(|ended| ended.step),
            text: operation.describe() + &remark,
        }
    });
    let steps = problem.steps.iter().map(|(step, text)| Evidence {
        first_step: *step,
        last_step: Some(*step),
        text: text.clone(),
    });
    operations.chain(steps).collect()
}

pub(crate) fn hash_of(run: &Finished) -> String {
    format!("{:016x}", run.trace.hash)
}

pub(crate) fn write(path: &Path, run: &Finished) -> Result<(), Error> {
    let proof = run.problem.as_ref().map(|problem| proof(run, problem)).unwrap_or_default();
    let cited = proof.iter().flat_map(|evidence| [Some(evidence.first_step), evidence.last_step]);
    let cited: BTreeSet<_> = cited.flatten().collect();
    // A violation is certain as soon as its proof is complete.
    let last_kept = run.trace.steps.len();
    let failure_step = cited.last().map_or(last_kept, |step| last_kept.min(*step));
    let window = failure_step.saturating_sub(MAX_STEPS)..=failure_step.max(MAX_STEPS);
    let steps = run.trace.steps.iter();
    let steps: Vec<_> =
        steps.filter(|step| window.contains(&step.step) || cited.contains(&step.step)).collect();

    let evidence = |each: &Evidence| json!({"first_step": each.first_step, "last_step": each.last_step, "text": each.text});
    let problem = run.problem.as_ref().map(|problem| {
        let proof: Vec<_> = proof.iter().map(evidence).collect();
        json!({"name": problem.name, "text": problem.text, "step": failure_step, "proof": proof})
    });
    let recording = json!({
        "format": FORMAT,
        "options": run.options,
        "plan": run.plan,
        "hash": hash_of(run),
        "problem": problem,
        "step_count": run.trace.count,
        "steps": steps,
    });
    replace(path, recording.to_string().as_bytes())
        .map_err(|error| Error::file("write", path, error))
}

/// Writes a file so that an error, such as a full disk, leaves its earlier contents.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Renaming would replace a link or a device, such as /dev/null, by a file.
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return fs::write(path, bytes);
    }
    let mut replacement = Replacement::create_unique(path, 0o666)?;
    replacement.write_all(bytes)?;
    replacement.commit_without_sync().map(drop)
}

/// Reads a recorded run, and returns its JSON text for the lab's page.
pub fn read_recording(path: &Path) -> Result<String, Error> {
    read(path).map(|(text, _)| text)
}

pub(crate) fn read(path: &Path) -> Result<(String, Recording), Error> {
    let bytes = fs::read(path).map_err(|error| Error::file("read", path, error))?;
    let text = encoding_rs::UTF_8.decode(&bytes).0.into_owned();
    let refuse = |why: &dyn std::fmt::Display| {
        Error::Usage(format!(
            "{} is not a run that `synod lab test` recorded: {why}",
            path.display()
        ))
    };
    let recording: Recording = serde_json::from_str(&text).map_err(|error| refuse(&error))?;
    if recording.format != FORMAT && recording.format != FIRST_FORMAT {
        return Err(refuse(&format!("its format is {}", Value::from(recording.format))));
    }
    let Options { time_limit_ms, latency_ms, recovery_ms, pace_ms, .. } = recording.options;
    let max_ms = crate::arguments::MAX_SECONDS * 1_000;
    let has_valid_times =
        [time_limit_ms, latency_ms, recovery_ms, pace_ms].iter().all(|ms| *ms <= max_ms);
    let has_valid_keys = (1..=1_000).contains(&recording.options.key_count);
    crate::arguments::check_limits(&recording.options).map_err(|error| refuse(&error))?;
    if !has_valid_times || !has_valid_keys || !recording.plan.fits(&recording.options) {
        return Err(refuse(&"its plan does not fit its options"));
    }
    Ok((text, recording))
}
