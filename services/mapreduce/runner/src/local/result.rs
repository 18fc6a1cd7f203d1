//! The end of a job: publishes its result atomically, or reports why there is none.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use synod_io::file::sync_dir;
use synod_mapreduce_core::{Attempt, Failure, Phase, Tasks};

use crate::join::{self, JoinedFile};
use crate::plan::Plan;
use crate::remote::Remote;
use crate::{JobError, Kind};

/// The folder in the scratch folder where the result is put together.
pub(crate) const RESULT_FOLDER: &str = "result";

/// Publishes the outputs of the last phase. Returns their size in bytes.
pub(crate) fn publish(plan: &Plan, tasks: &Tasks) -> Result<u64, JobError> {
    let phase = if plan.reduces == 0 { Phase::Map } else { Phase::Reduce };
    let mapped: u64 = tasks.results(Phase::Map).flat_map(|(_, output)| &output.sizes).sum();
    check_not_empty(plan, mapped)?;
    let results = tasks.results(phase).map(|(source, output)| JoinedFile {
        path: plan.output_of(source.attempt),
        bytes: output.sizes.iter().sum(),
    });
    let results: Vec<_> = results.collect();
    check_complete(plan, &results)?;
    let marker = plan.spec.success_marker();
    let bytes: u64 = tasks.results(phase).flat_map(|(_, output)| &output.sizes).sum();
    let Some(output) = &plan.spec.output else {
        let mut out = io::stdout().lock();
        for (part, number) in results.iter().zip(1..) {
            let ends_line = number < results.len() && !plan.spec.whole_files;
            if !print(&part.path, ends_line, &mut out)? {
                break;
            }
        }
        return Ok(bytes);
    };
    let moving = || format!("move the result to {}", output.display());
    let whole = plan.scratch.join(RESULT_FOLDER);
    // Outputs that were joined stay behind, so only this file shows that they were published.
    let begun = plan.scratch.join("publishing");
    let is_moved = begun.exists() || !results.iter().any(|part| part.path.exists());
    if output.exists() && !whole.exists() && is_moved {
        // An earlier coordinator has already published the result.
        return Ok(bytes);
    }

    let files = join::files(plan, &results).map_err(JobError::system(moving()))?;
    let bytes = files.iter().map(|(part, _)| part.bytes).sum();
    let parts: Vec<_> = files.iter().map(|(part, name)| (&*part.path, name.clone())).collect();
    if let Some(remote) = Remote::named(output) {
        return remote.publish(&parts, marker).map(|()| bytes).map_err(JobError::system(moving()));
    }
    fs::create_dir_all(&whole).map_err(JobError::system(moving()))?;
    File::create(begun).map_err(JobError::system(moving()))?;
    if let Some(marker) = marker {
        File::create(whole.join(marker)).map_err(JobError::system(moving()))?;
    }
    for (from, name) in &parts {
        let to = whole.join(name);
        match fs::rename(from, &to) {
            // An earlier coordinator has already moved this file.
            Err(error) if error.kind() == ErrorKind::NotFound && to.exists() => {}
            moved => moved.map_err(JobError::system(moving()))?,
        }
    }
    rename_new(&whole, output).map_err(JobError::system(moving()))?;
    Ok(bytes)
}

/// Fails if the map programs printed nothing, which is rarely intended. `mapped` is the size of
/// their output.
pub(crate) fn check_not_empty(plan: &Plan, mapped: u64) -> Result<(), JobError> {
    let read: u64 = plan.files.iter().map(|file| file.bytes).sum();
    if plan.has_programs() && mapped == 0 && read > 0 && !plan.spec.may_be_empty {
        let map = plan.program(Phase::Map).unwrap_or_default();
        let what = format!(
            "`{map}` printed nothing for {read} bytes of input; nothing was written. If empty \
             output is expected, pass --allow-empty"
        );
        return Err(JobError::new(Kind::Failed, what));
    }
    Ok(())
}

/// Gives a folder of files its name, durably. Fails if the name is taken.
pub(crate) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    // After a power loss, the name must not lead to files that are empty or incomplete.
    for entry in fs::read_dir(from)? {
        File::open(entry?.path())?.sync_all()?;
    }
    sync_dir(from)?;

    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Not every file system supports `NOREPLACE`.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) if !to.exists() => {
            fs::rename(from, to)?;
        }
        moved => moved?,
    }
    sync_dir(&to.join(".."))
}

/// Fails if a task's output is shorter than the task has reported, as after a power loss.
fn check_complete(plan: &Plan, results: &[JoinedFile]) -> Result<(), JobError> {
    let is_cut =
        |part: &&JoinedFile| fs::metadata(&part.path).is_ok_and(|file| file.len() < part.bytes);
    let Some(part) = results.iter().find(is_cut) else { return Ok(()) };
    let what = format!(
        "{} has lost its end, perhaps in a power loss; nothing was written. Run `synod job cancel \
         {}`, and start the job again",
        part.path.display(),
        plan.id
    );
    Err(JobError::new(Kind::Failed, what))
}

/// Prints one part of the result. With `ends_line`, a missing last line end is added, so that the
/// line is not joined with the next part. Returns false if the reader has closed the pipe.
fn print(path: &Path, ends_line: bool, out: &mut impl Write) -> Result<bool, JobError> {
    let copied = File::open(path).and_then(|mut file| {
        let mut last = [b'\n'];
        if let Some(offset) = io::copy(&mut file, out)?.checked_sub(1) {
            file.read_exact_at(&mut last, offset)?;
        }
        if ends_line && last != [b'\n'] { out.write_all(b"\n") } else { Ok(()) }
    });
    match copied.and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        copied => copied.map(|()| true).map_err(JobError::system("print the result")),
    }
}

/// Builds the error of a failed job, with advice on how to rerun the task alone.
pub(super) fn failed(plan: &Plan, attempt: Attempt, failure: &Failure) -> JobError {
    let Plan { id, .. } = plan;
    let task = attempt.task;
    let again = match plan.program(task.phase) {
        Some(_) => format!("`synod job try {id} {task}` repeats this task alone; "),
        None => String::new(),
    };
    let what = format!(
        "{failure}\nNothing was written. {again}`synod job resume {id}` continues the job and keeps \
         its finished tasks; `synod job cancel {id}` frees its disk space"
    );
    JobError::new(Kind::Failed, what)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_result_that_cannot_be_synced_does_not_get_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let [draft, output] = ["draft", "out"].map(|name| dir.path().join(name));
        fs::create_dir(&draft).unwrap();
        // Linux refuses to sync this device.
        std::os::unix::fs::symlink("/dev/null", draft.join("mr-out-0")).unwrap();
        assert!(rename_new(&draft, &output).is_err() && !output.exists());
    }
}
