//! Builds the released program, and finds out what it needs from a system.

use std::env::consts::ARCH;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Outcome;
use super::run::{output, require, run};

/// The minor version of the oldest glibc that a release runs on: that of Debian 10 and RHEL 8.
const OLDEST_GLIBC: u32 = 28;

/// A stripped program.
pub(super) struct Program {
    pub(super) path: PathBuf,
    /// The release number, such as `0.1.3`.
    pub(super) version: String,
    /// The minor version of the oldest glibc that has all the program's symbols.
    pub(super) glibc: u32,
}

impl Program {
    /// Builds the program with the flags of `cargo install --features vm`.
    pub(super) fn build(root: &Path, target: &Path, work: &Path) -> Outcome<Self> {
        // The system's linker would bind the newest version of each symbol. Zig can link against
        // any older glibc.
        require("cargo-zigbuild", "it and Zig with `pip install cargo-zigbuild ziglang`")?;
        let triple = format!("{ARCH}-unknown-linux-gnu");
        let mut cargo = Command::new("cargo-zigbuild");
        cargo.current_dir(root).args(["zigbuild", "--release", "--locked", "--package", "synod"]);
        if std::env::var_os("SOURCE_DATE_EPOCH").is_none() {
            // `synod init` refuses an earlier clock. The commit's time keeps the build reproducible.
            let time =
                output(Command::new("git").current_dir(root).args(["log", "-1", "--format=%ct"]))?;
            cargo.env("SOURCE_DATE_EPOCH", time.trim());
        }
        run(cargo.args(["--features", "vm", "--target", &format!("{triple}.2.{OLDEST_GLIBC}")]))?;

        let program = Self::copy(&target.join(triple).join("release/synod"), work)?;
        if program.glibc > OLDEST_GLIBC {
            let needed = program.glibc;
            return Err(format!("the program needs glibc 2.{needed}, not 2.{OLDEST_GLIBC}").into());
        }
        Ok(program)
    }

    /// Copies the program at `built` into `work`, without its symbols.
    pub(super) fn copy(built: &Path, work: &Path) -> Outcome<Self> {
        let path = work.join("synod");
        run(Command::new("strip").arg("-o").arg(&path).arg(built))?;

        let printed = output(Command::new(&path).arg("--version"))?;
        let version =
            printed.strip_prefix("synod ").and_then(|rest| rest.split_whitespace().next());
        let version = version.ok_or_else(|| format!("{} is not synod", built.display()))?;
        let headers = output(Command::new("objdump").arg("--private-headers").arg(&path))?;
        let glibc = newest_glibc(&headers).ok_or("the program is not linked against glibc")?;
        Ok(Self { path, version: version.to_owned(), glibc })
    }

    /// The start of the names of the archive and the image.
    pub(super) fn stem(&self) -> String {
        format!("synod-{}-linux-{ARCH}", self.version)
    }
}

/// The highest minor version among the names `GLIBC_2.MINOR[.PATCH]` in `headers`.
fn newest_glibc(headers: &str) -> Option<u32> {
    let versions = headers.split_whitespace().filter_map(|word| word.strip_prefix("GLIBC_2."));
    versions.filter_map(|version| version.split('.').next()?.parse().ok()).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_glibc_are_compared_as_numbers() {
        let headers = "0x09691a75 0x00 05 GLIBC_2.2.5\n0x0d696919 0x00 07 GLIBC_2.9\n\
            0x06969188 0x00 04 GLIBC_2.28\n0x0b792650 0x00 09 GCC_3.0";
        assert_eq!(newest_glibc(headers), Some(28));
        assert_eq!(newest_glibc("not a dynamic object"), None);
    }
}
