//! The archive: a tree that can be unpacked into `/usr/local`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::run::{output, run};
use super::{Outcome, Release, write};
use crate::site::copy_files;

/// Each shell, and the file in which it looks for the completions of `synod`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/synod"),
    ("fish", "share/fish/vendor_completions.d/synod.fish"),
    ("zsh", "share/zsh/site-functions/_synod"),
];
/// The manual, and the files that it links to most.
const DOCUMENTS: [&str; 10] = [
    "CHANGELOG.md",
    "LICENSE",
    "README.md",
    "tests/s3/s3-differences.md",
    "course/README.md",
    "deploy/haproxy",
    "deploy/prometheus",
    "deploy/s3",
    "deploy/systemd",
    "docs",
];

/// Lays out the program, its completions and manual pages, the manual, and the lab's `site`.
pub(super) fn fill(release: &Release<'_>, site: &Path) -> Outcome<PathBuf> {
    let tree = release.work.join(release.program.stem());
    let synod = || Command::new(&release.program.path);
    fs::create_dir_all(tree.join("bin"))?;
    fs::copy(&release.program.path, tree.join("bin/synod"))?;
    for (shell, file) in COMPLETIONS {
        write(&tree.join(file), output(synod().args(["completions", shell]))?)?;
    }
    run(synod().arg("manual-pages").arg(tree.join("share/man/man1")))?;
    copy_files(site, &tree.join("share/synod/lab"))?;

    // Only tracked files are copied, because a checkout may hold keys and data beside them.
    let mut git = Command::new("git");
    let tracked = output(git.current_dir(release.root).args(["ls-files", "-z"]).args(DOCUMENTS))?;
    for file in tracked.split_terminator('\0') {
        write(&tree.join("share/doc/synod").join(file), fs::read(release.root.join(file))?)?;
    }

    // The builder's umask must not decide who can read the installed files.
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&tree))?;
    Ok(tree)
}

/// Packs `tree`, and returns the archive's name.
pub(super) fn pack(release: &Release<'_>, tree: &Path) -> Outcome<String> {
    let name = format!("{}.tar.gz", release.program.stem());
    let folder = tree.strip_prefix(&release.work)?;
    let mut tar = Command::new("tar");

    // Root unpacks files with their recorded owner, which must not be the builder's user.
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    run(tar.current_dir(&release.work).arg("--file").arg(release.out.join(&name)).arg(folder))?;
    Ok(name)
}
