//! Puts and gets of random keys at the tunable store.

use bytes::Bytes;
use synod_harness::workload::{Live, Outcome, Server, Workload};
use synod_kit::bench::load::Measured;
use synod_sim::Rng;
use synod_store_client::{Call, Client, Error, Operation, Tuning};

pub const PREFIX: &str = "synod-bench/";

/// The load. Its keys stay, so that a later run meets a store of that size.
#[derive(Clone, Debug)]
pub struct Rows {
    pub keyspace: String,
    /// The replicas that each call waits for.
    pub tuning: Tuning,
    /// Number of distinct keys.
    pub keys: u64,
    /// Size of each value. The bytes are random, so they do not compress.
    pub value_bytes: usize,
    /// Percentage of calls that are gets.
    pub read_percent: u64,
}

impl Workload for Rows {
    type Call = Call;
    type Answer = ();
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), rng: &mut Rng) -> Call {
        let key = Bytes::from(format!("{PREFIX}{}", rng.below(self.keys)));
        let operation = if rng.below(100) < self.read_percent {
            Operation::Get(key)
        } else {
            let mut value = vec![0; self.value_bytes];
            value
                .chunks_mut(8)
                .for_each(|chunk| chunk.copy_from_slice(&rng.bits().to_le_bytes()[..chunk.len()]));
            Operation::Put { key, value: Some(value.into()), context: None }
        };
        Call { keyspace: self.keyspace.clone(), operation, tuning: self.tuning }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call.operation, Operation::Get(_))
    }

    fn kind(&self, call: &Call) -> &'static str {
        if self.is_read(call) { "gets" } else { "puts" }
    }
}

impl Live for Rows {
    type Connection = Client;

    /// Clients are spread over all nodes.
    async fn connect(&self, servers: &[Server], client: u64) -> Result<Client, String> {
        let servers = servers.iter().cycle().skip(client as usize).take(servers.len());
        let store =
            Client::new(servers.map(|server| server.http.as_ref().unwrap_or(&server.client)));
        store
            .keyspace(&self.keyspace)
            .tuned(self.tuning)
            .get(PREFIX)
            .await
            .map_err(|why| why.to_string())?;
        Ok(store)
    }

    async fn call(&self, store: &Client, call: &Call) -> Outcome<()> {
        match store.call(call).await {
            Ok(_) => Outcome::Done(()),
            Err(Error::Unknown(why)) => Outcome::Unknown(why),
            Err(Error::Invalid(why) | Error::Unavailable(why)) => Outcome::NotDone(why),
        }
    }
}

impl Measured for Rows {
    /// Always 0, because the store has no elections.
    async fn epoch(&self, _: &[Server]) -> u64 {
        0
    }
}
