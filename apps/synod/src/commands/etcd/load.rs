//! `synod etcd-load`: the gRPC client with which `benches/etcd/run` drives both etcd and synod.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_engine::Random;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub(crate) struct LoadArgs {
    /// The requests to send
    operation: Operation,
    /// The servers, which get equal shares of the connections
    #[arg(long, required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Number of connections
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    connections: u16,
    /// Number of requests in flight on all connections
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    in_flight: u16,
    /// Number of different keys
    #[arg(long, default_value_t = 200_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of a value
    #[arg(long, default_value_t = 256)]
    value_bytes: u16,
    /// Duration of `put` and `get`, after a warm-up of one second
    #[arg(long, default_value_t = 3)]
    seconds: u16,
}

#[derive(Clone, Copy, PartialEq, Debug, ValueEnum)]
enum Operation {
    /// Put every key once
    Fill,
    /// Put random keys
    Put,
    /// Read random keys, linearizably
    Get,
}

struct Load {
    args: LoadArgs,
    value: Bytes,
    next_key: AtomicU64,
    measure_from: Instant,
}

pub(crate) async fn run(args: LoadArgs) -> Result<Exit> {
    let failed = |what: String| Failure::new(Exit::Unreachable, what);
    let mut clients = Vec::new();
    for endpoint in args.endpoints.iter().cycle().take(args.connections.into()) {
        let client = Client::connect(endpoint).await;
        clients.push(client.map_err(|error| failed(format!("{endpoint}: {error}")))?);
    }
    let mut random = Random::new(1);
    let value = (0..args.value_bytes).map(|_| random.bits() as u8).collect();
    let warm_up = if args.operation == Operation::Fill { Duration::ZERO } else { WARM_UP };
    let (next_key, measure_from) = (AtomicU64::new(0), Instant::now() + warm_up);
    let load = Arc::new(Load { args, value, next_key, measure_from });
    let clients = clients.iter().cycle().take(load.args.in_flight.into());
    let tasks = clients.map(|client| load.clone().drive(client.clone(), random.fork()));
    let mut latencies_us = Vec::new();
    for measured in JoinSet::from_iter(tasks).join_all().await {
        latencies_us.extend(measured.map_err(failed)?);
    }
    let rate = latencies_us.len() as f64 / measure_from.elapsed().as_secs_f64();
    latencies_us.sort_unstable();
    let [p50, p99, p999] =
        [500, 990, 999].map(|per_mille| latencies_us.get(latencies_us.len() * per_mille / 1_000));
    print_json(&json!({ "per_second": rate, "p50_us": p50, "p99_us": p99, "p999_us": p999 }));
    Ok(Exit::Done)
}

impl Load {
    /// Sends one request at a time. Returns their latencies in microseconds.
    async fn drive(
        self: Arc<Self>,
        client: Client,
        mut random: Random,
    ) -> std::result::Result<Vec<u32>, String> {
        let LoadArgs { operation, keys, seconds, .. } = self.args;
        let end = self.measure_from + Duration::from_secs(seconds.into());
        let mut latencies_us = Vec::new();
        loop {
            let start = Instant::now();
            let number = match operation {
                Operation::Fill => self.next_key.fetch_add(1, Ordering::Relaxed),
                Operation::Put | Operation::Get if start < end => random.below(keys),
                Operation::Put | Operation::Get => keys,
            };
            if number >= keys {
                return Ok(latencies_us);
            }
            let key = Bytes::from(format!("key-{number:08}"));
            if operation == Operation::Get {
                let response = client.call(&RangeRequest { key, ..RangeRequest::default() }).await;
                if response.map_err(|status| status.to_string())?.kvs.len() != 1 {
                    return Err(format!("key {number} is missing; run `fill` first"));
                }
            } else {
                let request = PutRequest { key, value: self.value.clone(), ..Default::default() };
                client.call(&request).await.map_err(|status| status.to_string())?;
            }
            let now = Instant::now();
            if now >= self.measure_from {
                latencies_us.push((now - start).as_micros() as u32);
            }
        }
    }
}
