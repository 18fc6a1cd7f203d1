//! The etcd API beyond keys: users, TLS, locks, the gateway, the import and the `etcd` command line.
//!
//! Tests that need `etcd` or `etcdctl` are skipped unless `SYNOD_TEST_ETCD` names their directory.

pub(crate) mod auth;
mod bad_days;
mod certificates;
mod command_line;
mod concurrency;
mod etcd_files;
mod etcdctl;
mod following;
mod gateway;
mod grpc;
mod import;
mod installers;
mod monitoring;
mod moving;
mod pki;
pub(crate) mod ports;
mod runbooks;
mod tls;

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{PutRequest, RangeRequest};
use tempfile::TempDir;

use crate::cluster::{Ran, run, synod, three_ports, until};

/// The members of a cluster that is started with etcd's command line.
struct Members {
    dir: TempDir,
    /// The client port of each member. The next one is its peer port, and with `https` the one after it
    /// serves probes.
    ports: Vec<u16>,
    scheme: &'static str,
    running: Vec<Child>,
    /// Whether the members get `SYNOD_INSECURE`.
    is_insecure: bool,
}

impl Members {
    /// Prepares members that run `program` under the name `etcd`.
    fn of(program: impl Into<PathBuf>, count: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        symlink(program.into(), dir.path().join("etcd")).unwrap();
        let ports = (0..count).map(|_| three_ports()).collect();
        Self { dir, ports, scheme: "http", running: Vec::new(), is_insecure: false }
    }

    fn of_synod(count: usize) -> Self {
        Self::of(env!("CARGO_BIN_EXE_synod"), count)
    }

    /// Starts synod, and waits until every member is healthy.
    async fn start(count: usize) -> Self {
        Self::of_synod(count).run("").await
    }

    /// Starts the members that do not run with these further flags, and waits until each is healthy.
    async fn run(mut self, flags: &str) -> Self {
        self.spawn(flags);
        for member in 0..self.ports.len() {
            self.until_healthy(member).await;
        }
        self
    }

    async fn until_healthy(&self, member: usize) {
        let port = self.ports[member] + if self.scheme == "https" { 2 } else { 0 };
        let is_healthy =
            async || gateway::get(port, "/health").await.filter(|(code, _)| *code == 200);
        until("the member is healthy", is_healthy).await;
    }

    fn spawn(&mut self, flags: &str) {
        let peer =
            |member: usize| format!("{}://127.0.0.1:{}", self.scheme, self.ports[member] + 1);
        let all: Vec<_> =
            (0..self.ports.len()).map(|member| format!("m{member}={}", peer(member))).collect();
        // As in etcd, a change of leader fails the writes in flight. A busy machine must not cause one.
        let timeout = if self.ports.len() > 1 { "--election-timeout 2000" } else { "" };
        let spawn = |member: usize| {
            let (url, peer) = (self.url(member), peer(member));
            let probes = match self.scheme {
                "https" => {
                    format!("--listen-metrics-urls http://127.0.0.1:{}", self.ports[member] + 2)
                }
                _ => String::new(),
            };
            let flags = format!(
                "--name m{member} --listen-client-urls {url} --advertise-client-urls={url} \
                 --listen-peer-urls {peer} -initial-advertise-peer-urls {peer} {timeout} {probes} {flags}"
            );
            let log = File::create(self.dir.path().join(format!("m{member}.log"))).unwrap();
            self.etcd(&flags)
                .env("ETCD_INITIAL_CLUSTER", all.join(","))
                .stderr(log)
                .spawn()
                .unwrap()
        };
        let started: Vec<_> = (self.running.len()..self.ports.len()).map(spawn).collect();
        self.running.extend(started);
    }

    fn kill(&mut self) {
        for mut child in self.running.drain(..) {
            child.kill().ok();
            child.wait().ok();
        }
    }

    fn etcd(&self, flags: &str) -> Command {
        let mut command = Command::new(self.dir.path().join("etcd"));
        command.current_dir(&self.dir).env_clear().args(flags.split_whitespace());
        command.envs(self.is_insecure.then_some(("SYNOD_INSECURE", "true")));
        command
    }

    fn url(&self, member: usize) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.ports[member])
    }

    async fn client(&self, member: usize) -> Client {
        Client::connect(&self.url(member)).await.unwrap()
    }

    /// Runs a command of synod at the peer port of the first member.
    fn synod(&self, words: &str) -> Ran {
        let address = format!("127.0.0.1:{}", self.ports[0] + 1);
        run(synod(self.dir.path()).env("SYNOD_CLUSTER", address).args(words.split(' ')))
    }

    /// Runs `etcdctl` against a member. The text after ` < ` is its input, with `;` for line ends.
    fn etcdctl(&self, member: usize, line: &str) -> Ran {
        let (words, input) = line.split_once(" < ").unwrap_or((line, ""));
        let mut command = Command::new(peer("etcdctl").unwrap());
        command.current_dir(&self.dir).env_clear().env("ETCDCTL_ENDPOINTS", self.url(member));
        command.args(["--command-timeout=60s", "--dial-timeout=60s"]).args(words.split(' '));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // The command may have exited without reading.
        child.stdin.take().unwrap().write_all(input.replace(';', "\n").as_bytes()).ok();
        Ran::of(child.wait_with_output().unwrap())
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!(
                "{}",
                std::fs::read_to_string(self.dir.path().join("m0.log")).unwrap_or_default()
            );
        }
        crate::panics::assert_none_logged(self.dir.path());
    }
}

/// The path of one of etcd's programs.
fn peer(program: &str) -> Option<PathBuf> {
    let Some(programs) = std::env::var_os("SYNOD_TEST_ETCD") else {
        synod_skip::skipped("SYNOD_TEST_ETCD does not name the directory of etcd");
        return None;
    };
    Some(PathBuf::from(programs).join(program))
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}
