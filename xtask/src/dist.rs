//! Makes what people download: an archive, a Debian package, an OCI image and their checksums.
//!
//! All three hold the same program. `docs/operate/install.md` describes them to users.

mod archive;
mod debian;
mod image;
mod program;
mod run;

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use program::Program;
use run::{output, require};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The tools that packaging calls, with their Debian packages.
const TOOLS: [(&str, &str); 7] = [
    ("buildah", "buildah"),
    ("dpkg-deb", "dpkg"),
    ("gzip", "gzip"),
    ("mmdebstrap", "mmdebstrap"),
    ("objdump", "binutils"),
    ("sha256sum", "coreutils"),
    ("tar", "tar"),
];

/// The inputs and folders of one run.
struct Release<'a> {
    root: &'a Path,
    program: Program,
    /// For intermediate files.
    work: PathBuf,
    /// For the finished files.
    out: PathBuf,
}

/// Writes a release to `dist` in the target folder, and returns that path. `built` names a program
/// to package in place of a new build.
/// Fails if a tool is missing or fails. An earlier release in that folder is then unchanged.
pub fn build(root: &Path, built: Option<&Path>) -> Outcome<PathBuf> {
    // The build takes most of an hour, so a missing tool must be reported before it.
    for (tool, package) in TOOLS {
        require(tool, &format!("Debian's package {package}"))?;
    }
    let target = target_folder(root)?;
    let work = emptied(target.join("dist-work"))?;
    let site = work.join("lab");
    let given = built.map(|path| Program::copy(path, &work)).transpose()?;
    crate::site::build(root, &site)?;
    let program = match given {
        Some(program) => program,
        None => Program::build(root, &target, &work)?,
    };

    let release = Release { root, program, out: emptied(work.join("out"))?, work };
    let tree = archive::fill(&release, &site)?;
    // Ubuntu's dpkg compresses with zstd by default, which Debian 11 and older cannot read.
    let package = debian::pack(&release, &tree, "xz")?;
    let files = [archive::pack(&release, &tree)?, package, image::pack(&release)?];
    let sums = output(Command::new("sha256sum").current_dir(&release.out).args(files))?;
    fs::write(release.out.join("SHA256SUMS"), sums)?;

    let dist = emptied(target.join("dist"))?;
    fs::rename(&release.out, &dist)?;
    fs::remove_dir_all(&release.work)?;
    Ok(dist)
}

/// Makes the Debian package of the program at `built`, and returns its path. Unlike that of a
/// release, it lacks the lab and is not compressed, so it takes only seconds.
/// Fails if a tool is missing or fails.
pub fn test_package(root: &Path, built: &Path) -> Outcome<PathBuf> {
    let work = emptied(target_folder(root)?.join("deb"))?;
    let program = Program::copy(built, &work)?;
    let release = Release { root, program, out: work.clone(), work };
    let tree = archive::fill(&release, &emptied(release.work.join("lab"))?)?;
    Ok(release.out.join(debian::pack(&release, &tree, "none")?))
}

fn target_folder(root: &Path) -> Outcome<PathBuf> {
    let metadata = cargo_metadata::MetadataCommand::new().current_dir(root).no_deps().exec()?;
    Ok(metadata.target_directory.into_std_path_buf())
}

fn emptied(folder: PathBuf) -> Outcome<PathBuf> {
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Writes a file, and creates its folder.
fn write(path: &Path, contents: impl AsRef<[u8]>) -> Outcome {
    fs::create_dir_all(path.parent().ok_or("a file has a folder")?)?;
    Ok(fs::write(path, contents)?)
}
