//! The secure node, with every service and some data, that answers the questions about callers.

use std::cell::Cell;
use std::fs;

use serde_json::{Value, json};
use synod_tls::Connector;

use super::endpoints::{ENDPOINTS, KV_OVER_HTTP, SHARED};
use super::exchange::{Outcome, Target};
use super::{free_ports, profiles};
use crate::cluster::until;
use crate::operations::site::{ensure, eventually};
use crate::secure::Secure;

/// Data that no caller may see after its access has ended.
pub(super) const SECRET: &str = "secret";
pub(super) const SECRET_IN_BASE64: &str = "c2VjcmV0";

/// The value of every setting that limits connections.
pub(super) const MAX_CONNECTIONS: usize = 32;

pub(super) struct Node {
    pub(super) secure: Secure,
    /// A token of root.
    pub(super) root: String,
    users: Cell<u32>,
}

impl Node {
    pub(super) async fn start() -> Self {
        let services = Vec::from_iter(profiles().map(|profile| profile.name));
        let limits =
            ["cache.max_connections", "limits.max_connections", "limits.max_http_connections"]
                .map(|key| format!("{key} = {MAX_CONNECTIONS}\n"));
        let settings = format!("services = {services:?}\n{}{}", free_ports(), limits.concat());
        let secure = Secure::start_with(1, &settings).await;
        secure.done("store status --wait");
        secure.done("cache status --wait");
        let root = secure.done("users token root test").trim().to_owned();
        let node = Self { secure, root, users: Cell::new(0) };
        node.fill().await;
        node
    }

    async fn fill(&self) {
        // A download and a snapshot must exceed the buffers between the node and a reader that pauses.
        let large = "x".repeat(500_000);
        for (path, contents) in [("/a/large", large.repeat(64) + SECRET), ("/in", "a".into())] {
            let put = || self.secure.with(&[], &format!("fs put - {path}"), &contents).code;
            until("files can be written", async || (put() == Some(0)).then_some(())).await;
        }
        for key in ["a/large", "b/1", "b/2", "b/3"] {
            self.call(&format!("PUT /kv/{key}"), &large).await;
        }
        self.call("PUT /kv/a/k", "v").await;
        self.call("PUT /store/keys/default/a/large", &large).await;
        self.cache("a/large", &large).await;
        self.secure.done("job count synod:///in -o synod:///out --run-on cluster");
    }

    /// Every endpoint at each of its own ports, and at this number of the shared ones.
    pub(super) async fn targets(&self, shared_ports: usize) -> Vec<Target> {
        let mut targets = Vec::new();
        for endpoint in ENDPOINTS {
            let count = if endpoint.ports == SHARED { shared_ports } else { usize::MAX };
            for &port in endpoint.ports.iter().take(count) {
                let address = self.address(endpoint.service, port).await;
                // Executors connect over loopback, without TLS.
                let connector = if port == "executors" {
                    Connector::default()
                } else {
                    self.secure.anonymous()
                };
                targets.push(Target { endpoint, port, address, connector });
            }
        }
        targets
    }

    async fn address(&self, service: &str, port: &str) -> String {
        let file = synod_cluster::config::Cluster::read(&self.secure.0.path("cluster.toml"));
        let member = file.unwrap().nodes.remove(0);
        let announced = match (service, port) {
            (_, "client") => return member.client,
            (_, "http") => return member.http.unwrap(),
            (_, "peer") => return member.peer,
            ("cache", _) => self.call("GET /cache/status", "").await["hosts"][0][port].take(),
            ("tasks", "executors") => {
                let number = fs::read_to_string(self.secure.0.path("node1/agent/port"));
                return format!("127.0.0.1:{}", number.unwrap());
            }
            ("jobs", _) => {
                let worker = self.secure.done("job workers --json --run-on cluster");
                serde_json::from_str::<Value>(&worker).unwrap()["address"].take()
            }
            _ => panic!("the address of the port {port} of {service} is unknown"),
        };
        announced.as_str().unwrap().into()
    }

    pub(super) fn http(&self) -> Target {
        let address = self.secure.0.https[0].clone();
        Target {
            endpoint: &KV_OVER_HTTP,
            port: "http",
            address,
            connector: self.secure.anonymous(),
        }
    }

    /// Sends an HTTP request as root, and returns its JSON if it has any.
    async fn call(&self, request: &str, body: &str) -> Value {
        let (code, answer) = self.secure.http(&self.secure.user("root"), request, body).await;
        assert!(code < 300, "{request}: {answer}");
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
    }

    async fn cache(&self, key: &str, value: &str) {
        let connect = || {
            synod_cache_client::Client::new(self.secure.0.https.clone(), crate::cluster::TIMEOUT)
        };
        let client = self.secure.user("root").sync_scope(connect);
        client.call(&[b"SET", key.as_bytes(), value.as_bytes()]).await.unwrap();
    }

    pub(super) async fn change(&self, command: Value) {
        self.secure.change(&self.secure.user("root"), command).await;
    }

    /// Adds a user with a role of the same name. Returns that name and a token.
    pub(super) async fn add_user(&self, permissions: &[Value], valid_s: u64) -> (String, String) {
        let user = format!("user{}", self.users.replace(self.users.get() + 1));
        self.change(json!({ "grant": [user, permissions] })).await;
        self.secure.done(&format!("users add {user} --role {user}"));
        let token = self.secure.done(&format!("users token {user} test --valid {valid_s}s"));
        (user, token.trim().into())
    }

    pub(super) async fn accepts(&self, token: &str) -> bool {
        self.http().ask(Some(token), "POST /auth/me").await.0 == Outcome::Found
    }

    /// Writes the [`SECRET`] wherever a stream could see it.
    pub(super) async fn write_secrets(&self) {
        self.call("PUT /kv/a/k", SECRET).await;
        self.call("POST /queue/push", &json!({ "work": SECRET }).to_string()).await;
        self.call(&format!("PUT /webhdfs/v1/a/{SECRET}?op=MKDIRS"), "").await;
        self.cache("a/k", SECRET).await;
    }

    pub(super) async fn remove_secrets(&self) {
        self.call("PUT /kv/a/k", "v").await;
        self.call("POST /queue/take", r#"{"silence_ms":600000,"wait_ms":0}"#).await;
        self.call(&format!("DELETE /webhdfs/v1/a/{SECRET}?op=DELETE"), "").await;
        self.cache("a/k", "v").await;
    }

    /// The TCP ports on which the node's process listens, whether or not a service declares them.
    pub(super) fn open_ports(&self) -> Vec<u16> {
        let process = format!("/proc/{}", self.secure.0.pid(1));
        let files = fs::read_dir(format!("{process}/fd")).unwrap().flatten();
        let files = Vec::from_iter(files.flat_map(|file| fs::read_link(file.path())));
        let tables = ["tcp", "tcp6"]
            .map(|name| fs::read_to_string(format!("{process}/net/{name}")).unwrap_or_default());
        let port = |line: &str| {
            // The columns are the local address, the state (listening) and the inode.
            let [_, local, _, "0A", _, _, _, _, _, inode, ..] =
                Vec::from_iter(line.split_whitespace())[..]
            else {
                return None;
            };
            let is_own = files.contains(&format!("socket:[{inode}]").into());
            u16::from_str_radix(local.split_once(':')?.1, 16).ok().filter(|_| is_own)
        };
        tables.concat().lines().filter_map(port).collect()
    }

    /// The most memory that the node has used.
    pub(super) fn peak_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.secure.0.pid(1))).unwrap();
        let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
        words.nth(1).unwrap().parse::<u64>().unwrap() >> 10
    }

    /// Lowers the peak to the current use, where the kernel allows that, and returns it.
    pub(super) fn reset_peak_mib(&self) -> u64 {
        fs::write(format!("/proc/{}/clear_refs", self.secure.0.pid(1)), "5").ok();
        self.peak_mib()
    }

    pub(super) async fn doctor_finds_no_problem(&self) {
        eventually(async || {
            let ran = self.secure.0.synod_aside(&["doctor"]).await;
            ensure(ran.code == Some(0), || ran.out)
        })
        .await;
    }
}
