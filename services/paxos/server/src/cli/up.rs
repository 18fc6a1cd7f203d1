//! `synod paxos up`: a few nodes, each a process of its own, that print into one terminal.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use clap::ValueEnum;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{make_nonblocking, print_json};
use synod_cli::program::program;
use synod_cli::{LogFormat, block_on, outln, state};
use synod_io::clock::now_us;
use synod_io::process::{Child, Monitor, Signal};
use tokio::process::Command;
use tokio::task::JoinSet;

use super::UpArgs;

pub(super) fn run(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    make_nonblocking()?;
    block_on(serve(args, log_format)).map_err(|failure| failure.in_json(args.show.json))
}

async fn serve(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    let last = args.port.checked_add(args.nodes as u16 - 1);
    if args.port == 0 || last.is_none() {
        return Err(Failure::usage("--port leaves no room for all nodes; nothing was changed"));
    }
    let environment = args.access.install()?.settings().environment();
    let dir = args.dir.clone().map_or_else(|| state::claim("paxos"), Ok)?;
    let mut stop = Stop::listen()?;
    let peers = (0..args.nodes).map(|node| {
        let port = u64::from(args.port) + node;
        format!("{}=127.0.0.1:{port}", node + 1)
    });
    let peers = peers.collect::<Vec<_>>().join(",");
    let (mut running, mut exits, since_us) = (BTreeMap::new(), JoinSet::new(), now_us());
    for node in 1..=args.nodes {
        let child = spawn(args, &dir, log_format, node, since_us, &peers, &environment)?.monitor();
        running.insert(node, child.clone());
        exits.spawn(async move { (node, child.wait().await) });
    }
    show(args, &dir, &running, &peers);
    loop {
        tokio::select! {
            Some(Ok((node, status))) = exits.join_next() => {
                let (how, exit) = how_ended(status);
                running.remove(&node);
                print_exit(args, node, &how);
                if running.is_empty() {
                    let what = format!("every node has ended; the last was node {node}: {how}");
                    return Err(Failure::new(exit, what));
                }
            }
            () = stop.requested() => break,
        }
    }
    if !args.show.json {
        outln!("stopping");
    }
    running.values().for_each(|child| child.signal(Signal::TERM));
    // A node that has only just started dies of the signal, and loses nothing.
    while exits.join_next().await.is_some() {}
    Ok(Exit::Done)
}

/// Describes a node's exit, as text and as an exit code.
fn how_ended(status: std::io::Result<ExitStatus>) -> (String, Exit) {
    match status {
        Ok(status) => {
            let known = [Exit::Usage, Exit::Data, Exit::Address];
            let exit = known.into_iter().find(|exit| status.code() == Some(*exit as i32));
            (status.to_string(), exit.unwrap_or(Exit::Fatal))
        }
        Err(error) => (error.to_string(), Exit::Fatal),
    }
}

fn print_exit(args: &UpArgs, node: u64, how: &str) {
    if args.show.json {
        print_json(&json!({ "event": "ended", "node": node, "how": how }));
    } else {
        let yellow = anstyle::AnsiColor::Yellow.on_default();
        outln!("{yellow}node {node} ended: {how}{yellow:#}");
    }
}

fn spawn(
    args: &UpArgs,
    dir: &Path,
    log_format: LogFormat,
    node: u64,
    since_us: u64,
    peers: &str,
    environment: &[(&str, String)],
) -> Result<Child> {
    let cannot = |error: std::io::Error| {
        Failure::new(Exit::Fatal, format!("node {node} cannot be started: {error}"))
    };
    let learning = args.show.learning.to_possible_value().expect("no value is hidden");
    let mut command = Command::new(synod_io::process::own_program().map_err(cannot)?);
    command
        .args(["--log-format", log_format.name(), "paxos", "node"])
        .args(["--id", &node.to_string(), "--peers", peers, "--dir"])
        .arg(dir.join(format!("node{node}")))
        .args(["--learning", learning.get_name()])
        .args(["--parent", &std::process::id().to_string()])
        .args(["--since-us", &since_us.to_string()])
        .args(args.show.json.then_some("--json"))
        .env("SYNOD_LOG", std::env::var("SYNOD_LOG").unwrap_or_else(|_| "warn".into()))
        .envs(environment.iter().cloned())
        .stdin(Stdio::null());
    Child::spawn(&mut command).map_err(cannot)
}

fn show(args: &UpArgs, dir: &Path, running: &BTreeMap<u64, Monitor>, peers: &str) {
    let pids = || running.iter().map(|(node, child)| (*node, child.pid()));
    if args.show.json {
        for (node, pid) in pids() {
            print_json(&json!({ "event": "started", "node": node, "pid": pid, "peers": peers }));
        }
        return;
    }
    let strong = anstyle::Style::new().bold();
    for (node, pid) in pids() {
        outln!("node {node}, pid {pid}, in {}", dir.join(format!("node{node}")).display());
    }
    outln!("\nIn another terminal:\n");
    let at =
        if peers == super::DEFAULT_PEERS { String::new() } else { format!(" --peers {peers}") };
    for line in ["propose red", "propose blue --node 2", "status"] {
        outln!("  {strong}{} paxos {line}{at}{strong:#}", program());
    }
    if running.len() > 2
        && let Some((_, pid)) = pids().next_back()
    {
        outln!("  {strong}kill -9 {pid}{strong:#}    a node dies, the others go on");
    }
    outln!("\nCtrl-C stops the nodes; the same command starts them again with their data.\n");
}
