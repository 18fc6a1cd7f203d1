//! The secure node, with every service and some data, that answers the questions about callers.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use serde_json::{Value, json};
use synod_fs_client::{Chunk, Client, Options};
use synod_tls::Connector;

use super::endpoints::{Callers, ENDPOINTS, KV_OVER_HTTP, SHARED};
use super::exchange::{Outcome, Target};
use super::outside::{Outside, open_ports};
use super::{free_ports, profiles};
use crate::cluster::{STEADY, until};
use crate::operations::site::{ensure, eventually};
use crate::s3::Keys;
use crate::secure::Secure;

/// Data that no caller may see after its access has ended.
pub(super) const SECRET: &str = "secret";
pub(super) const SECRET_IN_BASE64: &str = "c2VjcmV0";

/// A file of one chunk, which both the node and the storage node hold.
pub(super) const CHUNK_FILE: &str = "/a/chunk";

/// The value of every setting that limits connections.
pub(super) const MAX_CONNECTIONS: usize = 32;

/// The access key that goes with each token.
pub(super) static ACCESS_KEYS: Mutex<BTreeMap<String, Keys>> = Mutex::new(BTreeMap::new());

pub(super) struct Node {
    outside: Outside,
    chunk: Chunk,
    pub(super) secure: Secure,
    /// A token of root.
    pub(super) root: String,
    users: Cell<u32>,
}

impl Node {
    /// Starts the node as the first of `members`.
    pub(super) async fn start(members: usize) -> Self {
        let services = Vec::from_iter(profiles().map(|profile| profile.name));
        let limits = [
            "cache.max_connections",
            "redis.max_connections",
            "s3.max_connections",
            "zookeeper.max_connections",
            "limits.max_connections",
            "limits.max_http_connections",
        ]
        .map(|key| format!("{key} = {MAX_CONNECTIONS}\n"));
        let log = if members > 1 { STEADY } else { "" };
        let settings = format!(
            "services = {services:?}\ns3.root = '/a'\n{}{}{log}",
            free_ports(),
            limits.concat()
        );
        let secure = Secure::start_by(members, &settings, |cluster| {
            cluster.run_on_bad_disk(1);
            (2..=cluster.https.len()).for_each(|node| cluster.run(node));
        })
        .await;
        secure.done("store status --wait");
        secure.done("cache status --wait");
        let root = add_token(&secure, "root", 3_600);
        let outside = Outside::start(&secure.0).await;
        let chunk = write_chunk(&secure).await;
        let node = Self { outside, chunk, secure, root, users: Cell::new(0) };
        node.fill().await;
        node
    }

    async fn fill(&self) {
        // A download and a snapshot must exceed the buffers between the node and a reader that pauses.
        let large = "x".repeat(500_000);
        for (path, contents) in [("/a/large", large.repeat(64) + SECRET), ("/in", "a".into())] {
            let put = || {
                self.secure
                    .with(&[], &format!("fs put --force --copies 1 - {path}"), &contents)
                    .code
            };
            until("files can be written", async || (put() == Some(0)).then_some(())).await;
        }
        self.secure.done("tasks run --name box-web -- sleep 3600");
        self.secure.done("fs mkdir /a/box");
        self.secure.done("fs snapshot /a/large /a/box/large");
        self.secure.done(&format!("fs snapshot {CHUNK_FILE} /a/box/half"));
        for key in ["a/large", "b/1", "b/2", "b/3"] {
            self.call(&format!("PUT /kv/{key}"), &large).await;
        }
        self.call("PUT /kv/a/k", "v").await;
        self.call("PUT /store/keys/default/a/large", &large).await;
        self.cache("a/large", &large).await;
        self.zookeeper("create --parents /a/large", &large).await;
        self.zookeeper("create /a/k", "v").await;
        self.secure.done("job count synod:///in -o synod:///out --run-on cluster");

        // Map output ends with its job, so each worker gets a short and a long partition of job 0.
        let output = "served".repeat(80_000);
        let index = [0, 6, output.len() as u64].map(u64::to_le_bytes);
        // A worker empties its folder before it opens its port.
        self.address("jobs", "shuffle").await;
        for worker in ["node1/jobs", "outside/worker-1"] {
            let folder = self.secure.0.path(worker).join("scratch/0/map-0.0.0");
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("index"), index.as_flattened()).unwrap();
            fs::write(folder.join("map-0.0.0"), &output).unwrap();
        }
    }

    /// Every endpoint at each of its own ports, and at this number of the shared ones.
    pub(super) async fn targets(&self, shared_ports: usize) -> Vec<Target> {
        let mut targets = Vec::new();
        for endpoint in ENDPOINTS {
            let count = if endpoint.ports == SHARED { shared_ports } else { usize::MAX };
            for &port in endpoint.ports.iter().take(count) {
                // A service's own port may have the name of a shared one.
                let owner = if endpoint.ports == SHARED { "" } else { endpoint.service };
                let address = self.address(owner, port).await;
                let connector = match endpoint.callers {
                    Callers::Users => self.secure.anonymous(),
                    Callers::Nodes(_) => self.secure.user("any"),
                    // Executors connect over loopback, and the answers about routes are signed.
                    Callers::Executors | Callers::Routes => Connector::default(),
                };
                targets.push(Target { endpoint, port, address, connector, ..self.http() });
            }
        }
        targets
    }

    async fn address(&self, service: &str, port: &str) -> String {
        let file = synod_cluster::config::Cluster::read(&self.secure.0.path("cluster.toml"));
        let member = file.unwrap().nodes.remove(0);
        let of_process = |pid| open_ports(pid).pop().map(|number| format!("127.0.0.1:{number}"));
        let find = async || match (service, port) {
            ("", "client") => Some(member.client.clone()),
            ("", "http") => member.http.clone(),
            ("", "peer") => Some(member.peer.clone()),
            ("tasks", "executors") => {
                let number = fs::read_to_string(self.secure.0.path("node1/agent/port")).ok()?;
                Some(format!("127.0.0.1:{number}"))
            }
            ("tasks", "confirm") => {
                let agents = self.secure.done("tasks agents");
                let (_, rest) = agents.split_once("synod.confirm_port=")?;
                Some(format!("127.0.0.1:{}", rest.split_whitespace().next()?))
            }
            ("fs", "disk") => of_process(self.outside.disk.pid()),
            ("jobs", "outside shuffle") => of_process(self.outside.worker.pid()),
            ("jobs", "shuffle") => self.announced("jobs").await,
            _ => self.announced(&format!("{service} {port}")).await,
        };
        until(&format!("the port {port} of {service} is open"), find).await
    }

    async fn announced(&self, name: &str) -> Option<String> {
        let members = self.call("GET /members", "").await;
        let port = members[0]["ports"].as_array()?.iter().find(|port| port["name"] == name)?;
        port["address"].as_str().map(Into::into)
    }

    pub(super) fn http(&self) -> Target {
        let address = self.secure.0.https[0].clone();
        Target {
            endpoint: &KV_OVER_HTTP,
            port: "http",
            address,
            connector: self.secure.anonymous(),
            uid: None,
            chunk: self.chunk.clone(),
        }
    }

    /// Sends an HTTP request as root, and returns its JSON if it has any.
    async fn call(&self, request: &str, body: &str) -> Value {
        let (code, answer) = eventually(async || {
            let (code, answer) = self.secure.http(&self.secure.user("root"), request, body).await;
            // A busy node gives up on requests. Status 503 means that nothing was changed.
            let is_repeated = code == 503 || code == 504 && !request.starts_with("POST");
            if is_repeated { Err(answer) } else { Ok((code, answer)) }
        })
        .await;
        assert!(code < 300, "{request}: {answer}");
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
    }

    async fn cache(&self, key: &str, value: &str) {
        let connect = || {
            synod_redis_client::Client::new(self.secure.0.https.clone(), crate::cluster::TIMEOUT)
        };
        let connect = || self.secure.user("root").sync_scope(connect);
        let set: [&[u8]; 3] = [b"SET", key.as_bytes(), value.as_bytes()];
        for client in [connect(), connect().durable()] {
            eventually(async || client.call(&set).await.map_err(|error| error.to_string())).await;
        }
    }

    async fn zookeeper(&self, words: &str, data: &str) {
        eventually(async || {
            let ran = self.secure.with(&[], &format!("zookeeper {words} -"), data);
            ensure(ran.code == Some(0) || ran.err.contains("exists already"), || ran.err)
        })
        .await;
    }

    pub(super) async fn change(&self, command: Value) {
        self.secure.change(&self.secure.user("root"), command).await;
    }

    /// Adds a user with a role of the same name. Returns that name and a token.
    pub(super) async fn add_user(&self, permissions: &[Value], valid_s: u64) -> (String, String) {
        let user = format!("user{}", self.users.replace(self.users.get() + 1));
        self.change(json!({ "grant": [user, permissions] })).await;
        self.secure.done(&format!("users add {user} --role {user}"));
        let token = add_token(&self.secure, &user, valid_s);
        (user, token)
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
        self.zookeeper("set /a/k", SECRET).await;
    }

    pub(super) async fn remove_secrets(&self) {
        self.call("PUT /kv/a/k", "v").await;
        self.call("POST /queue/take", r#"{"silence_ms":600000,"wait_ms":0}"#).await;
        self.call(&format!("DELETE /webhdfs/v1/a/{SECRET}?op=DELETE"), "").await;
        self.cache("a/k", "v").await;
        self.zookeeper("set /a/k", "v").await;
    }

    /// The ids of the node, its agent, the storage node and the outside worker.
    pub(super) fn processes(&self) -> Vec<u32> {
        let node = self.secure.0.pid(1);
        let arguments = format!("\0agent-process\0{node}\0");
        let agent = fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
            let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
            let command_line = fs::read_to_string(entry.path().join("cmdline")).ok()?;
            command_line.contains(&arguments).then_some(pid)
        });
        [node, self.outside.disk.pid(), self.outside.worker.pid()]
            .into_iter()
            .chain(agent)
            .collect()
    }

    /// The sum of the most memory that each process has used.
    pub(super) fn peak_mib(&self) -> u64 {
        let peak_kib = |pid: u32| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
            let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
            words.nth(1).unwrap().parse::<u64>().unwrap()
        };
        self.processes().into_iter().map(peak_kib).sum::<u64>() >> 10
    }

    /// Lowers the peak to the current use, where the kernel allows that, and returns it.
    pub(super) fn reset_peak_mib(&self) -> u64 {
        for pid in self.processes() {
            fs::write(format!("/proc/{pid}/clear_refs"), "5").ok();
        }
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

/// Gives a user a token, and an access key that expires no later.
fn add_token(secure: &Secure, user: &str, valid_s: u64) -> String {
    let keys = Keys::parse(&secure.done(&format!("users key {user} s3 --valid {valid_s}s")));
    let token =
        secure.done(&format!("users token {user} test --valid {valid_s}s")).trim().to_owned();
    synod_io::sync::lock(&ACCESS_KEYS).insert(token.clone(), keys);
    token
}

/// Writes the [`CHUNK_FILE`], and returns its chunk once that has both copies.
async fn write_chunk(secure: &Secure) -> Chunk {
    let words = format!("fs put --force --copies 2 - {CHUNK_FILE}");
    eventually(async || {
        let ran = secure.with(&[], &words, &"x".repeat(500_000));
        ensure(ran.code == Some(0), || ran.err)
    })
    .await;

    let client =
        secure.user("root").sync_scope(|| Client::new(&secure.0.https, Options::default()));
    until("the chunk has two copies", async || {
        let file = client.open(&CHUNK_FILE.parse().unwrap()).await.ok()?;
        let (_, chunk) = file.chunks(0..1).await.ok()?.pop()?;
        (chunk.holders.len() == 2).then_some(chunk)
    })
    .await
}
