//! - `cargo xtask tidy` prints the repository's problems, one per line, and fails if there are any.
//! - `cargo xtask api` prints what `synod-sdk` exports.
//! - `cargo xtask lines` prints the lines of code of each replicated log.
//! - `cargo xtask pure` prints the names of the pure crates, one per line.
//! - `cargo xtask lab-site DIR` builds the lab as a static site.
//! - `cargo xtask dist [PROGRAM]` makes the files of a release, from a new build or from `PROGRAM`.
//! - `cargo xtask deb PROGRAM` makes a Debian package for tests, and prints its path.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use xtask::Repository;

fn main() -> ExitCode {
    let root = xtask::root();
    let path = std::env::args_os().nth(2).map(PathBuf::from);
    let result = match (std::env::args().nth(1).as_deref(), path.as_deref()) {
        (Some("tidy"), _) => tidy(&root),
        (Some("api"), _) => api(&root),
        (Some("lines"), _) => lines(&root),
        (Some("pure"), _) => pure(&root),
        (Some("lab-site"), Some(site)) if std::env::args().len() == 3 => lab_site(&root, site),
        (Some("dist"), program) if std::env::args().len() <= 3 => dist(&root, program),
        (Some("deb"), Some(program)) if std::env::args().len() == 3 => deb(&root, program),
        _ => {
            eprintln!(
                "usage: cargo xtask tidy | api | lines | pure | lab-site DIR | dist [PROGRAM] | deb PROGRAM"
            );
            return ExitCode::from(2);
        }
    };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn api(root: &Path) -> Result<(), Box<dyn Error>> {
    print!("{}", xtask::api::list(&Repository::read(root)?));
    Ok(())
}

fn deb(root: &Path, program: &Path) -> Result<(), Box<dyn Error>> {
    println!("{}", xtask::dist::test_package(root, program)?.display());
    Ok(())
}

fn dist(root: &Path, program: Option<&Path>) -> Result<(), Box<dyn Error>> {
    let folder = xtask::dist::build(root, program)?;
    println!("The release is in {}.", folder.display());
    Ok(())
}

fn lab_site(root: &Path, site: &Path) -> Result<(), Box<dyn Error>> {
    xtask::site::build(root, site)?;
    println!("The lab is in {}. Copy it to any static web host.", site.display());
    Ok(())
}

fn lines(root: &Path) -> Result<(), Box<dyn Error>> {
    print!("{}", xtask::lines::table(&Repository::read(root)?));
    Ok(())
}

fn pure(root: &Path) -> Result<(), Box<dyn Error>> {
    let repository = Repository::read(root)?;
    for package in &repository.packages {
        if xtask::layers::is_pure(&repository, &package.home) {
            println!("{}", package.name);
        }
    }
    Ok(())
}

fn tidy(root: &Path) -> Result<(), Box<dyn Error>> {
    let findings = xtask::tidy(root)?;
    findings.iter().for_each(|finding| println!("{finding}"));
    if findings.is_empty() { Ok(()) } else { Err(format!("{} findings", findings.len()).into()) }
}
