//! The Debian package: the archive's tree in `/usr`, with the units and the user `synod`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use super::run::{output, run};
use super::{Outcome, Release, write};
use crate::site::copy_files;

/// Builds the package from the archive's `tree`, and returns its name.
pub(super) fn pack(release: &Release<'_>, tree: &Path, compressor: &str) -> Outcome<String> {
    let package = release.work.join("package");
    let share = package.join("usr/share");
    copy_files(tree, &package.join("usr"))?;

    // Debian has its own places for these.
    fs::rename(share.join("zsh/site-functions"), share.join("zsh/vendor-completions"))?;
    fs::copy(release.root.join("LICENSE"), share.join("doc/synod/copyright"))?;
    run(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(share.join("man")))?;

    for (name, text) in services(release.root)? {
        write(&package.join("lib/systemd/system").join(name), packaged_unit(&text))?;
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

    let name = format!("synod_{version}_{architecture}.deb");
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", &format!("-Z{compressor}"), "--build"]);
    run(dpkg.arg(&package).arg(release.out.join(&name)))?;
    Ok(name)
}

/// The name and the text of each service's unit. The other files of that folder are examples.
fn services(root: &Path) -> Outcome<Vec<(OsString, String)>> {
    let mut services = Vec::new();
    for entry in fs::read_dir(root.join("deploy/systemd"))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "service") {
            services.push((entry.file_name(), fs::read_to_string(entry.path())?));
        }
    }
    Ok(services)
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
        for (_, text) in services(&crate::root()).unwrap() {
            let packaged = packaged_unit(&text);
            assert!(packaged.contains("\nExecStart=/usr/bin/synod "), "{packaged}");
            assert!(!packaged.contains("/usr/local") && !packaged.contains("Install as"));
        }
    }
}
