//! Builds a student's Rust program, so that a test never runs an outdated one.

use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::Ordering;
use std::thread;

use serde_json::Value;

use crate::Error;
use crate::tester::Tester;

/// Builds the program whose `main` is in the file `source`, and returns its path. Prints the
/// compiler's errors and warnings.
pub(crate) fn build(source: &Path, tester: &mut Tester<'_>) -> Result<PathBuf, Error> {
    let name = source.display();
    let source = source.canonicalize().map_err(|error| Error::file("read", source, error))?;
    let Some(project) = source.ancestors().find(|folder| folder.join("Cargo.toml").is_file())
    else {
        return Err(Error::Usage(format!("cannot build {name}: it is not in a Cargo project")));
    };
    if !project.join("target/debug").exists() {
        (tester.print)(&format!("Building {name}. The first build also compiles the libraries."));
    }

    let output = run(command(project, &source), tester).map_err(|error| {
        Error::Usage(format!("cannot run cargo to build {name}: {error}; see https://rustup.rs"))
    })?;
    if tester.interrupted.load(Ordering::Relaxed) {
        return Err(Error::Interrupted);
    }

    let mut executable = None;
    let mut first_error = None;
    for line in output.stdout.split(|byte| *byte == b'\n') {
        // A build script or a macro may print lines that are not cargo's.
        let Ok(event) = serde_json::from_slice::<Value>(line) else { continue };
        let diagnostic = &event["message"];
        diagnostic["rendered"].as_str().unwrap_or_default().lines().for_each(&mut *tester.print);
        if diagnostic["level"] == "error" && first_error.is_none() {
            first_error = diagnostic["message"].as_str().map(str::to_owned);
        }
        // On Windows, a canonical path has a prefix that cargo's paths lack.
        let main_file = event["target"]["src_path"].as_str().map(Path::new);
        if main_file.is_some_and(|file| file.canonicalize().is_ok_and(|file| file == source)) {
            executable = event["executable"].as_str().map(PathBuf::from).or(executable);
        }
    }

    match (executable, first_error) {
        (Some(executable), _) => Ok(executable),
        (None, Some(error)) => Err(Error::Usage(format!("{name} does not compile: {error}"))),
        (None, None) if output.status.success() => {
            Err(Error::Usage(format!("{name} is not the main file of a program")))
        }
        (None, None) => {
            let log = String::from_utf8_lossy(&output.stderr);
            Err(Error::Usage(format!("cargo cannot build {name}:\n{}", log.trim_end())))
        }
    }
}

/// Runs cargo, and names each library as soon as it is compiled.
fn run(mut cargo: Command, tester: &mut Tester<'_>) -> io::Result<Output> {
    let mut child = cargo.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let events = BufReader::new(child.stdout.take().expect("standard output is a pipe"));
    let mut log = child.stderr.take().expect("standard error is a pipe");
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    thread::scope(|scope| {
        // Cargo would block on a full pipe.
        let reader = scope.spawn(|| log.read_to_end(&mut stderr));
        for line in events.split(b'\n').map_while(Result::ok) {
            let event: Value = serde_json::from_slice(&line).unwrap_or_default();
            let is_library =
                matches!(event["target"]["kind"][0].as_str(), Some("lib" | "proc-macro"));
            if let Some(name) = event["target"]["name"].as_str()
                && is_library
                && event["fresh"] == false
            {
                (tester.print)(&format!("  compiled {name}"));
            }
            stdout.extend(line);
            stdout.push(b'\n');
        }
        reader.join().expect("reading does not panic")
    })?;
    Ok(Output { status: child.wait()?, stdout, stderr })
}

fn command(project: &Path, source: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--quiet", "--message-format=json"]);
    cargo.current_dir(project).stdin(Stdio::null());

    // Cargo cannot tell two copies of a project apart if they share a target folder. It would take
    // the program of the solutions for that of the skeletons, if their files are older.
    cargo.args(["--target-dir", "target"]);

    // An exercise that is half written must not keep another one from being checked.
    match source.file_stem() {
        Some(stem) if source.parent() == Some(&project.join("src/bin")) => {
            cargo.arg("--bin").arg(stem)
        }
        _ => cargo.arg("--bins"),
    };
    cargo
}
