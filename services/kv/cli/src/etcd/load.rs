//! `synod etcd-load`: the gRPC client with which `benches/etcd/run` drives both etcd and synod.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_engine::Random;
use synod_error::{ErrorMessage, bail, message};
use synod_io::sync::lock;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    PutRequest, RangeRequest, WatchAction, WatchCreateRequest, WatchRequest,
};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

const WARM_UP: Duration = Duration::from_secs(1);
/// Number of keys in a page, as Kubernetes' clients ask for.
const PAGE_KEYS: i64 = 500;
/// Number of puts after which the writer waits for all watchers.
const PUTS_PER_ROUND: usize = 100;
const WATCHED_KEY: Bytes = Bytes::from_static(b"watched");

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
    /// Duration of all but `fill`, after a warm-up of one second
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
    /// List the keys in pages at one revision, and count keys
    List,
    /// Put one key that every connection watches, and count events
    Watch,
}

/// Latencies in microseconds, or the reason for a failure.
type Measured = std::result::Result<Vec<u32>, ErrorMessage>;

struct Load {
    args: LoadArgs,
    value: Bytes,
    next_key: AtomicU64,
    measure_from: Instant,
}

pub(crate) async fn run(args: LoadArgs) -> Result<Exit> {
    let failed = |what: ErrorMessage| Failure::new(Exit::Unreachable, what);
    let mut clients = Vec::new();
    for endpoint in args.endpoints.iter().cycle().take(args.connections.into()) {
        let client = Client::connect(endpoint).await;
        clients.push(client.map_err(|error| failed(message!("{endpoint}: {error}")))?);
    }
    let mut random = Random::new(1);
    let value = (0..args.value_bytes).map(|_| random.bits() as u8).collect();
    let warm_up = if args.operation == Operation::Fill { Duration::ZERO } else { WARM_UP };
    let (next_key, measure_from) = (AtomicU64::new(0), Instant::now() + warm_up);
    let load = Arc::new(Load { args, value, next_key, measure_from });
    let in_flight = clients.iter().cycle().take(load.args.in_flight.into()).cloned();
    let mut tasks = JoinSet::new();
    match load.args.operation {
        Operation::Fill | Operation::Put | Operation::Get => {
            tasks.extend(in_flight.map(|client| load.clone().drive(client, random.fork())));
        }
        Operation::List => tasks.extend(in_flight.map(|client| load.clone().list(client))),
        Operation::Watch => {
            let rounds = Arc::new(Rounds::new(clients.len()));
            tasks.spawn(load.clone().put_rounds(clients[0].clone(), rounds.clone()));
            tasks.extend(
                clients.into_iter().map(|client| load.clone().watch(client, rounds.clone())),
            );
        }
    }

    let mut latencies_us = Vec::new();
    while let Some(measured) = tasks.join_next().await {
        latencies_us.extend(measured.expect("no task panics").map_err(failed)?);
    }
    let weight = if load.args.operation == Operation::List { PAGE_KEYS as f64 } else { 1.0 };
    let rate = weight * latencies_us.len() as f64 / measure_from.elapsed().as_secs_f64();
    latencies_us.sort_unstable();
    let [p50, p99, p999] =
        [500, 990, 999].map(|per_mille| latencies_us.get(latencies_us.len() * per_mille / 1_000));
    print_json(&json!({ "per_second": rate, "p50_us": p50, "p99_us": p99, "p999_us": p999 }));
    Ok(Exit::Done)
}

fn key(number: u64) -> Bytes {
    format!("key-{number:08}").into()
}

impl Load {
    fn has_time(&self) -> bool {
        Instant::now() < self.measure_from + Duration::from_secs(self.args.seconds.into())
    }

    fn record(&self, start: Instant, latencies_us: &mut Vec<u32>) {
        let now = Instant::now();
        if now >= self.measure_from {
            latencies_us.push((now - start).as_micros() as u32);
        }
    }

    /// Sends one request at a time.
    async fn drive(self: Arc<Self>, client: Client, mut random: Random) -> Measured {
        let LoadArgs { operation, keys, .. } = self.args;
        let mut latencies_us = Vec::new();
        loop {
            let start = Instant::now();
            let number = match operation {
                Operation::Fill => self.next_key.fetch_add(1, Ordering::Relaxed),
                _ if self.has_time() => random.below(keys),
                _ => keys,
            };
            if number >= keys {
                return Ok(latencies_us);
            }
            if operation == Operation::Get {
                let request = RangeRequest { key: key(number), ..RangeRequest::default() };
                if client.call(&request).await.map_err(ErrorMessage::new)?.kvs.len() != 1 {
                    bail!("key {number} is missing; run `fill` first");
                }
            } else {
                self.put(&client, key(number)).await?;
            }
            self.record(start, &mut latencies_us);
        }
    }

    async fn put(&self, client: &Client, key: Bytes) -> std::result::Result<(), ErrorMessage> {
        let request = PutRequest { key, value: self.value.clone(), ..PutRequest::default() };
        client.call(&request).await.map(drop).map_err(ErrorMessage::new)
    }

    /// Lists all keys again and again. Measures each page.
    async fn list(self: Arc<Self>, client: Client) -> Measured {
        let range_end = key(self.args.keys);
        let first = RangeRequest { key: key(0), range_end, limit: PAGE_KEYS, ..Default::default() };
        let mut request = first.clone();
        let mut latencies_us = Vec::new();
        while self.has_time() {
            let start = Instant::now();
            let page = client.call(&request).await.map_err(ErrorMessage::new)?;
            let last = page.kvs.last().ok_or("the keys are missing; run `fill` first")?;
            self.record(start, &mut latencies_us);

            if !page.more {
                request = first.clone();
                continue;
            }
            request.key = [&last.key[..], b"\0"].concat().into();
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
        }
        Ok(latencies_us)
    }

    /// Puts the watched key. The rounds keep it from running ahead of the watchers.
    async fn put_rounds(self: Arc<Self>, client: Client, rounds: Arc<Rounds>) -> Measured {
        rounds.barrier.wait().await;
        while self.has_time() {
            lock(&rounds.puts).clear();
            rounds.barrier.wait().await;
            for _ in 0..PUTS_PER_ROUND {
                lock(&rounds.puts).push(Instant::now());
                self.put(&client, WATCHED_KEY).await?;
            }
            rounds.barrier.wait().await;
        }
        rounds.is_over.store(true, Ordering::Relaxed);
        rounds.barrier.wait().await;
        Ok(Vec::new())
    }

    /// Measures each event from the start of its put.
    async fn watch(self: Arc<Self>, client: Client, rounds: Arc<Rounds>) -> Measured {
        let (mut requests, mut responses) = client.stream().await.map_err(ErrorMessage::new)?;
        let create = WatchCreateRequest { key: WATCHED_KEY, ..WatchCreateRequest::default() };
        let request = WatchRequest { request_union: Some(WatchAction::Create(create)) };
        requests.send(&request).map_err(ErrorMessage::new)?;
        responses.next().await.map_err(ErrorMessage::new)?;

        let mut latencies_us = Vec::new();
        loop {
            // The writer prepares a round between these two points.
            rounds.barrier.wait().await;
            rounds.barrier.wait().await;
            if rounds.is_over.load(Ordering::Relaxed) {
                return Ok(latencies_us);
            }

            let mut received = 0;
            while received < PUTS_PER_ROUND {
                let response = responses.next().await.map_err(ErrorMessage::new)?;
                let response = response.filter(|response| !response.canceled);
                let count = response.ok_or("the watch has ended")?.events.len();
                let starts = &lock(&rounds.puts)[received..received + count];
                starts.iter().for_each(|start| self.record(*start, &mut latencies_us));
                received += count;
            }
        }
    }
}

/// The state that the writer shares with the watchers.
struct Rounds {
    barrier: Barrier,
    /// The start of each put of the current round.
    puts: Mutex<Vec<Instant>>,
    is_over: AtomicBool,
}

impl Rounds {
    fn new(watchers: usize) -> Self {
        Self { barrier: Barrier::new(watchers + 1), puts: Mutex::default(), is_over: false.into() }
    }
}
