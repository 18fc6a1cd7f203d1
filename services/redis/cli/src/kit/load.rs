//! Sets and gets of random keys at the plain ports of the cache.

use std::time::Duration;

use synod_harness::workload::{Live, Outcome, Server, Workload};
use synod_kit::bench::load::Measured;
use synod_redis_client::{Client, Outcome as Failed};
use synod_sim::Rng;

pub const PREFIX: &str = "synod-bench/";

/// The time to live of each key, in seconds. The keys need no removal.
const TTL_S: &[u8] = b"60";

/// Timeout of a call. Longer than a plain port waits for a failover.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The load. Each request in flight has a connection of its own, as in most Redis libraries.
#[derive(Clone, Debug)]
pub struct Entries {
    /// Number of distinct keys.
    pub keys: u64,
    /// The value of every key.
    pub value: Vec<u8>,
    /// Percentage of calls that are gets.
    pub read_percent: u64,
}

#[derive(Clone, Debug)]
pub struct Call {
    key: String,
    is_get: bool,
}

impl Workload for Entries {
    type Call = Call;
    type Answer = ();
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), rng: &mut Rng) -> Call {
        let key = format!("{PREFIX}{}", rng.below(self.keys));
        Call { key, is_get: rng.below(100) < self.read_percent }
    }

    fn is_read(&self, call: &Call) -> bool {
        call.is_get
    }

    fn kind(&self, call: &Call) -> &'static str {
        if call.is_get { "gets" } else { "sets" }
    }
}

fn client(servers: &[Server]) -> Client {
    let nodes = servers.iter().map(|server| server.http.as_ref().unwrap_or(&server.client));
    Client::new(nodes.cloned().collect(), TIMEOUT)
}

impl Live for Entries {
    type Connection = Client;

    async fn connect(&self, servers: &[Server], number: u64) -> Result<Client, String> {
        let cache = client(servers).numbered(number);
        cache.status().await.map_err(|error| error.to_string())?;
        cache.call(&[b"GET", PREFIX.as_bytes()]).await.map_err(|error| error.to_string())?;
        Ok(cache)
    }

    async fn call(&self, cache: &Client, Call { key, is_get }: &Call) -> Outcome<()> {
        let reply = match is_get {
            true => cache.call(&[b"GET", key.as_bytes()]).await,
            false => cache.call(&[b"SET", key.as_bytes(), &self.value, b"EX", TTL_S]).await,
        };
        match reply {
            Ok(_) => Outcome::Done(()),
            Err(error) if error.outcome == Failed::Unknown => Outcome::Unknown(error.to_string()),
            Err(error) => Outcome::NotDone(error.to_string()),
        }
    }
}

impl Measured for Entries {
    /// The sum of the shards' epochs.
    async fn epoch(&self, servers: &[Server]) -> u64 {
        let status = client(servers).status().await;
        status.map_or(0, |status| status.shards.iter().map(|shard| shard.epoch).sum())
    }
}
