//! The Debian package: the archive's tree in `/usr`, with the units and the user `synod`.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::run::{output, run};
use super::{Outcome, Release, write};
use crate::site::copy_files;

const UNITS: [&str; 4] =
    ["synod.service", "synod-job-worker.service", "synod-elect@.service", "synod-vm@.service"];

/// Builds the package from the archive's `tree`, and returns its name.
pub(super) fn pack(release: &Release<'_>, tree: &Path) -> Outcome<String> {
    let package = release.work.join("package");
    let share = package.join("usr/share");
    copy_files(tree, &package.join("usr"))?;

    // Debian has its own places for these.
    fs::rename(share.join("zsh/site-functions"), share.join("zsh/vendor-completions"))?;
    fs::copy(release.root.join("LICENSE"), share.join("doc/synod/copyright"))?;
    run(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(share.join("man")))?;

    for unit in UNITS {
        let text = fs::read_to_string(release.root.join("deploy/systemd").join(unit))?;
        write(&package.join("lib/systemd/system").join(unit), packaged_unit(&text))?;
    }
    fs::create_dir_all(package.join("etc/synod"))?;

    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let usage = output(Command::new("du").args(["-s", "-k", "--apparent-size"]).arg(&package))?;
    let size_kib = usage.split_whitespace().next().ok_or("du printed nothing")?;
    let (version, glibc) = (&release.program.version, release.program.glibc);
    copy_files(&release.root.join("deploy/debian"), &package.join("DEBIAN"))?;
    let fixed = fs::read_to_string(package.join("DEBIAN/control"))?;
    let control = format!(
        "{fixed}Version: {version}\nArchitecture: {architecture}\nInstalled-Size: {size_kib}\n\
         Depends: libc6 (>= 2.{glibc}), passwd\n"
    );
    fs::write(package.join("DEBIAN/control"), control)?;
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&package))?;

    // Ubuntu's dpkg compresses with zstd by default, which Debian 11 and older cannot read.
    let name = format!("synod_{version}_{architecture}.deb");
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zxz", "--build"]);
    run(dpkg.arg(&package).arg(release.out.join(&name)))?;
    Ok(name)
}

/// A unit with the package's path of the program, and without the advice on copying it by hand.
fn packaged_unit(text: &str) -> String {
    let lines = text.split_inclusive('\n').filter(|line| !line.starts_with("# Install as "));
    lines.collect::<String>().trim_start().replace("/usr/local/bin/synod", "/usr/bin/synod")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_starts_the_program_of_the_package() {
        for unit in UNITS {
            let text = fs::read_to_string(crate::root().join("deploy/systemd").join(unit)).unwrap();
            let packaged = packaged_unit(&text);
            assert!(packaged.contains("\nExecStart=/usr/bin/synod "), "{packaged}");
            assert!(!packaged.contains("/usr/local") && !packaged.contains("Install as"));
        }
    }
}
