//! `synod job worker`: adds this machine to the workers of a cluster.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{ToSocketAddrs, UdpSocket};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::start_logging;
use synod_cli::{LogFormat, note};
use synod_engine::NodeId;
use synod_mapreduce_server::worker::{Options, Worker};
use synod_tls::{Connector, Files, Mode, Tls};

use crate::place::PlaceArgs;

/// Maximum number of workers that share one directory.
const MAX_WORKERS: u32 = 1_024;

/// The arguments of `synod job worker`.
#[derive(Args, Debug)]
pub(crate) struct WorkerArgs {
    /// Number of tasks at a time; by default one per core
    #[arg(long, value_name = "N")]
    slots: Option<NonZeroU16>,
    /// The directory for programs and map output, which workers may share [default: $MESOS_SANDBOX,
    /// or ~/.local/state/synod]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// This machine's address for other workers [default: the one that reaches the cluster]
    #[arg(long)]
    host: Option<String>,
    /// The port at which other workers fetch map output; 0 takes any
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// The node on this machine. The worker prefers the maps whose chunks are there
    #[arg(long, value_name = "NODE")]
    near: Option<u64>,
    /// With TLS: the list of revoked certificates. These may then fetch no map output
    #[arg(long, value_name = "FILE")]
    revoked: Option<PathBuf>,
    /// Maximum memory of a task with its programs [default: a slot's share]
    #[arg(long, value_name = "SIZE", value_parser = synod_io::size::parse)]
    task_memory: Option<u64>,
    /// Let programs inherit this environment variable too. May be given more than once
    #[arg(long, value_name = "NAME")]
    pass_env: Vec<String>,
    /// Run programs as this worker's user, even root, without isolation
    #[arg(long)]
    no_switch_user: bool,
    #[command(flatten)]
    access: AccessArgs,
}

pub(crate) fn run(place: &PlaceArgs, args: &WorkerArgs) -> Result<Exit> {
    // The worker prints its own messages. The log is for a panic, which must end it.
    start_logging(LogFormat::Text, "off")?;
    args.access.install()?;
    let nodes = place.nodes(None)?;
    let tls = tls(args)?;
    let host = args.host.clone().or_else(|| nodes.iter().find_map(|node| own_address(node).ok()));
    let host =
        host.ok_or_else(|| Failure::new(Exit::Unreachable, "no route leads to the cluster"))?;
    let sandbox = || std::env::var_os("MESOS_SANDBOX").filter(|value| !value.is_empty());
    let named = args.dir.clone().or_else(|| sandbox().map(PathBuf::from));
    let dir = named.map_or_else(synod_cli::state::base, Ok)?;
    let dir = std::path::absolute(dir).map_err(|error| Failure::new(Exit::Data, error))?;
    let options = |number: u32| {
        let dir = dir.join(format!("worker-{number}"));
        let mut options =
            Options::new(format!("{host}:{}", dir.display()), dir, nodes.clone(), host.clone());
        (options.port, options.slots) = (args.port, args.slots);
        (options.near, options.tls) = (args.near.map(NodeId), tls.clone());
        (options.memory_bytes, options.switch_user) = (args.task_memory, !args.no_switch_user);
        options.pass_env.clone_from(&args.pass_env);
        options
    };
    synod_cli::block_on(async {
        let worker = open(options).await.map_err(|error| {
            let exit = match error.kind() {
                ErrorKind::AddrInUse => Exit::Address,
                ErrorKind::InvalidInput => Exit::Usage,
                _ => Exit::Data,
            };
            Failure::new(
                exit,
                format!("cannot start a worker at {host} in {}: {error}", dir.display()),
            )
        })?;

        // A supervisor may send a signal as soon as it has read the next line.
        let mut stop = Stop::listen()?;
        let info = worker.info();
        note!(
            "worker {} has {} slots, and serves map output at {}",
            info.name,
            info.slots,
            info.address
        );
        if let Some(why) = worker.why_not_isolated() {
            note!("this worker cannot isolate programs, because {why}");
        }
        tls.iter().cloned().for_each(|tls| drop(tokio::spawn(reload(tls))));
        let ended = worker.run(stop.requested()).await;
        ended.map(|()| Exit::Done).map_err(|error| crate::cluster::request_failure(&error))
    })
}

/// Opens a worker in the first numbered directory that no other worker uses.
async fn open(options: impl Fn(u32) -> Options) -> io::Result<Worker> {
    for number in 1..MAX_WORKERS {
        match Worker::open(options(number)).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            opened => return opened,
        }
    }
    Worker::open(options(MAX_WORKERS)).await
}

/// The address of this machine on the route to a node. No packet is sent.
fn own_address(node: &str) -> io::Result<String> {
    let node = node.to_socket_addrs()?.next().ok_or(ErrorKind::NotFound)?;
    let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect(node)?;
    let own = socket.local_addr()?.ip();
    Ok(if own.is_ipv4() { own.to_string() } else { format!("[{own}]") })
}

/// The settings with which the worker accepts connections, if the cluster uses TLS.
fn tls(args: &WorkerArgs) -> Result<Option<Tls>> {
    let mut files: BTreeMap<_, _> = Connector::current().environment().into_iter().collect();
    let Some(ca) = files.remove("SYNOD_CA") else {
        return match args.revoked {
            Some(_) => Err(Failure::usage("--revoked needs a cluster with TLS")),
            None => Ok(None),
        };
    };
    let own = files.remove("SYNOD_CERT").zip(files.remove("SYNOD_KEY"));
    let tls = Tls::node(Files { ca, own, revoked: args.revoked.clone() }, Mode::Require);
    tls.map(Some).map_err(|error| {
        Failure::usage(format!(
            "{error}; a worker needs a node's certificate in SYNOD_CERT: `synod certs node NAME HOST` \
             issues one"
        ))
    })
}

/// Follows changes of the certificates and of the revocation list.
async fn reload(tls: Tls) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Connector::current().tls().map(Tls::refresh);
        if let Some(Err(error)) = tls.refresh() {
            note!("the changed TLS files are not used: {error}");
        }
    }
}
