//! Checks on the repository that the compiler and clippy cannot make.
//!
//! [`tidy`] runs every check over the repository; `cargo xtask tidy` and this crate's own test both
//! call it. Each check is a function from a [`Repository`] (the repository's contents) to a list of
//! [`Finding`]s, and is tested with injected faults.
//!
//! | module | what must hold |
//! |---|---|
//! | [`layers`] | crates depend on each other only as the table allows |
//! | [`shape`] | files start with a header comment; files and functions stay small |
//! | [`reach`] | every source file is compiled, every test and script can run |
//! | [`purity`] | pure crates name nothing impure |
//! | [`rules`] | only simulations and tests disable a safety rule |
//! | [`assertions`] | crates with `unsafe` or debug assertions are tested with them |
//! | [`words`] | no markers of unfinished work, no machine-specific paths |
//! | [`published`] | published crates can be packaged, and describe themselves |
//! | [`links`] | links between documents resolve |
//!
//! [`lines`] counts lines of code, and [`api`] lists what the SDK exports. [`site`] and [`dist`] build what is
//! published.

pub mod api;
pub mod assertions;
pub mod dist;
pub mod layers;
pub mod lines;
pub mod links;
pub mod published;
pub mod purity;
pub mod reach;
pub mod repository;
pub mod rules;
pub mod shape;
pub mod site;
pub mod words;

use std::path::{Path, PathBuf};

pub use repository::{Finding, ReadError, Repository};

/// The root of the repository, for a program or test that cargo runs. It is asked at run time: in a
/// target folder that several clones share, the path at compile time may be another clone's.
///
/// # Panics
/// If the program is not run by cargo.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this");
    Path::new(&package).join("..")
}

/// All findings in the repository at `root`.
pub fn tidy(root: &Path) -> Result<Vec<Finding>, ReadError> {
    let repository = Repository::read(root)?;
    let checks = [
        layers::check,
        shape::check,
        reach::check,
        assertions::check,
        purity::check,
        rules::check,
        published::check,
        words::check,
        links::check,
    ];
    Ok(checks.iter().flat_map(|check| check(&repository)).collect())
}
