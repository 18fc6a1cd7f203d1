//! A service for tests, a group of its nodes, and a proxy that loses replies.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::Cluster;
use synod_sdk::replicate::{Client, Config, Log, Messages, Node, Service};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// Timeout of anything that must succeed, on a machine that may stall.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ledger(pub(crate) Vec<u64>);

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    /// Responds with the position of the value.
    Push(u64),
    /// Responds with the text, this many times.
    Repeat(String, usize),
}

impl Service for Ledger {
    type Command = Command;
    type Response = String;
    type Query = ();
    type Answer = Vec<u64>;

    fn apply(&mut self, command: Command) -> String {
        match command {
            Command::Push(value) => {
                self.0.push(value);
                (self.0.len() - 1).to_string()
            }
            Command::Repeat(text, count) => text.repeat(count),
        }
    }

    fn read(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

pub(crate) struct Group {
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) configs: BTreeMap<u64, Config>,
    pub(crate) peers: BTreeMap<u64, String>,
    pub(crate) dir: TempDir,
    /// The program with which nodes are started.
    pub(crate) program: Program,
}

pub(crate) type Program = fn(&Config) -> io::Result<Node>;

pub(crate) const LOGS: [Log; 3] = [Log::RAFT, Log::PAXOS, Log::ZAB];

/// An address on a random loopback IP, so that no other test takes its port during a restart.
pub(crate) fn free_address() -> String {
    let [a, b, ..] = synod_io::random::u64().to_le_bytes();
    let ip = if cfg!(target_os = "linux") { [127, a, b, 2] } else { [127, 0, 0, 1] };
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((ip, 0).into()).unwrap();
    socket.local_addr().unwrap().to_string()
}

impl Group {
    pub(crate) fn start(count: u64, tune: impl Fn(&mut Config, &str)) -> Self {
        Self::of(Node::start::<Ledger>, count, tune)
    }

    pub(crate) fn of(program: Program, count: u64, tune: impl Fn(&mut Config, &str)) -> Self {
        let peers: BTreeMap<_, _> = (1..=count).map(|id| (id, free_address())).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut group =
            Self { nodes: BTreeMap::new(), configs: BTreeMap::new(), peers, dir, program };
        for id in 1..=count {
            let dir = group.dir.path().join(id.to_string());
            let mut config = Config::new("ledger", id, group.peers.clone(), dir);
            tune(&mut config, &group.peers[&id]);
            if id == 1 {
                Node::found(&config).unwrap();
            }
            group.configs.insert(id, config);
            group.restart(id);
        }
        group
    }

    pub(crate) fn restart(&mut self, id: u64) {
        self.nodes.remove(&id);
        self.nodes.insert(id, (self.program)(&self.configs[&id]).unwrap());
    }

    /// Starts a new node that waits to be added, and returns its address.
    pub(crate) fn newcomer(&mut self, id: u64) -> String {
        self.peers.insert(id, free_address());
        let mut config =
            Config::new("ledger", id, self.peers.clone(), self.dir.path().join(id.to_string()));
        config.log = self.configs[&1].log;
        config.snapshot_every = self.configs[&1].snapshot_every;
        config.compare_interval_ms = self.configs[&1].compare_interval_ms;
        config.joins = true;
        self.configs.insert(id, config);
        self.restart(id);
        self.peers[&id].clone()
    }

    pub(crate) fn client<S: Messages>(&self) -> Client<S> {
        Client::new("ledger", &self.cluster())
    }

    /// The client within the process of a node.
    pub(crate) fn at<S: Messages>(&self, id: u64) -> Client<S> {
        self.nodes[&id].client(TIMEOUT)
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().shutdown().await.unwrap();
    }

    /// Stops a node, and deletes its directory.
    pub(crate) fn wipe(&mut self, id: u64) {
        self.nodes.remove(&id);
        std::fs::remove_dir_all(self.dir.path().join(id.to_string())).unwrap();
    }

    pub(crate) async fn leader(&self) -> u64 {
        until(|| self.nodes.iter().find(|(_, node)| node.is_leader()).map(|(id, _)| *id)).await
    }

    pub(crate) async fn healthy(&self) {
        until(|| self.nodes.values().all(|node| node.status().problem.is_none()).then_some(()))
            .await;
    }

    pub(crate) fn cluster(&self) -> Cluster {
        Cluster::new(self.peers.values()).with_timeout(TIMEOUT)
    }
}

pub(crate) fn client(cluster: &Cluster) -> Client<Ledger> {
    Client::new("ledger", cluster)
}

/// Repeats a command until the leader no longer tries a snapshot before each.
pub(crate) async fn outgrow_trials<S: Service>(
    client: &Client<S>,
    command: impl Fn() -> S::Command,
) {
    for _ in 0..100 {
        client.write(command()).await.unwrap();
    }
}

pub(crate) async fn until<T>(found: impl Fn() -> Option<T>) -> T {
    let start = std::time::Instant::now();
    loop {
        if let Some(value) = found() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "the condition was not reached");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Writes rising numbers from several tasks.
pub(crate) struct Load {
    next: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    writers: JoinSet<()>,
}

impl Load {
    pub(crate) fn start<F>(write: impl Fn(u64) -> F + Clone + Send + 'static) -> Self
    where
        F: Future<Output = ()> + Send,
    {
        let mut load =
            Self { next: Arc::default(), is_over: Arc::default(), writers: JoinSet::new() };
        for _ in 0..4 {
            let (next, is_over, write) = (load.next.clone(), load.is_over.clone(), write.clone());
            load.writers.spawn(async move {
                while !is_over.load(Ordering::SeqCst) {
                    write(next.fetch_add(1, Ordering::SeqCst)).await;
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            });
        }
        load
    }

    pub(crate) async fn progress(&self) {
        let goal = self.next.load(Ordering::SeqCst) + 60;
        until(|| (self.next.load(Ordering::SeqCst) >= goal).then_some(())).await;
    }

    /// Returns all numbers, each of which was acknowledged.
    pub(crate) async fn finish(self) -> Vec<u64> {
        self.is_over.store(true, Ordering::SeqCst);
        self.writers.join_all().await;
        Vec::from_iter(0..self.next.load(Ordering::SeqCst))
    }
}

/// Forwards connections to a node. While it is cut, it closes each in place of the next reply.
pub(crate) struct Proxy {
    pub(crate) cluster: Cluster,
    pub(crate) is_cut: Arc<AtomicBool>,
}

impl Proxy {
    pub(crate) async fn start(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster =
            Cluster::new([listener.local_addr().unwrap().to_string()]).with_timeout(TIMEOUT);
        let proxy = Self { cluster, is_cut: Arc::default() };
        let is_cut = proxy.is_cut.clone();
        tokio::spawn(synod_net::serve(listener, 16, move |client| {
            forward(client, target.clone(), is_cut.clone())
        }));
        proxy
    }
}

async fn forward(client: TcpStream, target: String, is_cut: Arc<AtomicBool>) -> io::Result<()> {
    let (mut replies, mut to_node) = TcpStream::connect(target).await?.into_split();
    let (mut requests, mut to_client) = client.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_node).await });
    let mut buffer = [0; 1024];
    loop {
        let length = replies.read(&mut buffer).await?;
        if length == 0 || is_cut.load(Ordering::SeqCst) {
            return Ok(());
        }
        to_client.write_all(&buffer[..length]).await?;
    }
}
