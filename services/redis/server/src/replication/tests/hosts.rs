//! Starts hosts, publishes their pictures, and puts load on them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_election::failover::hosted::{Assignment, CopyReport, Role};
use synod_engine::{Instant, NodeId, SmallMap};
use synod_http::Security;
use synod_net::{Arrival, Port};
use synod_redis_client::{Connection, encode};
use synod_redis_core::{Addresses, Map, Picture, Report, SLOTS, ShardId, SlotRange};
use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Protocol, Reply};
use synod_tls::Connector;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::front::FrontOptions;
use crate::host::{Host, HostOptions};

pub(super) const FIRST: ShardId = ShardId(1);

/// A cluster in which [`FIRST`] begins with all slots, its primary on host 0 and its replica on 1.
pub(super) struct Hosts {
    hosts: Vec<(Arc<Host>, watch::Sender<Arc<Picture>>)>,
    pub(super) map: Map,
    /// The assignment of each shard's primary. The other copies follow it.
    pub(super) terms: SmallMap<ShardId, Assignment>,
    /// A host whose copies neither lead nor follow.
    pub(super) idle: Option<usize>,
}

pub(super) fn node(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.expect(what);
}

/// Runs a command whose words are separated by spaces, and returns the encoded reply.
pub(super) async fn call(connection: &mut Connection, command: &str) -> std::io::Result<String> {
    let args: Vec<_> = command.split(' ').map(str::as_bytes).collect();
    Ok(String::from_utf8(connection.call(&args).await?).unwrap().trim_end().to_owned())
}

async fn pipeline(connection: &mut Connection, commands: &[String]) -> String {
    let (mut request, mut replies) = (Vec::new(), Vec::new());
    for command in commands {
        encode(&mut request, &Vec::from_iter(command.split(' ')));
    }
    connection.exchange(&request, commands.len(), &mut replies).await.unwrap();
    String::from_utf8(replies).unwrap()
}

async fn start_host(
    me: NodeId,
    replica_timeout_ms: u64,
) -> (Arc<Host>, watch::Sender<Arc<Picture>>, Addresses) {
    let (pictures, picture) = watch::channel(Arc::new(Picture::new(me)));
    let clients = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peers = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = Addresses {
        cluster: clients.local_addr().unwrap().to_string(),
        plain: String::new(),
        peer: peers.local_addr().unwrap().to_string(),
    };
    let security = Arc::new(Security::default());
    let ports = security.ports().clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = peers.accept().await {
            let ports = ports.clone();
            let arrival = Arrival::Accepted(socket.into());
            tokio::spawn(async move { ports.route(Port::Peer, arrival).await });
        }
    });
    let options = HostOptions {
        cluster_listeners: vec![clients],
        plain_listeners: Vec::new(),
        front: FrontOptions {
            service: "cache",
            account: synod_runtime::budget::Budget::default().account("cache"),
            http: None,
            security,
            passwords: <_>::default(),
            threads: 1,
            max_connections: 100,
            limits: <_>::default(),
        },
        connector: Connector::default(),
        picture,
        reports: watch::channel(Report::default()).0,
        tunables: <_>::default(),
        splits_transactions: None,
        durable_address: None,
        storage: None,
        replica_timeout_ms,
        script_timeout_ms: 60_000,
    };
    let host = Host::start(options).unwrap();
    (host, pictures, addresses)
}

impl Hosts {
    /// Starts hosts that never lose a replica, however slow the machine is.
    pub(super) async fn start(count: usize, safe: bool) -> Self {
        Self::start_with_timeout(count, safe, 600_000).await
    }

    pub(super) async fn start_with_timeout(
        count: usize,
        safe: bool,
        replica_timeout_ms: u64,
    ) -> Self {
        let ranges = vec![SlotRange { slots: 0..SLOTS, shard: FIRST }];
        let map = Map { safe, ranges, ..Map::default() };
        let mut hosts = Self { hosts: Vec::new(), map, terms: SmallMap::new(), idle: None };
        for index in 0..count {
            let (host, pictures, addresses) = start_host(node(index), replica_timeout_ms).await;
            hosts.hosts.push((host, pictures));
            hosts.map.hosts.insert(node(index), addresses);
        }
        hosts.elect(FIRST, 0, &[0, 1]).await;
        hosts.sync(FIRST).await;
        hosts
    }

    /// Begins a new epoch of `shard`.
    pub(super) async fn elect(&mut self, shard: ShardId, primary: usize, copies: &[usize]) {
        let term = self.terms.entry(shard).or_default();
        *term = Assignment {
            shard: shard.0,
            epoch: term.epoch + 1,
            primary: Some(node(primary)),
            lease: Some(Instant::START + Duration::from_secs(1 << 20)),
            copies: copies.iter().copied().map(node).collect(),
            ..Assignment::default()
        };
        self.publish().await;
    }

    /// Gives all hosts the next version of the map and the terms, and waits until they obey.
    pub(super) async fn publish(&mut self) {
        self.map.version += 1;
        for host in 0..self.hosts.len() {
            self.publish_to(host).await;
        }
    }

    pub(super) async fn publish_to(&self, host: usize) {
        let me = node(host);
        let assign = |term: &Assignment| {
            let role = match term.primary == Some(me) {
                _ if !term.copies.contains(&me) => Role::None,
                _ if self.idle == Some(host) => Role::Idle,
                true => Role::Primary,
                false => Role::Replica,
            };
            Assignment { role, serial: self.map.version, ..term.clone() }
        };
        let assignments = self.terms.iter().map(|(id, term)| (*id, assign(term))).collect();
        let picture = Picture { me, map: Arc::new(self.map.clone()), assignments };
        self.hosts[host].1.send_replace(Arc::new(picture));
        until("the host obeys", || self.report(host).version == self.map.version).await;
    }

    /// Waits until the primary of `shard` wants `count` replicas in sync, and records that.
    pub(super) async fn record(&mut self, shard: ShardId, count: usize) {
        let primary = self.terms[&shard].primary.unwrap().0 as usize - 1;
        until("the primary changes its in-sync set", || {
            self.copy(primary, shard).wanted.replicas.len() == count
        })
        .await;
        let version = self.copy(primary, shard).wanted.version;
        self.terms.get_mut(&shard).unwrap().recorded = version;
        self.publish().await;
    }

    /// Waits until the replica of `shard` is recorded as in sync, and has everything.
    pub(super) async fn sync(&mut self, shard: ShardId) {
        self.record(shard, 1).await;
        let copies = &self.terms[&shard].copies;
        let progress = |copy: usize| self.copy(copies[copy].0 as usize - 1, shard).progress;
        until("the replica has everything", || progress(0) == progress(1)).await;
    }

    pub(super) fn host(&self, host: usize) -> &Host {
        &self.hosts[host].0
    }

    pub(super) fn report(&self, host: usize) -> Report {
        self.host(host).reports.borrow().clone()
    }

    pub(super) fn copy(&self, host: usize, shard: ShardId) -> CopyReport {
        let state = self.host(host).shard(shard).unwrap();
        super::super::roles::report(&state.lock(), shard).election
    }

    pub(super) fn counter(&self, host: usize, name: &str) -> u64 {
        self.host(host).replication.rows().iter().find(|row| row.0 == name).unwrap().2
    }

    pub(super) async fn connect(&self, host: usize) -> Connection {
        let address = &self.map.hosts[&node(host)].cluster;
        Connection::open(&Connector::default(), address).await.unwrap()
    }

    /// The keys of a copy, each with a description of its value.
    pub(super) fn contents(&self, host: usize, shard: ShardId) -> BTreeMap<String, String> {
        let shard = self.host(host).shard(shard).unwrap();
        let (keyspace, now) = (&mut shard.lock().keyspace, crate::host::now());
        let keys = Vec::from_iter((0..SLOTS).flat_map(|slot| keyspace.keys_in_slot(slot, 1 << 20)));
        let describe = |key: Vec<u8>| {
            let mut out = Vec::new();
            let reads: [&[&[u8]]; 3] =
                [&[b"GET", &key], &[b"LRANGE", &key, b"0", b"-1"], &[b"HGET", &key, b"field"]];
            for args in reads {
                let reply = &mut Reply::new(&mut out, Protocol::Resp2);
                let command = Command::find(args[0]).unwrap();
                keyspace.execute(command, args, now, reply, &mut Vec::new());
            }
            (String::from_utf8(key).unwrap(), String::from_utf8(out).unwrap())
        };
        keys.into_iter().map(describe).collect()
    }

    /// Writes strings, lists and hashes that take some dozen steps to copy. Half share one slot.
    pub(super) async fn fill(&self, host: usize) {
        let padding = "x".repeat(400);
        let commands = (0..2000).flat_map(|number| {
            let key = key(number);
            [
                format!("SET {key}:string {padding}"),
                format!("RPUSH {key}:list first {padding}"),
                format!("HSET {key}:hash field 1000 other {padding}"),
            ]
        });
        let replies = pipeline(&mut self.connect(host).await, &Vec::from_iter(commands)).await;
        assert!(!replies.contains('-'), "{replies}");
    }

    /// Changes the keys of [`fill`](Self::fill), with commands that depend on the old value.
    pub(super) async fn churn(&self, host: usize) -> Churn {
        let mut connection = self.connect(host).await;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = is_stopped.clone();
        let task = tokio::spawn(async move {
            for round in (0..).take_while(|round| *round == 0 || !stop.load(Ordering::Relaxed)) {
                let key = key(round * 37 % 2000);
                let commands = [
                    format!("APPEND {key}:string {round}"),
                    format!("RPUSH {key}:list {round}"),
                    format!("LPOP {key}:list {}", round % 4),
                    format!("HINCRBY {key}:hash field 3"),
                    format!("RENAME {key}:hash {key}:hash{}", round % 2),
                ];
                let replies = pipeline(&mut connection, &commands).await;
                assert!(!replies.contains('-'), "{replies}");
            }
        });
        Churn { is_stopped, task }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.hosts.iter().for_each(|(host, _)| host.stop());
    }
}

fn key(number: usize) -> String {
    if number.is_multiple_of(2) { format!("{{{number}}}") } else { format!("{{b}}{number}") }
}

pub(super) struct Churn {
    is_stopped: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Churn {
    pub(super) async fn stop(self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
    }
}
