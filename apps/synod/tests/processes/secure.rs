//! Clusters with TLS, users and roles. [`connections`] tries who is let in, [`matrix`] who may do what, [`forgery`]
//! what a user cannot reach by guessing numbers; [`clusters`] follows whole clusters.

mod cache;
mod clusters;
mod connections;
mod forgery;
mod forwarding;
mod jobs;
pub(crate) mod joining;
mod matrix;
mod memory;
mod migration;
mod mvcc;
mod owners;
mod paths;
mod plain_port;
mod queues;
mod removed_user;
mod reports;
mod setup;
mod task_files;
mod task_prefixes;

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use synod_client::{KvClient, Options};
use synod_tls::{Connector, Files, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::{Cluster, Ran, STEADY, until};

/// For a node's file. All nodes of a test share one certificate.
const TLS: &str =
    "[tls]\nca = \"certs/ca.pem\"\ncert = \"certs/any.pem\"\nrevoked = \"certs/revoked.pem\"\n";

/// A cluster that has an authority, with certificates for its nodes, root, ann and bo.
pub(crate) struct Secure(pub(crate) Cluster);

impl Secure {
    /// Makes the files and the certificates, and starts nothing.
    fn make(nodes: usize, settings: &str) -> Self {
        let secure = Self(Cluster::make(nodes, settings));
        for words in ["init", "node any 127.0.0.1", "client root", "client ann", "client bo"] {
            secure.done(&format!("certs {words}"));
        }
        secure
    }

    /// Starts nodes that require TLS; commands are root.
    pub(crate) async fn start(nodes: usize, services: &str) -> Self {
        let cache = if services.contains("cache") { crate::cache_cluster::FREE_PORTS } else { "" };
        // An election leaves the outcome of a change of rights unknown.
        let log = if nodes > 1 { STEADY } else { "" };
        Self::start_with(nodes, &format!("services = [{services}]\n{cache}\n{log}")).await
    }

    pub(crate) async fn start_with(nodes: usize, settings: &str) -> Self {
        Self::start_by(nodes, settings, Cluster::run_all).await
    }

    /// Like `start_with`. `run` starts the nodes.
    pub(crate) async fn start_by(nodes: usize, settings: &str, run: fn(&mut Cluster)) -> Self {
        let mut secure = Self::make(nodes, &format!("{settings}\n{TLS}"));
        secure.configure_clients();
        run(&mut secure.0);
        secure.ready().await;
        secure
    }

    /// Waits until all nodes are ready and the users exist. Returns the leader.
    async fn ready(&mut self) -> usize {
        let leader = self.user("root").scope(self.0.ready()).await;
        until("there are users", async || (self.synod("users me").code == Some(0)).then_some(()))
            .await;
        leader
    }

    fn configure_clients(&self) {
        let mut file =
            std::fs::File::options().append(true).open(self.0.path("cluster.toml")).unwrap();
        writeln!(file, "[tls]\nca = \"certs/ca.pem\"\ncert = \"certs/root.pem\"").unwrap();
    }

    /// A connector that trusts the cluster and presents no credentials.
    pub(crate) fn anonymous(&self) -> Connector {
        Connector::new(Tls::client(Files::trusting(self.0.path("certs/ca.pem"))).unwrap())
    }

    /// A connector that presents the certificate of this name.
    pub(crate) fn user(&self, name: &str) -> Connector {
        let own = ["pem", "key"].map(|ending| self.0.path(&format!("certs/{name}.{ending}")));
        let files = Files { own: Some(own.into()), ..Files::trusting(self.0.path("certs/ca.pem")) };
        Connector::new(Tls::client(files).unwrap())
    }

    async fn kv(&self, connector: &Connector) -> KvClient {
        let options = Options { timeout_ms: 60_000, open_timeout_ms: 20_000, ..Options::default() };
        let connect =
            || connector.clone().scope(KvClient::connect(self.0.clients.clone(), options.clone()));
        until("the client is let in", async || connect().await.ok()).await
    }

    fn synod(&self, words: &str) -> Ran {
        self.with(&[], words, "")
    }

    /// Runs a command with these variables and this input.
    pub(crate) fn with(&self, variables: &[(&str, &str)], words: &str, input: &str) -> Ran {
        let (own, program) = words.split_at(words.find(" -- ").unwrap_or(words.len()));
        let mut command = self.0.command(&own.split(' ').collect::<Vec<_>>());
        if !words.starts_with("certs") && !words.starts_with("job ") {
            command.args(["--timeout-ms", "60000"]);
        }
        command
            .args(program.split_whitespace())
            .envs(variables.iter().copied())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // The command may have exited without reading.
        child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
        Ran::of(child.wait_with_output().unwrap())
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn done(&self, words: &str) -> String {
        let mut ran = self.synod(words);
        // A change of rights that met an election is made again, as a person would. It may then be there already.
        while ran.code == Some(4) && !words.starts_with("kv") {
            ran = self.synod(words);
            ran.code = ran.code.map(|code| if code == 3 { 0 } else { code });
        }
        assert_eq!(ran.code, Some(0), "{words}: {ran:?}");
        ran.out
    }

    /// Asks the first node `METHOD PATH`; the code and the whole answer.
    pub(crate) async fn http(
        &self,
        connector: &Connector,
        request: &str,
        body: &str,
    ) -> (u16, String) {
        let (address, length) = (&self.0.https[0], body.len());
        let credential =
            connector.credential().map(|it| format!("authorization: {}\r\n", it.to_header()));
        let head =
            format!("{request} HTTP/1.1\r\nhost: {address}\r\n{}", credential.unwrap_or_default());
        let kind = if body.starts_with('{') { "content-type: application/json\r\n" } else { "" };
        let whole =
            format!("{head}{kind}content-length: {length}\r\nconnection: close\r\n\r\n{body}");
        let (mut stream, mut answer) = (connector.connect(address).await.unwrap(), String::new());
        stream.write_all(whole.as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        (answer[9..12].parse().unwrap(), answer)
    }

    /// Changes rights as root, sooner than a command would.
    pub(crate) async fn change(&self, root: &Connector, command: Value) {
        let (_, answer) = self.http(root, "POST /auth/change", &json!(command).to_string()).await;
        assert!(answer.ends_with("{\"Ok\":null}\n"), "{command}: {answer}");
    }

    /// Waits until a node has logged these words.
    async fn logs(&self, node: usize, words: &str) {
        let log = || self.0.log(node);
        until(&format!("node {node} says {words:?}"), async || log().contains(words).then_some(()))
            .await;
    }
}

/// Longer than anything takes.
const MINUTE: Duration = Duration::from_secs(60);
