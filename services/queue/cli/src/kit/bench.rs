//! `synod bench queue`: puts load on the work queue of a running cluster and reports the results.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use synod_cli::exit::{Exit, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{block_on, interrupt, note};
use synod_harness::workload::Server;
use synod_http::status::Status;
use synod_kit::bench::load::drive;
use synod_kit::bench::report::as_json;
use synod_kit::bench::service::empty;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, servers, spinner};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use crate::kit::workload::Tasks;

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_STATUS_BYTES: usize = 1 << 20;

/// The arguments of `synod bench queue`.
#[derive(Args, Clone, Debug)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    load: LoadArgs,
}

pub(crate) fn run(args: &QueueArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.cluster.json))
}

fn measure(args: &QueueArgs) -> Result<Exit> {
    // Each request has a connection to itself.
    let plan = args.load.plan(args.load.threads.min(args.load.in_flight))?;
    let mut servers = servers(&args.cluster.target()?);

    // The clients stay with the first node that answers. A follower forwards each request,
    // so the result would depend on the last election.
    let leader = block_on(async { Ok(find_leader(&servers).await) })?;
    servers.rotate_left(leader.unwrap_or(0));

    interrupt::listen()?;
    let tasks = Arc::new(Tasks::steady(synod_io::clock::now_ms()));
    let spinner = spinner("measuring");
    let driven = drive(&plan, &tasks, &servers, &interrupt::stop_receiver());
    spinner.finish_and_clear();
    let (tally, time) = driven.map_err(failure)?;
    if args.cluster.json {
        print_json(&as_json(&["push", "take", "done"], &plan, &tally, time));
    } else {
        print_results("at the queue", &plan, &tally, time);
    }
    if let Err(error) = block_on(async { empty(&*tasks, &servers).await.map_err(failure) }) {
        note!("{}", error.what);
    }
    require_results(&tally)
}

/// The position of the queue's leader among `servers`.
async fn find_leader(servers: &[Server]) -> Option<usize> {
    for (position, server) in servers.iter().enumerate() {
        let queue = status(server).await.and_then(|mut node| node.services.remove("queue"));
        if queue.is_some_and(|queue| queue.log.role == "leader") {
            return Some(position);
        }
    }
    None
}

async fn status(server: &Server) -> Option<Status> {
    let client = Client::new(Connector::current(), Timeouts::new(STATUS_TIMEOUT, STATUS_TIMEOUT));
    let response = client.send(server.http.as_deref()?, &Request::get("/status")).await.ok()?;
    serde_json::from_slice(&response.bytes(MAX_STATUS_BYTES).await.ok()?).ok()
}
