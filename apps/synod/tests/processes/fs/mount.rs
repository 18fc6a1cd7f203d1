//! `synod fs mount`, through the kernel. This file starts and stops mounts for the tests.
//!
//! The nodes and the mounts are child processes, so the tests may block on file operations.

mod contents;
mod costs;
mod everyday;
mod failures;
mod fence;
mod locks;
mod names;
mod sqlite;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use crate::cluster::{AMPLE, Cluster, run, until};
use crate::signals;

/// Set in the process that runs one test alone.
const IS_ALONE: &str = "SYNOD_TEST_IS_ALONE";

/// Runs the calling test again in a process of its own. Returns true only in that process.
///
/// A child of another test would otherwise inherit this test's open files for a moment. It would
/// flush them, delay the release of their locks, and wait for a mount whose cluster is down.
pub(crate) fn runs_here(programs: &[&str]) -> bool {
    if std::env::var_os(IS_ALONE).is_some() {
        return true;
    }
    if File::options().read(true).write(true).open("/dev/fuse").is_err() {
        synod_skip::skipped("it needs access to /dev/fuse");
        return false;
    }
    for program in ["fusermount3", "timeout"].iter().chain(programs) {
        if Command::new(program).arg("--version").output().is_err() {
            synod_skip::skipped(&format!("it needs {program}"));
            return false;
        }
    }
    // `timeout` also signals the nodes and the mounts, which ends a file operation that hangs.
    let mut command = Command::new("timeout");
    command.args(["--kill-after=10", "240"]).arg(std::env::current_exe().unwrap());
    command
        .args(["--include-ignored", "--exact", std::thread::current().name().unwrap()])
        .env(IS_ALONE, "1");
    let ran = run(command.stdin(Stdio::null()));
    assert!(ran.code == Some(0) && ran.out.contains(" 1 passed"), "{}\n{}", ran.out, ran.err);
    false
}

/// A running `synod fs mount`. Dropping it unmounts, even if files are open.
pub(crate) struct Mount {
    pub(super) dir: PathBuf,
    log: PathBuf,
    process: Child,
}

impl Mount {
    /// Mounts at `name` in the cluster's directory. The timeout is long unless `flags` set one.
    pub(crate) fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Self {
        Self::start_as(cluster, name, flags, &[])
    }

    /// Like `start`, with environment variables that select a user.
    fn start_as(cluster: &Cluster, name: &str, flags: &[&str], variables: &[(&str, &str)]) -> Self {
        let (dir, log) = (cluster.path(name), cluster.path(&format!("{name}.log")));
        fs::create_dir_all(&dir).unwrap();
        let mut command = cluster.command(&["fs", "mount", name]);
        command.args(flags).envs(variables.iter().copied());
        if !flags.contains(&AMPLE[0]) && !flags.contains(&"--hard") {
            command.args(AMPLE);
        }
        command.stdout(Stdio::piped()).stderr(File::create(&log).unwrap());
        let mut mount = Self { dir, log, process: command.spawn().unwrap() };
        let mut line = String::new();
        BufReader::new(mount.process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(line.starts_with("mounted "), "{name} is not mounted: {line:?}");
        mount
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(name), contents).unwrap();
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Opens a file for reading and writing, and creates it if necessary.
    fn open(&self, name: &str) -> File {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).open(self.path(name)).unwrap()
    }

    fn signal(&self, signal: Signal) {
        signals::send(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Waits until the process has ended and the directory is unmounted. Returns the exit code.
    async fn ended(&mut self) -> Option<i32> {
        let status = until("the mount ends", async || self.process.try_wait().unwrap()).await;
        let device = |path: &Path| fs::metadata(path).unwrap().dev();
        assert_eq!(device(&self.dir), device(&self.log), "the directory is still mounted");
        status.code()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
        Command::new("fusermount3").arg("-uz").arg(&self.dir).output().ok();
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("== {}\n{log}", self.dir.display());
        }
    }
}

fn errno<T>(result: io::Result<T>) -> Option<Errno> {
    result.err().map(|error| Errno::from_io_error(&error).unwrap())
}

/// The sorted names in a directory.
fn list(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
