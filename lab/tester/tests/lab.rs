//! Runs the commands as `synod lab` does, in a folder that holds the course and the test programs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;

use clap::Parser;
use serde_json::Value;
use synod_error::ErrorMessage;
use synod_lab_tester::{Command, Verdict};
use tempfile::TempDir;

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

/// The interpreter itself. `python3` may be a version manager's script, which is slow to start.
static PYTHON: LazyLock<String> = LazyLock::new(|| {
    let mut python = process::Command::new("python3");
    let output = python.args(["-c", "import sys; print(sys.executable)"]).output();
    String::from_utf8_lossy(&output.expect("Python runs").stdout).trim_end().to_owned()
});

pub(crate) struct Lab(TempDir);

/// Whether a program is installed. Reports the test as skipped if it is not.
pub(crate) fn has(program: &str, version_argument: &str) -> bool {
    let is_installed = process::Command::new(program).arg(version_argument).output().is_ok();
    if !is_installed {
        synod_skip::skipped(&format!("{program} is not installed"));
    }
    is_installed
}

impl Lab {
    /// Writes the solutions into a new folder. Returns `None` without Python.
    pub(crate) fn new() -> Option<Self> {
        let lab = Self(tempfile::tempdir().expect("a temporary folder"));
        lab.run("course @. --solutions").expect("the course is written");
        let home = Path::new(env!("CARGO_MANIFEST_DIR"));
        let nodes = fs::read_dir(home.join("tests/nodes")).expect("the test programs exist");
        let nodes = nodes.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
        for path in nodes {
            let name = path.file_name().and_then(|name| name.to_str()).expect("a file name");
            fs::copy(&path, lab.path(name)).expect("a test program is copied");
        }
        has("python3", "--version").then_some(lab)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the verdict and the report, or the error. `@name` is a file in the folder.
    ///
    /// Tests pass their scripts to `--bin python3`. Executing a file that this process has just
    /// written would fail while another thread forks.
    pub(crate) fn run(&self, line: &str) -> Result<(Verdict, String), ErrorMessage> {
        self.run_until(line, &AtomicBool::new(false))
    }

    /// Like [`Lab::run`]. Setting `interrupted` stands for Ctrl-C.
    pub(crate) fn run_until(
        &self,
        line: &str,
        interrupted: &AtomicBool,
    ) -> Result<(Verdict, String), ErrorMessage> {
        let mut words: Vec<String> = vec!["lab".into()];
        for word in line.split(' ') {
            match word.strip_prefix('@') {
                Some(name) => words.push(self.path(name).display().to_string()),
                None if word == "python3" => words.push(PYTHON.clone()),
                None => words.push(word.into()),
            }
        }
        // The tests start hundreds of interpreters. -S skips the search for installed packages.
        if line.contains("--bin python3")
            && let Some(separator) = words.iter().position(|word| word == "--")
        {
            words.insert(separator + 1, "-S".into());
        }
        if !line.starts_with("course") && !line.contains("--record") {
            words.insert(2, format!("--record={}", self.path("run.json").display()));
        }
        let command = Arguments::try_parse_from(words).map_err(ErrorMessage::new)?.command;
        let mut report = String::new();
        let outcome = command.run(&mut |line| report += &format!("{line}\n"), interrupted);
        Ok((outcome.map_err(ErrorMessage::new)?.verdict, report))
    }

    /// Runs a command, and asserts its verdict and some parts of its report.
    #[track_caller]
    pub(crate) fn expect(&self, line: &str, verdict: Verdict, parts: &[&str]) -> String {
        let (actual, report) = self.run(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        // A missed deadline in real time gives no verdict on a busy machine, but is still described.
        let is_overloaded = report.contains("Repeat the test on an idle machine");
        let actual = if is_overloaded && verdict != Verdict::Passed { verdict } else { actual };
        assert_eq!(actual, verdict, "{line}\n{report}");
        for part in parts {
            assert!(report.contains(part), "{line}: no {part:?} in\n{report}");
        }
        report
    }

    #[track_caller]
    pub(crate) fn expect_refusal(&self, line: &str, part: &str) {
        let error = self.run(line).expect_err(line);
        assert!(error.to_string().contains(part), "{line}: no {part:?} in\n{error}");
    }

    /// The last run that was recorded.
    pub(crate) fn recording(&self) -> Value {
        let text = synod_lab_tester::read_recording(&self.path("run.json")).expect("a recording");
        serde_json::from_str(&text).expect("a recording is JSON")
    }
}
