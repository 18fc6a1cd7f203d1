//! - `cargo xtask tidy` prints the repository's problems, one per line, and fails if there are any.
//! - `cargo xtask lines` prints the lines of code of each replicated log.
//! - `cargo xtask lab-site DIR` builds the lab as a static site.
//! - `cargo xtask dist [PROGRAM]` makes the files of a release, from a new build or from `PROGRAM`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

fn main() -> ExitCode {
    let root = xtask::root();
    match std::env::args().nth(1).as_deref() {
        Some("tidy") => tidy(&root),
        Some("lines") => lines(&root),
        Some("lab-site") if std::env::args().len() == 3 => lab_site(&root),
        Some("dist") if std::env::args().len() <= 3 => dist(&root),
        Some(_) | None => {
            eprintln!("usage: cargo xtask tidy | lines | lab-site DIR | dist [PROGRAM]");
            ExitCode::from(2)
        }
    }
}

fn dist(root: &Path) -> ExitCode {
    let program = std::env::args_os().nth(2).map(PathBuf::from);
    match xtask::dist::build(root, program.as_deref()) {
        Ok(folder) => {
            println!("The release is in {}.", folder.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn lab_site(root: &Path) -> ExitCode {
    let site = PathBuf::from(std::env::args_os().nth(2).unwrap_or_default());
    match xtask::site::build(root, &site) {
        Ok(()) => {
            println!("The lab is in {}. Copy it to any static web host.", site.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn lines(root: &Path) -> ExitCode {
    match xtask::Repository::read(root) {
        Ok(repository) => {
            print!("{}", xtask::lines::table(&repository));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn tidy(root: &Path) -> ExitCode {
    match xtask::tidy(root) {
        Ok(findings) if findings.is_empty() => ExitCode::SUCCESS,
        Ok(findings) => {
            findings.iter().for_each(|finding| println!("{finding}"));
            eprintln!("{} findings", findings.len());
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
