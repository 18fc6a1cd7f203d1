//! Standard input as the input of a job. It is copied to a file, because tasks read their input in
//! parallel and may read it twice.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use synod_cli::exit::{Exit, Failure, Result};
use synod_mapreduce_runner::Spec;
use tempfile::TempDir;

const FOLDER_PREFIX: &str = "synod-stdin-";
const FILE: &str = "stdin";

/// Calls `run` with a job whose input `-` is a copy of standard input. A job without input reads
/// standard input too, if that is a pipe or a file.
pub(super) fn with_copy(mut spec: Spec, run: impl FnOnce(Spec) -> Result<Exit>) -> Result<Exit> {
    let is_implied = spec.inputs.is_empty() && spec.input_paths.is_empty() && is_redirected();
    let is_stdin = |path: &PathBuf| match path.to_str() {
        Some("-") => !path.exists(),
        Some("/dev/stdin") => !path.is_file(),
        _ => false,
    };
    if !is_implied && !spec.input_paths.iter().any(is_stdin) {
        return run(spec);
    }
    let (folder, _lock) = copy().map_err(|error| {
        let folder = std::env::temp_dir();
        let what = format!(
            "cannot copy standard input to {}: {error}; TMPDIR names another folder",
            folder.display()
        );
        Failure::new(Exit::Fatal, what)
    })?;
    let file = folder.path().join(FILE);
    spec.input_paths
        .iter_mut()
        .filter(|path| is_stdin(path))
        .for_each(|path| path.clone_from(&file));
    spec.input_paths.extend(is_implied.then(|| file.clone()));
    run(spec).map_err(|mut failure| {
        failure.what = failure.what.replace(&*file.to_string_lossy(), "standard input");
        if failure.exit == Exit::NotDone {
            failure.what +=
                "\nStandard input was not kept: to use `try` or `resume`, run the job on a file.";
        }
        failure
    })
}

/// Whether standard input is a pipe, a socket or a file, and not a terminal or `/dev/null`.
fn is_redirected() -> bool {
    let status = io::stdin().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    status.is_ok_and(|status| !status.file_type().is_char_device())
}

/// Copies standard input into a private folder. The file stays locked while it is in use.
fn copy() -> io::Result<(TempDir, File)> {
    let private = Permissions::from_mode(0o700);
    let folder = tempfile::Builder::new().prefix(FOLDER_PREFIX).permissions(private).tempdir()?;
    remove_abandoned(folder.path())?;
    let mut file = File::create(folder.path().join(FILE))?;
    file.lock()?;
    io::copy(&mut io::stdin().lock(), &mut file)?;
    Ok((folder, file))
}

/// Removes the copies that this user's killed jobs have left beside the folder `own`.
fn remove_abandoned(own: &Path) -> io::Result<()> {
    let user = own.metadata()?.uid();
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let is_copy = entry.file_name().to_string_lossy().starts_with(FOLDER_PREFIX)
            && entry.metadata().is_ok_and(|status| status.is_dir() && status.uid() == user);
        // An empty file may be about to be locked.
        let is_abandoned = |file: File| {
            file.metadata().is_ok_and(|status| status.len() > 0) && file.try_lock().is_ok()
        };
        if is_copy && File::open(entry.path().join(FILE)).is_ok_and(is_abandoned) {
            fs::remove_dir_all(entry.path()).ok();
        }
    }
    Ok(())
}
