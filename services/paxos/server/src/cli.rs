//! `synod paxos`: Basic Paxos on real sockets and disks, with every phase shown.
//!
//! `node` runs one node and `up` several.
//! `propose` and `status` are clients.

use std::path::PathBuf;

use crate::{Error, Way};
use clap::{Args, Subcommand};
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{LogFormat, block_on};
use synod_runtime::StartError;
use synod_runtime::solo::{BadPeers, Peers};

mod node;
mod propose;
mod status;
mod up;

/// The addresses of the nodes that `synod paxos up` starts.
const DEFAULT_PEERS: &str = "1=127.0.0.1:7041,2=127.0.0.1:7042,3=127.0.0.1:7043";

const AFTER_HELP: &str = "\
The nodes decide only once, and each directory belongs to one decision. To decide something else,
use another --dir and other ports. Once a value is chosen, every proposal returns that value, even
after all nodes were killed and restarted.";

/// The arguments of `synod paxos`.
#[derive(Args, Debug)]
pub struct PaxosArgs {
    #[command(subcommand)]
    what: Paxos,
}

#[derive(Subcommand, Debug)]
enum Paxos {
    /// Start a few nodes in this terminal, and show their messages
    #[command(after_help = AFTER_HELP)]
    Up(UpArgs),
    /// Run one node, and show the messages that it sends and receives
    #[command(after_help = AFTER_HELP)]
    Node(NodeArgs),
    /// Propose a value, show each phase, and print the value that is chosen
    ///
    /// The value is handed to one node, which proposes it. The output shows what that node sends,
    /// receives and persists until the outcome is known. `1a` and `1b` are the messages of phase 1
    /// (prepare, promise), `2a` and `2b` those of phase 2 (accept, accepted), as in "Paxos Made
    /// Simple". Propose different values at two nodes at the same time to see a duel. Exit code 1:
    /// another value is chosen.
    Propose(ProposeArgs),
    /// Show what each node has promised, has accepted and knows
    Status(StatusArgs),
}

#[derive(Args, Debug)]
pub(crate) struct UpArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub(crate) nodes: u64,
    /// The directory for the nodes' durable state [default: synod/paxos in $XDG_STATE_HOME or
    /// ~/.local/state]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// The port of the first node; the others follow
    #[arg(long, default_value_t = 7041)]
    pub(crate) port: u16,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    #[command(flatten)]
    pub(crate) show: Show,
}

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// This node's id among the peers
    #[arg(long)]
    pub(crate) id: u64,
    #[command(flatten)]
    pub(crate) peers: PeersArgs,
    /// The directory for durable state
    #[arg(long)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) show: Show,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// Die with this process, the parent
    #[arg(long, hide = true)]
    pub(crate) parent: Option<i32>,
    /// Count time from here, in microseconds since 1970, so that nodes of one terminal agree
    #[arg(long, hide = true)]
    pub(crate) since_us: Option<u64>,
}

/// Options for a node's behaviour and output.
#[derive(Args, Clone, Debug)]
pub(crate) struct Show {
    /// The way in which nodes learn the chosen value; the same for all nodes
    #[arg(long, value_enum, default_value_t = Way::Everyone)]
    pub(crate) learning: Way,
    /// Print one JSON object per event, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ProposeArgs {
    /// The value to propose
    pub(crate) value: String,
    /// The node that proposes the value [default: the first reachable one]
    #[arg(long)]
    pub(crate) node: Option<u64>,
    #[command(flatten)]
    pub(crate) peers: PeersArgs,
    /// Maximum wait for the outcome, in milliseconds
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) timeout_ms: u64,
    /// Print one JSON object per event, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) peers: PeersArgs,
    /// Print JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

/// All nodes.
#[derive(Args, Clone, Debug)]
pub(crate) struct PeersArgs {
    /// All nodes: the id and address of each (UDP for nodes, TCP for commands)
    #[arg(
        long,
        value_name = "ID=HOST:PORT,...",
        value_delimiter = ',',
        value_parser = Peers::read_one,
        default_value = DEFAULT_PEERS,
        env = "SYNOD_PAXOS"
    )]
    peers: Vec<(u64, String)>,
}

impl PeersArgs {
    fn find(&self) -> std::result::Result<Peers, BadPeers> {
        Peers::find(&self.peers)
    }
}

pub fn run(args: PaxosArgs, log_format: LogFormat) -> Result<Exit> {
    match args.what {
        Paxos::Up(args) => up::run(&args, log_format),
        Paxos::Node(args) => node::run(&args, log_format),
        Paxos::Propose(args) => {
            let json = args.json;
            block_on(propose::run(args)).map_err(|failure| failure.in_json(json))
        }
        Paxos::Status(args) => block_on(status::run(args)),
    }
}

fn unreachable(what: &str) -> Failure {
    let what = format!(
        "{what}; nothing was changed; are the nodes running? `synod paxos up` starts three, and --peers \
         names others"
    );
    Failure::new(Exit::Unreachable, what)
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Peers(error) => error.into(),
        Error::Start(StartError::Limits(why)) => Failure::usage(why),
        Error::Start(error) => error.into(),
        Error::Config(error) => Failure::usage(error),
        Error::Listen { .. } => {
            let remedy = "`synod paxos up --port PORT` or --peers selects other ports";
            Failure::new(Exit::Address, format!("{error}; {remedy}"))
        }
    }
}
