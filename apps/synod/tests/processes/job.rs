//! Tests `synod job` with shell scripts as map and reduce, while workers and the coordinator crash.
//!
//! [`lab`] has the tests of the first lab of MIT's course on distributed systems; [`faults`] has what they lack.

mod chains;
mod cluster;
mod confinement;
mod faults;
mod files;
mod guesses;
mod habits;
mod hadoop;
mod lab;
mod order;
mod pipes;
mod requests;
mod spark;
mod streaming;
mod tables;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::synod;

/// A folder with input, programs and jobs of its own. They run on the cluster whose file is given.
pub(super) struct Site(TempDir, Option<PathBuf>);

impl Site {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().unwrap(), None)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The names in the site's folder that S3 would hide in a mounted bucket.
    pub(crate) fn working_folders(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path(".")).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
        names.filter(|name| synod_fs_client::working::is_reserved_key(name)).collect()
    }

    /// Eight books of the same words in other numbers.
    pub(super) fn with_books() -> Self {
        let site = Self::new();
        for book in 0..8_usize {
            let words = (0..4_000).map(|at| format!("w{}", at * (book + 3) % 97));
            let words: Vec<_> = words.collect();
            let lines: Vec<_> = words.chunks(9).map(|line| line.join(" ")).collect();
            site.write(&format!("book-{book}.txt"), &lines.join("\n"));
        }
        site
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Creates a shell script.
    pub(super) fn program(&self, name: &str, script: &str) {
        self.write(name, &format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Like `program`, for a script that shares files with others in this folder, on any worker.
    pub(super) fn shared_program(&self, name: &str, script: &str) {
        self.program(name, &format!("cd '{}'\n{script}", self.0.path().display()));
    }

    /// Starts `synod job` with these words, to be waited for.
    pub(super) fn start(&self, words: &[&str]) -> Child {
        let mut synod = synod(self.0.path());
        synod.env("SYNOD_JOBS", self.path("jobs")).arg("job").args(words);
        if let Some(cluster) = &self.1 {
            synod.env("SYNOD_CLUSTER", cluster).args(["--run-on", "cluster"]);
        }
        synod.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    pub(super) fn run(&self, words: &[&str]) -> Output {
        self.start(words).wait_with_output().unwrap()
    }

    /// Runs a job that must succeed, and gives its output.
    pub(super) fn done(&self, words: &[&str]) -> Vec<String> {
        let ran = self.run(words);
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        self.output("out")
    }

    /// Runs a job that must succeed, and gives its standard output.
    pub(super) fn printed(&self, words: &[&str]) -> Vec<u8> {
        let ran = self.run(words);
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        ran.stdout
    }

    /// Runs a job that must fail without a result. Returns its standard error.
    pub(super) fn refused(&self, words: &[&str]) -> String {
        let ran = self.run(words);
        let stderr = String::from_utf8(ran.stderr).unwrap();
        assert!(!ran.status.success(), "{stderr}");
        assert!(!self.path("out").exists(), "{stderr}");
        stderr
    }

    /// All lines of the output, in order.
    pub(super) fn output(&self, name: &str) -> Vec<String> {
        let parts = fs::read_dir(self.path(name)).unwrap();
        let texts = parts.map(|part| fs::read_to_string(part.unwrap().path()).unwrap());
        let mut lines: Vec<_> =
            texts.flat_map(|it| it.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
        lines.sort();
        lines
    }

    pub(super) fn status(&self) -> Value {
        let ran = self.run(&["status", "--json"]);
        serde_json::from_slice(&ran.stdout).unwrap_or_default()
    }

    /// Waits until the status of the last job is as wanted.
    pub(super) fn until<T>(&self, what: &str, mut look: impl FnMut(&Value) -> Option<T>) -> T {
        let began = std::time::Instant::now();
        loop {
            let status = self.status();
            if let Some(found) = look(&status) {
                return found;
            }
            assert!(began.elapsed().as_secs() < 60, "{what}: {status}");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// The expected count of each word in the books.
    pub(super) fn counted(&self) -> Vec<String> {
        let mut counts = BTreeMap::new();
        for book in 0..8 {
            let text = fs::read_to_string(self.path(&format!("book-{book}.txt"))).unwrap();
            for word in text.split_whitespace() {
                *counts.entry(word.to_owned()).or_insert(0) += 1;
            }
        }
        counts.into_iter().map(|(word, count)| format!("{word}\t{count}")).collect()
    }
}

/// Prints each word with a 1.
pub(super) const SPLIT: &str = r#"tr -s '[:space:]' '\n' | sed '/^$/d; s/$/\t1/'"#;

/// Adds up the numbers of each word, which come together.
pub(super) const SUM: &str = r#"awk -F '\t' '$1 != k { if (NR > 1) print k "\t" n; k = $1; n = 0 } { n += $2 } END { if (NR) print k "\t" n }'"#;
