//! The time that each crate takes to compile, as cargo reports it, and to run its tests.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use cargo_metadata::Message;
use serde_json::Value;

/// The table row for all third-party crates.
const OUTSIDE: &str = "(from outside)";

/// The cost of one crate, in seconds.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
struct Cost {
    /// Time to compile the library.
    library: f64,
    /// Time to compile the programs, tests and examples.
    programs: f64,
    /// Time to run the tests.
    running: f64,
    tests: u64,
}

/// Builds and tests the `packages` of the workspace at `root`, or all, in a target folder of its own, and says what
/// each crate cost.
///
/// # Errors
/// If cargo cannot be run, a test fails, or the report cannot be read.
pub fn table(root: &Path, packages: &[String]) -> io::Result<String> {
    let home = root.join("target/cost");
    let mut costs = BTreeMap::new();
    let mut build = cargo(root, &home, packages);
    build.args(["--no-run", "--timings", "--message-format=json-render-diagnostics"]);
    let mut building = build.stdout(Stdio::piped()).spawn()?;
    let said = BufReader::new(building.stdout.take().expect("it is piped"));
    let owners = owners(said)?;
    succeeded(building.wait()?)?;
    let report = std::fs::read_to_string(home.join("cargo-timings/cargo-timing.html"))?;
    compiled(&report, &mut costs)?;

    let (said, says) = io::pipe()?;
    let mut run = cargo(root, &home, packages);
    let mut running = run.stdout(says.try_clone()?).stderr(says).spawn()?;
    // The command holds the write ends of the pipe.
    drop(run);
    ran(BufReader::new(said), &owners, &mut costs)?;
    succeeded(running.wait()?)?;
    Ok(rows(&costs).expect("a string takes everything"))
}

fn cargo(root: &Path, home: &Path, packages: &[String]) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["test", "--target-dir"]).arg(home);
    if packages.is_empty() {
        cargo.arg("--workspace");
    }
    cargo.args(packages.iter().flat_map(|package| ["--package", package]));
    // No incremental state, as on a new machine.
    cargo.current_dir(root).env("CARGO_INCREMENTAL", "0").env("CARGO_TERM_COLOR", "never");
    cargo
}

fn succeeded(status: std::process::ExitStatus) -> io::Result<()> {
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("cargo test: {status}"))) }
}

/// Maps each test program to its crate.
fn owners(said: impl Read) -> io::Result<BTreeMap<String, String>> {
    let mut owners = BTreeMap::new();
    for message in Message::parse_stream(BufReader::new(said)) {
        if let Message::CompilerArtifact(made) = message?
            && let Some(program) = &made.executable
            && let (Some(file), Some(home)) = (program.file_name(), made.manifest_path.parent())
        {
            owners.insert(file.to_owned(), home.file_name().unwrap_or_default().to_owned());
        }
    }
    Ok(owners)
}

/// Adds the compile times from cargo's timing report.
fn compiled(report: &str, costs: &mut BTreeMap<String, Cost>) -> io::Result<()> {
    let units = report.split_once("const UNIT_DATA = ").and_then(|(_, rest)| rest.split_once("];"));
    let (units, _) = units.ok_or_else(|| io::Error::other("cargo's report has another form"))?;
    let units: Vec<Value> = serde_json::from_str(&format!("{units}]"))?;
    for unit in &units {
        let (name, target) = (unit["name"].as_str(), unit["target"].as_str().unwrap_or_default());
        let ours = name.and_then(|name| match name {
            "synod" | "xtask" => Some(name),
            _ => name.strip_prefix("synod-"),
        });
        let cost = costs.entry(ours.unwrap_or(OUTSIDE).to_owned()).or_default();
        let seconds = unit["duration"].as_f64().unwrap_or_default();
        // Cargo leaves the target of a library empty.
        if target.is_empty() { cost.library += seconds } else { cost.programs += seconds }
    }
    Ok(())
}

/// Adds the run times from the summary of each test program.
fn ran(
    said: impl BufRead,
    owners: &BTreeMap<String, String>,
    costs: &mut BTreeMap<String, Cost>,
) -> io::Result<()> {
    let mut owner = OUTSIDE.to_owned();
    for line in said.lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["Running", .., program] => {
                let file = program.trim_end_matches(')').rsplit('/').next().unwrap_or_default();
                owner = owners.get(file).cloned().unwrap_or_else(|| OUTSIDE.to_owned());
            }
            ["Doc-tests", name] => owner = name.trim_start_matches("synod_").to_owned(),
            ["test", "result:", _, passed, .., seconds] => {
                let cost = costs.entry(owner.clone()).or_default();
                cost.tests += passed.parse::<u64>().unwrap_or_default();
                cost.running += seconds.trim_end_matches('s').parse::<f64>().unwrap_or_default();
            }
            ["test", .., "FAILED"] => println!("{line}"),
            _ => {}
        }
    }
    Ok(())
}

/// Formats the table, most expensive crate first.
fn rows(costs: &BTreeMap<String, Cost>) -> Result<String, fmt::Error> {
    let total = |cost: &Cost| cost.library + cost.programs + cost.running;
    let mut rows: Vec<_> = costs.iter().map(|(name, cost)| (name.as_str(), *cost)).collect();
    rows.sort_by(|(_, a), (_, b)| total(b).total_cmp(&total(a)));
    let sum = rows.iter().fold(Cost::default(), |sum, (_, cost)| Cost {
        library: sum.library + cost.library,
        programs: sum.programs + cost.programs,
        running: sum.running + cost.running,
        tests: sum.tests + cost.tests,
    });
    rows.push(("all", sum));
    let mut table = format!(
        "{:<16}{:>10}{:>12}{:>10}{:>8}\n",
        "crate", "library s", "programs s", "tests s", "tests"
    );
    for (name, cost) in rows {
        let Cost { library, programs, running, tests } = cost;
        writeln!(table, "{name:<16}{library:>10.1}{programs:>12.1}{running:>10.1}{tests:>8}")?;
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_crate_is_charged_for_its_libraries_programs_and_tests() {
        let mut costs = BTreeMap::new();
        let report = r#"const UNIT_DATA = [
            {"name": "synod-raft", "target": "", "duration": 1.5},
            {"name": "synod-raft", "target": " test \"all\"", "duration": 2.0},
            {"name": "serde", "target": "", "duration": 4.0}
        ];"#;
        compiled(report, &mut costs).unwrap();
        let said = "     Running tests/all.rs (target/cost/debug/deps/all-12ab)\n\
                    test result: ok. 7 passed; 0 failed; 0 ignored; finished in 0.25s\n\
                      Doc-tests synod_raft\n\
                    test result: ok. 1 passed; 0 failed; 0 ignored; finished in 0.50s\n";
        let owners = BTreeMap::from([("all-12ab".to_owned(), "raft".to_owned())]);
        ran(said.as_bytes(), &owners, &mut costs).unwrap();
        let raft = Cost { library: 1.5, programs: 2.0, running: 0.75, tests: 8 };
        assert_eq!(costs["raft"], raft);
        assert_eq!(costs[OUTSIDE].library, 4.0);
        assert!(compiled("<html>", &mut costs).is_err());
    }
}
