//! Servers that run from `zoo.cfg`, as synod or as Debian's ZooKeeper.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::timeout;

use super::word;
use crate::cluster::{synod, three_ports, until};

pub(super) const JAR: &str = "/usr/share/java/zookeeper.jar";

/// Whether ZooKeeper is installed. If not, reports the test as skipped.
pub(super) fn has_zookeeper() -> bool {
    let is_installed = Path::new(JAR).exists();
    if !is_installed {
        synod_skip::skipped("Debian's package zookeeper is not installed");
    }
    is_installed
}

/// A JVM that starts quickly.
pub(super) fn java(class_path: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path]);
    command
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Synod,
    ZooKeeper,
}

pub(super) struct Ensemble {
    dir: TempDir,
    /// The first of each server's three ports: for clients, for the quorum, and for elections.
    ports: Vec<u16>,
    running: BTreeMap<usize, Child>,
    /// The flags `-D` of every server.
    pub(super) flags: String,
}

impl Ensemble {
    /// Reserves ports for the servers from 1 to `count`.
    pub(super) fn new(count: usize) -> Self {
        let ports = (0..count).map(|_| three_ports()).collect();
        Self {
            dir: tempfile::tempdir().unwrap(),
            ports,
            running: BTreeMap::new(),
            flags: String::new(),
        }
    }

    /// Starts a standalone server with these lines in its file.
    pub(super) async fn standalone(program: Program, flags: &str, lines: &str) -> Self {
        let mut ensemble = Self::new(1);
        ensemble.flags = flags.into();
        ensemble.configure(1, lines);
        ensemble.start(1, program);
        ensemble.wait_for(1, "standalone").await;
        ensemble
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn data(&self, server: usize) -> PathBuf {
        self.path(&format!("data{server}"))
    }

    pub(super) fn address(&self, server: usize) -> String {
        format!("127.0.0.1:{}", self.ports[server - 1])
    }

    pub(super) fn election_address(&self, server: usize) -> String {
        format!("127.0.0.1:{}", self.ports[server - 1] + 2)
    }

    pub(super) fn line(&self, server: usize, role: &str) -> String {
        let port = self.ports[server - 1];
        format!("server.{server}=127.0.0.1:{}:{}:{role};127.0.0.1:{port}", port + 1, port + 2)
    }

    /// The lines of these voters.
    pub(super) fn lines(&self, servers: impl IntoIterator<Item = usize>) -> String {
        servers.into_iter().map(|server| self.line(server, "participant") + "\n").collect()
    }

    pub(super) fn configure(&self, server: usize, lines: &str) {
        let (data, port) = (self.data(server), self.ports[server - 1]);
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("myid"), format!("{server}\n")).unwrap();
        let text = format!(
            "tickTime=3000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={port}\n\
             clientPortAddress=127.0.0.1\nadmin.enableServer=false\n{lines}\n",
            data.display()
        );
        fs::write(self.path(&format!("zoo{server}.cfg")), text).unwrap();
    }

    pub(super) fn command(&self, server: usize, program: Program) -> Command {
        let mut command =
            if program == Program::Synod { synod(self.dir.path()) } else { java(JAR) };
        match program {
            Program::Synod => {
                command.args(["zookeeper", "serve"]).env("SERVER_JVMFLAGS", &self.flags)
            }
            Program::ZooKeeper => command
                .args(self.flags.split_whitespace())
                .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain"),
        };
        command.arg(self.path(&format!("zoo{server}.cfg")));
        command
    }

    pub(super) fn start(&mut self, server: usize, program: Program) {
        let log = fs::File::options().create(true).append(true).open(self.path("log")).unwrap();
        let child =
            self.command(server, program).stdout(log.try_clone().unwrap()).stderr(log).spawn();
        self.running.insert(server, child.unwrap());
    }

    /// Starts a server from a copy of the program, and returns the copy's path.
    pub(super) fn start_copy(&mut self, server: usize) -> PathBuf {
        let original = self.command(server, Program::Synod);
        let copy = self.path("program");
        // A process of its own writes the copy, or another test's child could inherit the open file.
        let copied = Command::new("cp").arg(original.get_program()).arg(&copy).status();
        assert!(copied.unwrap().success());

        let log = fs::File::options().create(true).append(true).open(self.path("log")).unwrap();
        let mut command = crate::cluster::synod_of(&copy, self.dir.path());
        command.args(original.get_args()).stderr(log);
        self.running.insert(server, command.spawn().unwrap());
        copy
    }

    pub(super) fn kill(&mut self, server: usize) {
        let mut child = self.running.remove(&server).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Waits until the server's mode is one of these, which are separated by spaces.
    pub(super) async fn wait_for(&self, server: usize, modes: &str) {
        until(&format!("server {server} is {modes}"), async || {
            // ZooKeeper never closes a connection that ends after it has opened its port and before
            // it has a database: `removeCnxn` throws then.
            let address = self.address(server);
            let answer = timeout(Duration::from_secs(3), word(&address, "srvr")).await.ok()?;
            modes.split(' ').any(|mode| answer.contains(&format!("Mode: {mode}"))).then_some(())
        })
        .await;
    }

    pub(super) async fn is_logged(&self, text: &str) {
        let log = || fs::read_to_string(self.path("log")).unwrap();
        until(text, async || log().contains(text).then_some(())).await;
    }

    /// Waits until `doctor` on a server's machine prints `text`. Returns its whole output.
    pub(super) async fn is_diagnosed(&self, server: usize, text: &str) -> String {
        until(&format!("doctor says {text}"), async || {
            let mut doctor = synod(&self.data(server));
            let ran =
                crate::cluster::run(doctor.args(["doctor", "--cluster", "synod-cluster.toml"]));
            ran.out.contains(text).then_some(ran.out)
        })
        .await
    }

    /// Runs `synod zookeeper WORDS` against a server, which must succeed.
    pub(super) fn synod(&self, server: usize, words: &[&str]) {
        let mut command = synod(self.dir.path());
        command.arg("zookeeper").args(words).args(["--timeout-ms", "30000", "--cluster"]);
        let ran = crate::cluster::run(command.arg(self.data(server).join("synod-cluster.toml")));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        Vec::from_iter(self.running.keys().copied())
            .into_iter()
            .for_each(|server| self.kill(server));
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(self.path("log")).unwrap_or_default());
        }
        crate::panics::assert_none_logged(&self.path(""));
    }
}
