//! `synod bench zookeeper`: sets and gets of random nodes, pipelined over a few sessions.

use std::sync::Arc;

use clap::{Args, value_parser};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{block_on, interrupt};
use synod_harness::workload::{Live, Outcome, Server, Workload};
use synod_kit::bench::load::{Measured, drive};
use synod_kit::bench::report::as_json;
use synod_kit::bench::{LoadArgs, failure, print_results, require_results, spinner};
use synod_sim::Rng;
use synod_zookeeper_client::{Client, Options, Request, Response, Unanswered};

use crate::target::TargetArgs;

const ROOT: &str = "/synod-bench";
/// The most bytes and nodes of one transaction that creates or deletes the nodes.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_NODES: usize = 1_000;

#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Sessions, which are spread over the servers
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Number of nodes
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..=100_000_000))]
    keys: u32,
    /// Bytes of each node's data
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(..=1_000_000))]
    value_bytes: u32,
    /// Percentage of requests that are gets
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u64).range(..=100))]
    read_percent: u64,
    /// Leave the nodes in the tree
    #[arg(long)]
    keep: bool,
}

struct Nodes {
    servers: Vec<String>,
    options: Options,
    /// The parent of the nodes. Each run has its own.
    parent: String,
    keys: u32,
    value: Vec<u8>,
    read_percent: u64,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Exit> {
    measure(args).map_err(|failure| failure.in_json(args.target.cluster.json))
}

fn measure(args: &BenchArgs) -> Result<Exit> {
    let plan = args.load.plan(args.connections.min(args.load.in_flight))?;
    let (servers, options) = block_on(args.target.servers())?;
    let parent = format!("{ROOT}-{:08x}", synod_io::random::u64() as u32);
    let value = vec![b'x'; args.value_bytes as usize];
    let nodes = Arc::new(Nodes {
        servers,
        options,
        parent,
        keys: args.keys,
        value,
        read_percent: args.read_percent,
    });

    interrupt::listen()?;
    let spinner = spinner("measuring");
    block_on(nodes.change_all(Change::Create))?;
    let driven = drive(&plan, &nodes, &[], &interrupt::stop_receiver());
    if !args.keep {
        block_on(nodes.change_all(Change::Delete))?;
    }
    spinner.finish_and_clear();

    let (tally, time) = driven.map_err(failure)?;
    match args.target.cluster.json {
        true => print_json(&as_json(&["sets", "gets"], &plan, &tally, time)),
        false => print_results("over ZooKeeper's protocol", &plan, &tally, time),
    }
    require_results(&tally)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Create,
    Delete,
}

impl Nodes {
    fn path(&self, key: u32) -> String {
        format!("{}/{key}", self.parent)
    }

    async fn change_all(&self, change: Change) -> Result<()> {
        let client = Client::new(self.servers.clone(), self.options.clone());
        let transact = async |paths: &[String]| {
            let parts = paths.iter().map(|path| match change {
                Change::Create => Request::create(path, &self.value, 0),
                Change::Delete => Request::Delete { path, version: -1 },
            });
            let answer = client
                .send(&Request::Multi(parts.map(plain).collect()))
                .await
                .map_err(Failure::unreachable)?;
            let error = match answer.result {
                Ok(Response::Multi(parts)) => parts.into_iter().find_map(std::result::Result::err),
                result => result.err(),
            };
            error.map_or(Ok(()), |error| {
                Err(Failure::new(Exit::NotDone, format!("{}: {error}", self.parent)))
            })
        };

        let parent = std::slice::from_ref(&self.parent);
        if change == Change::Create {
            transact(parent).await?;
        }
        let size = (BATCH_BYTES / self.value.len().max(1)).clamp(1, BATCH_NODES);
        for first in (0..self.keys).step_by(size) {
            transact(&Vec::from_iter((first..self.keys).take(size).map(|key| self.path(key))))
                .await?;
        }
        if change == Change::Delete {
            transact(parent).await?;
        }
        client.close().await;
        Ok(())
    }
}

/// The results of a creation need no `Stat` here.
fn plain(mut request: Request<'_>) -> Request<'_> {
    if let Request::Create(create) = &mut request {
        create.with_stat = false;
    }
    request
}

impl Workload for Nodes {
    /// The node's number, and whether it is read.
    type Call = (u32, bool);
    type Answer = ();
    type Client = ();

    fn client(&self, _: u64) {}

    fn draw(&self, (): &mut (), rng: &mut Rng) -> (u32, bool) {
        (rng.below(self.keys.into()) as u32, rng.below(100) < self.read_percent)
    }

    fn is_read(&self, (_, is_get): &(u32, bool)) -> bool {
        *is_get
    }

    fn kind(&self, call: &(u32, bool)) -> &'static str {
        if self.is_read(call) { "gets" } else { "sets" }
    }
}

impl Live for Nodes {
    type Connection = Client;

    async fn connect(&self, _: &[Server], number: u64) -> std::result::Result<Client, String> {
        let mut servers = self.servers.clone();
        servers.rotate_left(number as usize % self.servers.len());
        let client = Client::new(servers, self.options.clone());
        // ZooKeeper's followers may not have the new nodes yet.
        client.send(&Request::Sync { path: "/" }).await.map_err(|why| why.to_string())?;
        Ok(client)
    }

    async fn call(&self, client: &Client, (key, is_get): &(u32, bool)) -> Outcome<()> {
        let path = &self.path(*key);
        let request = match is_get {
            true => Request::GetData { path, watch: false },
            false => Request::SetData { path, data: Some(&self.value), version: -1 },
        };
        match client.send(&request).await.map(|answer| answer.result) {
            Ok(Ok(_)) => Outcome::Done(()),
            Ok(Err(error)) => Outcome::NotDone(error.to_string()),
            Err(why @ Unanswered::Lost) => Outcome::Unknown(why.to_string()),
            Err(why) => Outcome::NotDone(why.to_string()),
        }
    }

    async fn close(&self, client: Client) {
        client.close().await;
    }
}

impl Measured for Nodes {
    /// The protocol does not show elections.
    async fn epoch(&self, _: &[Server]) -> u64 {
        0
    }
}
