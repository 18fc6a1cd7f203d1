//! The clients of the greedy service.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use synod_engine::Random;
use tokio::sync::Barrier;
use tokio::time::{Instant, sleep};

use super::caller::{Call, Caller, RETRY_PAUSE};
use super::schedule::Greed;
use crate::torture::Verdict;
use crate::torture::confinement::{DISK_BYTES, MEMORY_BYTES, OPEN_FILES};
use crate::torture::tenant::{Endpoint, Failed, Key, Resource};

/// The size of all writes in flight.
const IN_FLIGHT_BYTES: u64 = 24 << 20;
/// The size of a large response.
const RESPONSE_BYTES: u64 = 8 << 20;
/// Number of clients that read. Together they ask for more than the memory of a node.
const READERS: u64 = MEMORY_BYTES * 3 / 2 / RESPONSE_BYTES;
/// The data that must fit again after the deletions.
const REWRITE_BYTES: u64 = 16 << 20;
/// Number of clients at each node that open connections, prepare data or delete it.
const CLIENTS_PER_NODE: u64 = 8;

/// The state that the clients share.
pub(super) struct Greedy {
    greed: Greed,
    endpoints: Vec<Endpoint>,
    value: String,
    /// The keys below this number may exist.
    keys: AtomicU64,
    /// Number of successful calls.
    done: AtomicU64,
    /// Number of failed calls.
    failed: AtomicU64,
    /// Number of readers that have connected.
    readers: AtomicU64,
    /// The first evidence that the greed has met its limit.
    pub(super) limit: OnceLock<String>,
}

fn key(number: u64) -> Key {
    Key { owner: "greedy", number }
}

impl Greedy {
    pub(super) fn new(greed: Greed, endpoints: &[Endpoint]) -> Self {
        // Random letters need no escapes, and fast compression does not shrink them.
        let mut random = Random::new(0);
        let letter = |_| char::from(b'a' + random.below(26) as u8);
        Self {
            greed,
            endpoints: endpoints.to_vec(),
            value: (0..greed.tenant.value_bytes).map(letter).collect(),
            keys: 0.into(),
            done: 0.into(),
            failed: 0.into(),
            readers: 0.into(),
            limit: OnceLock::new(),
        }
    }

    /// Stores the data that the greed needs.
    pub(super) async fn prepare(&self, within: Duration) -> Result<(), Verdict> {
        if self.greed.resource == Resource::Responses {
            let put = |key| Call::Put(key, &self.value);
            self.for_keys(self.new_keys(RESPONSE_BYTES), put, "write", within).await?;

            // Reads that always fail would put no pressure on the nodes.
            let keys = Vec::from_iter((0..self.keys.load(Relaxed)).map(key));
            self.for_keys(0..1, |_| Call::Read(&keys), "read", within).await?;
        }
        Ok(())
    }

    /// Takes all that it can get of the resource, until the future is dropped.
    pub(super) async fn take(&self) {
        match self.greed.resource {
            Resource::Disk | Resource::Memory | Resource::Link => {
                join_all(self.new_keys(IN_FLIGHT_BYTES).map(|client| self.write(client))).await
            }
            Resource::Responses => {
                let barrier = Barrier::new(READERS as usize);
                join_all((0..READERS).map(|client| self.read(client, &barrier))).await
            }
            Resource::Connections => {
                join_all((0..self.clients()).map(|client| self.connect(client))).await
            }
        };
    }

    /// Deletes all data, and checks that new data fits.
    pub(super) async fn recover(&self, within: Duration) -> Result<(), Verdict> {
        self.for_keys(0..self.keys.load(Relaxed), Call::Delete, "delete", within).await?;

        let keys = self.new_keys(REWRITE_BYTES);
        let put = |key| Call::Put(key, &self.value);
        self.for_keys(keys.clone(), put, "write again after deleting", within).await?;
        self.for_keys(keys, Call::Delete, "delete", within).await
    }

    /// Describes how much the clients have got.
    pub(super) fn amount(&self) -> String {
        let done = self.done.load(Relaxed);
        let amount = match self.greed.resource {
            Resource::Disk | Resource::Memory | Resource::Link => {
                format!("{} MiB written", (done * self.value.len() as u64) >> 20)
            }
            Resource::Responses => format!("{} MiB read", (done * RESPONSE_BYTES) >> 20),
            Resource::Connections => format!("{done} connections"),
        };
        format!("{amount}, {} calls failed", self.failed.load(Relaxed))
    }

    async fn write(&self, client: u64) {
        let mut caller = self.caller(client);
        let mut number = client;
        loop {
            let result = caller.call(Call::Put(key(number), &self.value)).await;
            let written_bytes = self.done.load(Relaxed) * self.value.len() as u64;
            match &result {
                // The proxies measure whether a link is saturated.
                _ if self.greed.resource == Resource::Link => {}
                Err(Failed::Full(why)) => self.meet_limit(why),
                Ok(()) if self.greed.resource == self.greed.tenant.stores_in => {
                    number = self.keys.fetch_add(1, Relaxed);
                }
                // A service that stores in memory takes disk space with the log of its overwrites.
                Ok(()) if written_bytes > DISK_BYTES => {
                    self.meet_limit("the overwrites exceeded the size of the disk");
                }
                Ok(()) | Err(_) => {}
            }
            self.count(result).await;
        }
    }

    async fn read(&self, client: u64, all_connected: &Barrier) {
        let keys = Vec::from_iter((0..self.keys.load(Relaxed)).map(key));
        let mut caller = self.caller(client);

        // The first responses would otherwise keep the other clients from connecting.
        let is_connected = caller.call(Call::Connect).await.is_ok();
        self.readers.fetch_add(is_connected.into(), Relaxed);
        all_connected.wait().await;

        // A node at this limit only slows its clients down, so there is no error to wait for.
        if self.readers.load(Relaxed) * RESPONSE_BYTES > MEMORY_BYTES {
            self.meet_limit("the reads in flight asked for more than a node's memory");
        }
        loop {
            self.count(caller.call(Call::Read(&keys)).await).await;
        }
    }

    async fn connect(&self, client: u64) {
        let mut held = Vec::new();
        while (held.len() as u64) < OPEN_FILES / CLIENTS_PER_NODE {
            let mut caller = self.caller(client);
            let result = caller.call(Call::Connect).await;
            match &result {
                Ok(()) => held.push(caller),
                Err(failed) => self.meet_limit(failed.reason()),
            }
            self.count(result).await;
        }

        // A node that closes idle connections never refuses a new one.
        if self.done.load(Relaxed) == OPEN_FILES * self.endpoints.len() as u64 {
            self.meet_limit("each node got as many connections as it has descriptors");
        }
        std::future::pending::<()>().await;
    }

    /// Repeats a call for each key until it succeeds.
    async fn for_keys<'a>(
        &self,
        keys: Range<u64>,
        call: impl Fn(Key) -> Call<'a> + Copy,
        action: &str,
        within: Duration,
    ) -> Result<(), Verdict> {
        let deadline = Instant::now() + within;
        let clients = (0..self.clients()).map(|client| async move {
            let mut caller = self.caller(client);
            for number in (keys.start + client..keys.end).step_by(self.clients() as usize) {
                caller.repeat(call(key(number)), deadline).await?;
            }
            Ok(())
        });
        try_join_all(clients).await.map(drop).map_err(|failed: Failed| {
            let service = self.greed.service;
            let why = failed.reason();
            Verdict::Stalled(format!("{service} could not {action} within {within:?}: {why}"))
        })
    }

    /// Allocates keys for values of this total size.
    fn new_keys(&self, total_bytes: u64) -> Range<u64> {
        let count = total_bytes.div_ceil(self.value.len() as u64);
        let first = self.keys.fetch_add(count, Relaxed);
        first..first + count
    }

    fn clients(&self) -> u64 {
        CLIENTS_PER_NODE * self.endpoints.len() as u64
    }

    fn caller(&self, client: u64) -> Caller<'_> {
        Caller::new(self.greed.tenant, &self.endpoints[client as usize % self.endpoints.len()])
    }

    /// Counts a call, and pauses if it has failed.
    async fn count(&self, result: Result<(), Failed>) {
        let Err(failed) = result else {
            self.done.fetch_add(1, Relaxed);
            return;
        };
        if self.failed.fetch_add(1, Relaxed) == 0 {
            tracing::info!("the first failure of a greedy call: {}", failed.reason());
        }
        sleep(RETRY_PAUSE).await;
    }

    pub(super) fn meet_limit(&self, evidence: &str) {
        self.limit.get_or_init(|| evidence.into());
    }
}
