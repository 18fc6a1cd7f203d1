//! - `cargo xtask tidy` prints the repository's problems, one per line, and fails if there are any.
//! - `cargo xtask lines` prints the lines of code of each replicated log.
//! - `cargo xtask cost [PACKAGE…]` builds and tests these or all packages from scratch, and prints
//!   the time per crate.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let root = xtask::root();
    match std::env::args().nth(1).as_deref() {
        Some("tidy") => tidy(&root),
        Some("lines") => lines(&root),
        Some("cost") => cost(&root),
        Some(_) | None => {
            eprintln!("usage: cargo xtask tidy|lines|cost");
            ExitCode::from(2)
        }
    }
}

fn lines(root: &Path) -> ExitCode {
    match xtask::House::read(root) {
        Ok(house) => {
            print!("{}", xtask::lines::table(&house));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn cost(root: &Path) -> ExitCode {
    match xtask::cost::table(root, &std::env::args().skip(2).collect::<Vec<_>>()) {
        Ok(table) => {
            print!("{table}");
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
        Ok(complaints) if complaints.is_empty() => ExitCode::SUCCESS,
        Ok(complaints) => {
            complaints.iter().for_each(|complaint| println!("{complaint}"));
            eprintln!("{} complaints", complaints.len());
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
