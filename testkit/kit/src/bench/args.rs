//! Load options shared by the benchmarks of all services.

use std::time::Duration;

use clap::Args;
use synod_cli::exit::{Failure, Result};
use synod_cli::target::Target;
use synod_harness::workload::Server;

use crate::bench::load::Plan;
use crate::command::server;

/// The flags that shape a load.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// Requests in flight over all connections; with --rate, the maximum
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub in_flight: u32,
    /// Threads that share the connections
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub threads: u32,
    /// Total requests per second, regardless of response times (an open load). Latencies then count
    /// from when a request was due, and requests that find no free slot in time are dropped
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Duration of the measurement
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Duration of the warm-up before the measurement
    #[arg(long, default_value_t = 1.0)]
    warm_up_seconds: f64,
    /// Seed of the random number generator
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl LoadArgs {
    /// The load plan for this number of connections.
    pub fn plan(&self, connections: u32) -> Result<Plan> {
        if !(self.seconds > 0.0 && self.seconds <= 86_400.0) {
            return Err(Failure::usage("--seconds must be above 0 and at most a day"));
        }
        if !(0.0..=3_600.0).contains(&self.warm_up_seconds) {
            return Err(Failure::usage("--warm-up-seconds must be between 0 and 3600"));
        }
        if self.rate.is_some_and(|rate| !(0.001..=10_000_000.0).contains(&rate)) {
            return Err(Failure::usage("--rate must be between 0.001 and 10000000"));
        }
        if self.in_flight < connections {
            return Err(Failure::usage("--in-flight must be at least --connections"));
        }
        Ok(Plan {
            in_flight: self.in_flight,
            connections,
            threads: self.threads,
            rate: self.rate,
            warm_up: Duration::from_secs_f64(self.warm_up_seconds),
            time: Duration::from_secs_f64(self.seconds),
            seed: self.seed,
        })
    }
}

/// The servers that a benchmark sends requests to.
pub fn servers(target: &Target) -> Vec<Server> {
    match &target.cluster {
        Some(cluster) => cluster.nodes.iter().map(server).collect(),
        None => {
            target.addresses.iter().cloned().map(|client| Server { client, http: None }).collect()
        }
    }
}
