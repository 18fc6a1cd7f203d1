//! Brings the plan of a job up to date with its input before the job is resumed.

use synod_mapreduce_core::{Fact, Phase};

use crate::JobError;
use crate::folder::remove;
use crate::input::{self, InputFile, Piece, Split};
use crate::local::{RESULT_FOLDER, Records};
use crate::plan::Plan;

/// Plans the input as it is now. The results of map tasks whose input is unchanged are kept; if any
/// input has changed, all other results are dropped. The caller holds the lock of the job.
pub(crate) fn refresh(plan: &mut Plan) -> Result<(), JobError> {
    if plan.spec.output.as_ref().is_some_and(|output| output.exists()) {
        // The job was interrupted after it had published its result.
        return Ok(());
    }
    let files = input::find(&plan.spec, &plan.cwd)?;
    let splits = input::cut(&files, &plan.spec);
    if files == plan.files && splits == plan.splits {
        return Ok(());
    }
    if plan.scratch.join(RESULT_FOLDER).exists() {
        // Publishing had started to move the results of tasks away.
        remove(&plan.scratch)?;
    }
    let is_unchanged = |number: usize| match (plan.splits.get(number), splits.get(number)) {
        (Some(old), Some(new)) => content(&plan.files, old).eq(content(&files, new)),
        _ => false,
    };
    // The records go first: the remaining ones are valid under both plans.
    Records::open(&plan.folder, |fact| match fact {
        Fact::Begun => true,
        Fact::Done { attempt, .. } | Fact::Lost(attempt) => {
            attempt.task.phase == Phase::Map && is_unchanged(attempt.task.number as usize)
        }
        Fact::Failed(..) | Fact::Ended(_) => false,
    })?;
    (plan.files, plan.splits) = (files, splits);
    plan.write()
}

/// The version and byte range of each file in a split.
fn content<'a>(
    files: &'a [InputFile],
    split: &'a Split,
) -> impl Iterator<Item = (&'a InputFile, u64, u64)> {
    split.iter().map(|&Piece { file, offset, bytes }| (&files[file as usize], offset, bytes))
}
