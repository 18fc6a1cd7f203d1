//! Writes data to every service, remembers what was acknowledged, and reads all of it back.
//!
//! Writes are idempotent and are repeated until they are acknowledged. A read that fails is repeated
//! too, but a read that returns wrong data fails the test at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_client::KvClient;
use synod_fs_client::Layout;
use synod_store_client::{Conflicts, Keyspace};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::site::{Site, ensure, eventually};
use crate::cluster::TIMEOUT;
use crate::fs::noise;

/// The keyspace with N = 1.
pub(crate) const SINGLE: &str = "single";
const DEFAULT: &str = "default";
const CHUNK_BYTES: u32 = 64 << 10;
/// Two chunks.
const FILE_BYTES: usize = 70_000;

/// The acknowledged contents of all services.
#[derive(Clone, Default)]
pub(crate) struct Data {
    /// Number of items written so far. It makes names and contents unique.
    serial: u64,
    keys: BTreeMap<Bytes, Bytes>,
    queue: Vec<String>,
    /// Values by keyspace and key.
    rows: BTreeMap<(&'static str, String), String>,
    /// The seed of each file's contents, by path.
    files: BTreeMap<String, u64>,
    /// Weights of the cluster manager, by role.
    weights: BTreeMap<String, u64>,
}

/// Data whose copies were all on some nodes.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Keys of the keyspace [`SINGLE`].
    pub(crate) rows: Vec<String>,
    pub(crate) files: Vec<String>,
}

/// A client of each service.
pub(crate) struct Clients {
    kv: KvClient,
    store: synod_store_client::Client,
    fs: synod_fs_client::Client,
    https: Vec<String>,
}

impl Clients {
    pub(crate) async fn connect(site: &Site) -> Self {
        let https = site.https();
        let store = synod_store_client::Client::new(&https);
        let fs = synod_fs_client::Client::new(&https, synod_fs_client::Options::default());
        Self { kv: site.cluster.kv(TIMEOUT).await, store, fs, https }
    }

    /// Posts to one node after the other until one answers 200. Returns the answer's body.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Value {
        let body = body.to_string();
        let head = "host: synod\r\nconnection: close\r\ncontent-type: application/json";
        let request = format!(
            "POST {path} HTTP/1.1\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let exchange = async |address: &String| -> std::io::Result<String> {
            let (mut stream, mut page) = (TcpStream::connect(address).await?, String::new());
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut page).await?;
            Ok(page)
        };
        eventually(async || {
            let mut failures = Vec::new();
            for address in &self.https {
                let page = timeout(Duration::from_secs(5), exchange(address)).await;
                let page = page.map_or_else(text, |page| page.unwrap_or_else(text));
                match page.strip_prefix("HTTP/1.1 200").and_then(|page| page.split_once("\r\n\r\n"))
                {
                    Some((_, body)) => return Ok(serde_json::from_str(body).unwrap_or_default()),
                    None => failures.push(page),
                }
            }
            Err(format!("{path} {body}: {failures:#?}"))
        })
        .await
    }

    /// Calls the queue. The request has a number, so it takes effect once.
    async fn queue(&self, call: &str, mut body: Value) -> Value {
        static NUMBER: AtomicU64 = AtomicU64::new(1);
        (body["client"], body["number"]) =
            (1.into(), NUMBER.fetch_add(1, Ordering::Relaxed).into());
        self.post(&format!("/queue/{call}"), &body).await
    }

    /// The nodes that hold each chunk of a file.
    async fn holders(&self, path: &str) -> Vec<BTreeSet<usize>> {
        let file = self.fs.open(&path.parse().unwrap()).await.unwrap();
        let chunks = file.chunks(0..u64::MAX).await.unwrap().into_iter();
        chunks.map(|(_, chunk)| chunk.holders.iter().map(|id| id.0 as usize).collect()).collect()
    }
}

impl Data {
    /// Creates the keyspace and writes the first data.
    pub(crate) async fn create(site: &Site) -> Self {
        let clients = Clients::connect(site).await;
        let single = Keyspace { name: SINGLE.into(), n: 1, conflicts: Conflicts::Siblings };
        eventually(async || clients.store.create(&single).await.map_err(text)).await;
        eventually(async || {
            let health = clients.fs.health().await.map_err(text)?;
            let up = health.servers.values().filter(|health| health.server.is_up).count();
            ensure(up == site.members.len(), || format!("{health:?}"))
        })
        .await;
        let mut data = Self::default();
        data.write(&clients).await;
        data
    }

    /// Adds replicated data, and rows and files that have one copy. Needs all nodes.
    pub(crate) async fn write(&mut self, clients: &Clients) {
        self.write_replicated(clients).await;
        self.write_file(clients, 1).await;
        for _ in 0..8 {
            self.write_row(clients, SINGLE).await;
        }
    }

    /// Adds data to every service. Works while one node of three is down.
    pub(crate) async fn write_replicated(&mut self, clients: &Clients) {
        let serial = self.next_serial();
        let (key, value) = (format!("data/{serial}"), format!("value {serial}"));
        eventually(async || clients.kv.put(key.clone(), value.clone()).await.map_err(text)).await;
        self.keys.insert(key.into(), value.into());

        for work in [format!("first {serial}"), format!("second {serial}")] {
            let pushed = clients.queue("push", json!({ "work": work })).await;
            assert!(pushed["Pushed"].is_u64(), "{pushed}");
            self.queue.push(work);
        }

        let role = format!("role{serial}");
        let weights = json!({ "weight_infos": [{ "role": role, "weight": serial + 1 }] });
        clients
            .post("/api/v1", &json!({ "type": "UPDATE_WEIGHTS", "update_weights": weights }))
            .await;
        self.weights.insert(role, serial + 1);

        for _ in 0..4 {
            self.write_row(clients, DEFAULT).await;
        }
        self.write_file(clients, 2).await;
        self.write_file(clients, 3).await;
    }

    async fn write_row(&mut self, clients: &Clients, keyspace: &'static str) {
        let (serial, store) = (self.next_serial(), clients.store.keyspace(keyspace));
        let (key, value) = (format!("row{serial}"), format!("value {serial}"));
        eventually(async || store.put(key.clone(), value.clone()).await.map_err(text)).await;
        self.rows.insert((keyspace, key), value);
    }

    async fn write_file(&mut self, clients: &Clients, copies: u8) {
        let seed = self.next_serial();
        let name = format!("/file{seed}-copies{copies}");
        let (path, layout) = (name.parse().unwrap(), Layout { copies, chunk_bytes: CHUNK_BYTES });
        let write = async || {
            let file = match clients.fs.find(&path).await? {
                Some(_) => clients.fs.open(&path).await?,
                None => clients.fs.create(&path, layout).await?,
            };
            file.write(0, noise(seed, FILE_BYTES)).await
        };
        eventually(async || write().await.map_err(|error| format!("{name}: {error}"))).await;
        self.files.insert(name, seed);
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Checks that every service holds exactly the acknowledged data. Empties the queue to read it.
    pub(crate) async fn check(&mut self, clients: &Clients) {
        let end = Some(Bytes::from("data0"));
        let keys = clients.kv.range("data/", end, u64::MAX).await.unwrap().entries;
        let keys = BTreeMap::from_iter(keys.into_iter().map(|(key, entry)| (key, entry.value)));
        assert_eq!(keys, self.keys);

        let size = clients.post("/queue/size", &Value::Null).await;
        assert_eq!(size, json!({ "Size": [self.queue.len(), 0] }));
        for work in self.queue.drain(..) {
            let offer =
                clients.queue("take", json!({ "silence_ms": 600_000 })).await["Offered"].take();
            assert_eq!(offer["work"], work);
            assert_eq!(clients.queue("done", json!({ "attempt": offer["attempt"] })).await, "Done");
        }

        let answer = clients.post("/api/v1", &json!({ "type": "GET_WEIGHTS" })).await;
        let weights =
            answer["get_weights"]["weight_infos"].as_array().unwrap().iter().map(|info| {
                (info["role"].as_str().unwrap().to_owned(), info["weight"].as_f64().unwrap() as u64)
            });
        assert_eq!(BTreeMap::from_iter(weights), self.weights);

        self.check_rows(clients).await;
        self.check_files(clients).await;
    }

    async fn check_rows(&self, clients: &Clients) {
        let mut rows = BTreeMap::new();
        for keyspace in [DEFAULT, SINGLE] {
            let (store, mut cursor) = (clients.store.keyspace(keyspace), Some(0));
            while let Some(position) = cursor {
                let page = eventually(async || store.scan("", position).await.map_err(text)).await;
                for mut entry in page.entries {
                    // A repeated write may leave a sibling with the same value.
                    entry.values.dedup();
                    let [key, value] = [entry.key.to_vec(), entry.values.join(&b'|')]
                        .map(|bytes| String::from_utf8(bytes).unwrap());
                    rows.insert((keyspace, key), value);
                }
                cursor = page.cursor;
            }
        }
        let missing = Vec::from_iter(self.rows.keys().filter(|key| !rows.contains_key(key)));
        assert!(missing.is_empty(), "rows are missing: {missing:?}");
        assert_eq!(rows, self.rows);
    }

    async fn check_files(&self, clients: &Clients) {
        let listed = clients.fs.list(&"/".parse().unwrap()).await.unwrap();
        let mut listed =
            BTreeSet::from_iter(listed.into_iter().map(|(name, _)| format!("/{name}")));
        listed.remove("/buckets");
        assert_eq!(listed, self.files.keys().cloned().collect());
        for (name, seed) in &self.files {
            let read =
                async || clients.fs.open(&name.parse().unwrap()).await?.read(0..u64::MAX).await;
            let bytes =
                eventually(async || read().await.map_err(|error| format!("{name}: {error}")));
            assert!(bytes.await == noise(*seed, FILE_BYTES), "{name} has other contents");
        }
    }

    /// The number of rows that three or more nodes hold together.
    pub(crate) fn row_copies(&self) -> u64 {
        self.rows.keys().map(|(keyspace, _)| if *keyspace == SINGLE { 1 } else { 3 }).sum()
    }

    /// The nodes that hold each chunk, by path.
    pub(crate) async fn placement(
        &self,
        clients: &Clients,
    ) -> BTreeMap<String, Vec<BTreeSet<usize>>> {
        let mut placement = BTreeMap::new();
        for name in self.files.keys() {
            placement.insert(name.clone(), clients.holders(name).await);
        }
        placement
    }

    /// The sum of the squares of each node's bytes. Every move for balance lowers it.
    pub(crate) fn imbalance(placement: &BTreeMap<String, Vec<BTreeSet<usize>>>) -> usize {
        let lengths = [CHUNK_BYTES as usize, FILE_BYTES - CHUNK_BYTES as usize];
        let mut used = BTreeMap::<usize, usize>::new();
        for (holders, length) in placement.values().flat_map(|chunks| chunks.iter().zip(lengths)) {
            holders.iter().for_each(|node| *used.entry(*node).or_default() += length);
        }
        used.values().map(|bytes| bytes * bytes).sum()
    }

    /// Finds the data that has no copy outside `nodes`.
    pub(crate) async fn held_only_by(&self, site: &Site, nodes: &[usize]) -> Losses {
        let mut losses = Losses::default();
        for (_, key) in self.rows.keys().filter(|(keyspace, _)| *keyspace == SINGLE) {
            let owners = site.json(&format!("store where {key} --keyspace {SINGLE}")).await;
            if nodes.iter().any(|node| owners["nodes"] == json!([node])) {
                losses.rows.push(key.clone());
            }
        }
        // The rows take seconds to look up, and chunks may move for balance meanwhile.
        losses.files = self.files_held_only_by(site, nodes).await;
        losses
    }

    /// Finds the files with a chunk that has no copy outside `nodes`.
    pub(crate) async fn files_held_only_by(&self, site: &Site, nodes: &[usize]) -> Vec<String> {
        let mut placement = self.placement(&Clients::connect(site).await).await;
        placement.retain(|_, chunks| {
            chunks.iter().any(|holders| holders.iter().all(|node| nodes.contains(node)))
        });
        placement.into_keys().collect()
    }

    /// Stops expecting the lost rows, and deletes the lost files as `doctor` advises.
    pub(crate) async fn give_up(&mut self, site: &Site, losses: Losses) {
        for key in losses.rows {
            self.rows.remove(&(SINGLE, key));
        }
        for name in losses.files {
            site.synod(&format!("fs rm {name}")).await;
            self.files.remove(&name);
        }
        site.synod("fs trash --empty").await;
    }
}

fn text(error: impl std::fmt::Display) -> String {
    format!("{error}")
}
