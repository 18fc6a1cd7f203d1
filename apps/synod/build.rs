//! Embeds the version and the features in the program and, for an optimised build, the commit. A
//! failure must be reproduced with the program that found it.
//!
//! Other builds omit the commit, because every commit would then cause a rebuild.

use std::path::{Path, PathBuf};
use std::process::Command;

/// All sources that the program is made of, from the root of the repository.
const SOURCES: [&str; 10] = [
    "Cargo.lock",
    "core",
    "protocols",
    "services",
    "drivers",
    "testkit",
    "platform",
    "lab",
    "apps",
    "examples",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = env("CARGO_PKG_VERSION");
    let package = PathBuf::from(env("CARGO_MANIFEST_DIR"));
    if env("PROFILE") == "release"
        && let Some(commit) = packaged_commit(&package).or_else(|| commit(&package))
    {
        version += &format!(" ({commit})");
    }
    println!("cargo::rustc-env=SYNOD_VERSION={version}");

    let features = env("CARGO_CFG_FEATURE");
    // `services` includes `trial`, whose name would suggest a lesser program.
    let has_services = features.split(',').any(|name| name == "services");
    let is_shown = |name: &&str| match *name {
        "default" | "process-tests" | "server" | "standalone" => false,
        "trial" => !has_services,
        _ => true,
    };
    let features: Vec<_> = features.split(',').filter(is_shown).collect();
    println!("cargo::rustc-env=BUILT_FEATURES={}", features.join(" "));
}

/// The commit that `cargo package` recorded, if `package` is one that it made.
fn packaged_commit(package: &Path) -> Option<String> {
    let info = std::fs::read_to_string(package.join(".cargo_vcs_info.json")).ok()?;
    let (_, rest) = info.split_once("\"sha1\": \"")?;
    let dirty = if info.contains("\"dirty\": true") { "-dirty" } else { "" };
    Some(format!("{}{dirty}", rest.get(..10)?))
}

/// The commit that `package` is at, and whether anything was changed since; none if it lies in no repository, or
/// in one that is not its own.
fn commit(package: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let ran = Command::new("git").current_dir(package).args(arguments).output().ok()?;
        let output = String::from_utf8(ran.stdout).ok().filter(|_| ran.status.success())?;
        Some(output.trim().to_owned())
    };
    if git(&["rev-parse", "--show-prefix"])? != "apps/synod/" {
        return None;
    }
    let root = PathBuf::from(git(&["rev-parse", "--show-toplevel"])?);
    let moves = package.join(git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    // Cargo runs this again and again for a file that is not there.
    let watched = SOURCES.map(|source| root.join(source)).into_iter().chain([moves]);
    for path in watched.filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    git(&["describe", "--always", "--dirty", "--abbrev=10", "--exclude=*"])
}

fn env(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|error| panic!("cargo sets {name}: {error}"))
}
