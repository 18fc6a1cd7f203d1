//! The key-value store: gets and puts, as benchmarks of such stores make them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::{Input, Output};
use synod_client::{Entry, KvClient, Options, WriteError, status_of};
use synod_engine::Random;
use synod_harness::workload::{Live, Outcome, Server, Workload};
use synod_kit::bench::load::{Measured, Plan, Tally, drive};
use synod_kit::bench::{Error, Result, Stop, stopped};
use synod_sim::Rng;
use tokio::task::JoinSet;

use super::Servers;
use super::keys::{Keys, share};

/// Number of concurrent writes while filling the store.
const AT_ONCE: u64 = 1_000;

/// A workload of gets and puts.
#[derive(Clone, Debug)]
pub struct Kv {
    keys: Keys,
    value: Bytes,
    read_share: f64,
    options: Options,
}

impl Kv {
    /// Creates a workload with values of `value_bytes` bytes. `read_share` is the share of gets,
    /// from 0 to 1.
    pub fn new(keys: Keys, value_bytes: u64, read_share: f64, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let value = (0..value_bytes).map(|_| random.bits() as u8).collect();
        Self { keys, value, read_share, options: Options::default() }
    }

    /// Runs the load until the time is over or `stop` is set. Returns the results and the measured
    /// time.
    pub fn drive(&self, plan: &Plan, servers: &Servers, stop: &Stop) -> Result<(Tally, Duration)> {
        let workload = Self { options: servers.options.clone(), ..self.clone() };
        drive(plan, &Arc::new(workload), &servers.nodes, stop)
    }

    /// Puts every key once, so that reads find a value. Calls `written` after each put.
    pub async fn fill(
        &self,
        servers: &Servers,
        stop: &Stop,
        written: impl Fn() + Clone + Send + 'static,
    ) -> Result<()> {
        let kv = servers.connect().await?;
        let mut writers = JoinSet::new();
        let count = self.keys.count();
        for first in 0..AT_ONCE.min(count) {
            let (kv, written) = (kv.clone(), written.clone());
            let Self { keys, value, .. } = self.clone();
            writers.spawn(async move {
                for key in (first..count).step_by(AT_ONCE as usize) {
                    kv.put(keys.name(key), value.clone()).await?;
                    written();
                }
                Ok::<_, Error>(())
            });
        }
        loop {
            tokio::select! {
                ended = writers.join_next() => match ended {
                    Some(ended) => ended.expect("writers do not panic")?,
                    None => break,
                },
                () = stopped(stop) => writers.shutdown().await,
            }
        }
        kv.close().await;
        Ok(())
    }
}

impl Workload for Kv {
    type Call = Input;
    type Answer = Output;
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), rng: &mut Rng) -> Input {
        let key = self.keys.draw(rng);
        match self.read_share > 0.0 && share(rng) < self.read_share {
            true => Input::Get { key },
            false => Input::Put { key, value: self.value.clone() },
        }
    }

    fn is_read(&self, call: &Input) -> bool {
        matches!(call, Input::Get { .. })
    }

    fn kind(&self, call: &Input) -> &'static str {
        if self.is_read(call) { "reads" } else { "puts" }
    }
}

impl Measured for Kv {
    async fn epoch(&self, servers: &[Server]) -> u64 {
        let mut newest = 0;
        for Server { client: address, .. } in servers {
            if let Ok(report) = status_of(address, &self.options).await {
                newest = newest.max(report.log.epoch.0);
            }
        }
        newest
    }
}

impl Live for Kv {
    type Connection = KvClient;

    async fn connect(&self, servers: &[Server], _: u64) -> std::result::Result<KvClient, String> {
        let servers = servers.iter().map(|server| server.client.clone());
        let kv = KvClient::connect(servers.collect::<Vec<_>>(), self.options.clone()).await;
        kv.map_err(|error| error.to_string())
    }

    async fn call(&self, kv: &KvClient, call: &Input) -> Outcome<Output> {
        match call.clone() {
            Input::Get { key } => match kv.get(key).await {
                Ok(entry) => Outcome::Done(found(entry)),
                Err(error) => Outcome::NotDone(error.to_string()),
            },
            Input::Put { key, value } => match kv.put(key, value).await {
                Ok(revision) => Outcome::Done(Output::Written { revision: Some(revision) }),
                Err(error @ WriteError::NotDone(_)) => Outcome::NotDone(error.to_string()),
                Err(error @ WriteError::Unknown(_)) => Outcome::Unknown(error.to_string()),
            },
            Input::Append { .. } | Input::Delete { .. } | Input::Cas { .. } => {
                unreachable!("only gets and puts are drawn")
            }
        }
    }

    async fn close(&self, kv: KvClient) {
        kv.close().await;
    }
}

fn found(entry: Option<Entry>) -> Output {
    let revision = entry.as_ref().map(|entry| entry.mod_revision);
    Output::Value { value: entry.map(|entry| entry.value), revision }
}
