//! `synod up`: a whole local cluster, one child process per node.
//!
//! [`synod_cluster`] runs the cluster, and `output` prints its events. With `--detach`,
//! `background` starts another `synod up` and leaves it; [`down`] stops it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::PossibleValuesParser;
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::make_nonblocking;
use synod_cli::{LogFormat, note, outln};
use synod_cluster::config::{AUTH, Cluster, Profile, Setting};
use synod_cluster::discovery::DiscoveryFile;
use synod_cluster::event::Event;
use synod_cluster::layout::CLUSTER_FILE;
use synod_cluster::lock::holder;
use synod_cluster::processes::{Ended, Program};
use synod_cluster::{Local, LocalOptions};
use synod_engines::EngineName;
use synod_host::SERVICES;
use synod_tls::{PlainAccess, PlainSettings};

use flags::ServiceFlags;
use output::print_event;

mod background;
pub(crate) mod down;
mod flags;
mod guide;
mod output;

/// The word that stands for every service.
const ALL: &str = "all";
const DEFAULT_DIR: &str = "synod-data";

#[derive(Args, Debug)]
pub(crate) struct UpArgs {
    /// Services to add to a new or stopped cluster [default: kv]
    #[arg(value_name = "SERVICE", value_parser = service(), value_delimiter = ',')]
    services: Vec<String>,
    /// Number of nodes of a new cluster [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
    /// The replicated log of a new cluster [default: raft]
    #[arg(long, value_enum)]
    engine: Option<EngineName>,
    /// The cluster's data directory
    #[arg(long, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    #[arg(long, help = port_help())]
    port: Option<u16>,
    #[command(flatten)]
    flags: ServiceFlags,
    #[command(flatten)]
    access: AccessArgs,
    /// The settings that the flags stand for.
    #[arg(skip)]
    settings: Vec<Setting>,
    /// Restart nodes that were killed
    #[arg(long)]
    restart: bool,
    /// Run in the background until `synod down`
    #[arg(long, short)]
    detach: bool,
    /// Print all addresses, keys and examples of the running cluster, and start nothing
    #[arg(long, conflicts_with_all = ["services", "nodes", "engine", "port", "restart", "detach", "json", "insecure", "local_users"])]
    show: bool,
    /// Print one JSON object per event, for programs
    #[arg(long)]
    json: bool,
}

impl UpArgs {
    fn options(&self) -> LocalOptions {
        let Self { nodes, engine, port, restart, .. } = *self;
        let mut services = self.services.clone();
        if services.iter().any(|name| name == ALL) {
            // Users and roles need TLS, and come with `--secure`.
            let names = SERVICES.iter().map(|service| service.name).filter(|name| *name != AUTH);
            services.retain(|name| name != ALL);
            services.extend(names.map(str::to_owned));
        }
        let is_new = !self.dir.join(CLUSTER_FILE).exists();
        let named = services.iter().filter_map(|name| synod_host::Service::named(name));
        let required = named
            .flat_map(|service| {
                [service.requires(), service.declaration().brings.filter(|_| is_new)]
            })
            .flatten();
        for name in required.map(str::to_owned).collect::<Vec<_>>() {
            if !services.contains(&name) {
                services.push(name);
            }
        }
        LocalOptions { services, nodes, engine, port, restart, is_restore: false }
    }
}

fn port_help() -> String {
    let mut services = String::new();
    for profile in Profile::declared().iter().filter(|profile| !profile.ports.is_empty()) {
        let offsets = Vec::from_iter(profile.ports.iter().map(|port| port.offset.to_string()));
        services += &format!(", {} for {}", offsets.join(" and "), profile.name);
    }
    format!(
        "The first client port of a new cluster [default: 7101]; peer ports are 100 higher, HTTP \
         ports 200{services}; 0 picks free ports. An existing cluster takes only 0 or its own"
    )
}

/// A parser that accepts the name of any service, and `all`.
fn service() -> PossibleValuesParser {
    PossibleValuesParser::new(SERVICES.iter().map(|service| service.name).chain([ALL]))
}

pub(crate) async fn run(mut args: UpArgs, log_format: LogFormat) -> Result<Exit> {
    if args.show {
        return show(&args.dir).await;
    }
    args.access.install().map_err(|failure| failure.in_json(args.json))?;
    let settings = args.flags.prepare(&args.dir, &args.options());
    args.settings = settings.map_err(|failure| failure.in_json(args.json))?;
    complete_or_start(&args, log_format).await.map_err(|failure| failure.in_json(args.json))
}

/// `synod up --show`: prints the text that the summary on a terminal shortens.
async fn show(dir: &Path) -> Result<Exit> {
    if holder(dir).is_none() {
        let what = format!(
            "no `synod up` runs a cluster in {}; start one, or name its directory with --dir",
            dir.display()
        );
        return Err(Failure::new(Exit::Unreachable, what));
    }
    output::show_guide(&Cluster::read(&dir.join(CLUSTER_FILE))?, dir).await;
    Ok(Exit::Done)
}

async fn complete_or_start(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    while let Some(running) = holder(&args.dir) {
        if args.access.insecure || !args.access.local_users.is_empty() {
            return Err(Failure::usage(
                "the cluster runs already, and --insecure and --local-users apply at its start; \
                 nothing was changed; stop it with `synod down` first",
            ));
        }
        if *PlainAccess::current().settings() != PlainSettings::default() {
            note!(
                "the cluster runs already, and keeps the SYNOD_INSECURE and SYNOD_LOCAL_USERS of its start"
            );
        }
        tokio::select! {
            completed = background::complete(args, running) => return completed,
            // The other `synod up` ends with its last node, and then starts no more.
            () = background::until_released(&args.dir, running) => {}
        }
    }
    if args.detach {
        background::start(args, log_format).await
    } else {
        serve(args, log_format).await
    }
}

/// The running executable, for starting a node or another `synod up`.
fn program(log_format: LogFormat) -> Result<Program> {
    let program = Program::this().map_err(|error| Failure::new(Exit::Data, error))?;
    Ok(program.with(["--log-format", log_format.name()]))
}

async fn serve(args: &UpArgs, log_format: LogFormat) -> Result<Exit> {
    make_nonblocking()?;
    let mut stop = Stop::listen()?;
    let mut cluster =
        Local::start(&args.dir, &args.options(), &args.settings, program(log_format)?)?;
    let _discovery = DiscoveryFile::create(&args.dir.join(CLUSTER_FILE));
    if args.json {
        print_event(&output::started(&cluster.described, &cluster.nodes.pids(), &args.dir));
    } else {
        output::show_cluster(&cluster.described, &args.dir);
    }
    let mut is_ready = false;
    // The nodes whose membership has not been checked since their start, and those that are being
    // stopped because they were removed.
    let mut unchecked = BTreeSet::from_iter(cluster.nodes.pids().into_keys());
    let mut removed = BTreeSet::new();
    loop {
        tokio::select! {
            leader = cluster.ready(), if !is_ready => {
                is_ready = true;
                announce(&cluster, leader, args).await;
            }
            node = cluster.start_requested(&args.dir) => match cluster.start_again(&args.dir, node) {
                Ok(pid) => {
                    unchecked.insert(node);
                    output::show_restarted(node, pid, args.json);
                }
                Err(error) => note!("{error}"),
            },
            node = cluster.find_removed(&unchecked), if is_ready && !unchecked.is_empty() => match node {
                Some(node) => {
                    unchecked.remove(&node);
                    removed.insert(node);
                    cluster.nodes.interrupt(node);
                }
                None => unchecked.clear(),
            },
            ended = cluster.nodes.ended() => {
                let event = output::ended(&ended, &cluster.nodes);
                unchecked.insert(ended.node);
                match removed.take(&ended.node) {
                    Some(node) => output::show_removed(node, args.json),
                    None if args.json => print_event(&Event::Ended(event)),
                    None => output::show_ended(&event),
                }
                if cluster.nodes.is_empty() {
                    let Ended { node, how, code, .. } = ended;
                    let what = format!("every node has ended; the last was node {node}, {how}");
                    down::end_tasks(&args.dir, &cluster.described).await;
                    return Err(Failure::new(Exit::of_node(code), what));
                }
            }
            () = stop.requested() => break,
        }
    }
    if !args.json {
        outln!("stopping");
    }
    // A second signal skips the graceful stop.
    tokio::select! {
        () = cluster.nodes.stop() => {}
        () = stop.requested() => {}
    }
    // The directory stays held, so that `synod down` waits for the tasks too.
    cluster.nodes.kill();
    down::end_tasks(&args.dir, &cluster.described).await;
    drop(cluster);
    if args.json {
        print_event(&Event::Stopped);
    }
    Ok(Exit::Done)
}

/// Records the founding of a cluster that has started, and prints how to use it.
async fn announce(cluster: &Local, leader: u64, args: &UpArgs) {
    if let Err(error) = cluster.record_founding(&args.dir) {
        note!("the founding cannot be written into {CLUSTER_FILE}: {error}");
    }
    let unrestored = Vec::from_iter(cluster.unrestored().await);
    if args.json {
        print_event(&Event::Ready { leader, unrestored });
    } else {
        let how_to_stop =
            "Ctrl-C stops the cluster; the same command starts it again with its data.";
        output::show_how_to_use(
            leader,
            &unrestored,
            &cluster.described,
            &cluster.nodes.pids(),
            &args.dir,
            how_to_stop,
        )
        .await;
    }
}
