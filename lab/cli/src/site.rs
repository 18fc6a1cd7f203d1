//! Builds the static site from the sources, for a program that does not include it.
//!
//! The site's module needs Rust's WebAssembly target, which most people lack when they run
//! `cargo install` or `cargo lab`. They do have the clone, so the first export builds the module there.

#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path};
use std::process::Command;
use std::{env, fs, io};

use synod_lab::Course;

use crate::{Exit, Failure, Result, note};

/// The clone in which this program was built, if it still exists.
pub(crate) fn sources() -> Option<&'static Path> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent()?.parent()?;

    // A build runs code from the folder. Another user may have made one of this name since.
    #[cfg(unix)]
    let is_own =
        root.metadata().is_ok_and(|folder| folder.uid() == rustix::process::geteuid().as_raw());
    // The standard library reports no owner on Windows. Only the user writes to the home folder.
    #[cfg(windows)]
    let is_own = env::home_dir().is_some_and(|home| root.starts_with(home));
    (is_own && root.join("xtask/Cargo.toml").is_file()).then_some(root)
}

/// Writes the site as [`synod_lab_server::teach::export`] does.
pub(crate) fn build(sources: &Path, site: &Path, course: Option<&Course>) -> Result<()> {
    let failed = |why: io::Error| {
        let why = format!("cannot build the site in {}: {why}", sources.display());
        Failure::new(Exit::NotDone, why)
    };
    // Without a new course, that of an earlier export stays. A teacher may have edited it.
    let course_file = site.join("course.txt");
    let handout = course.map(|course| course.handout().as_bytes().to_vec());
    let handout = handout.or_else(|| fs::read(&course_file).ok());

    // The page comes from the sources too, so that it matches the module even after a `git pull`.
    note(format_args!(
        "Building the site in {}. The first build takes minutes.",
        sources.display()
    ));
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(sources).args(["xtask", "lab-site"]);
    cargo.arg(path::absolute(site).map_err(failed)?);
    if !cargo.status().map_err(failed)?.success() {
        return Err(failed(io::Error::other("`cargo xtask lab-site` has failed; see above")));
    }
    handout.map_or(Ok(()), |handout| fs::write(&course_file, handout)).map_err(failed)
}
