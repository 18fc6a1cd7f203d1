//! The arguments of `synod elect`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::{Algorithm, Config};
use clap::{ArgGroup, Args, Subcommand};
use synod_cli::access::AccessArgs;

const AFTER_HELP: &str = "\
Mutual exclusion:
  With raft and paxos, the command is stopped before another node starts its copy, provided that \
  no clock runs one percent fast or slow. With the other algorithms, two copies may run for a \
  while: a slow or isolated node is considered dead, and each side of a partition elects a leader.

Fencing:
  The command gets its epoch in SYNOD_EPOCH and its node's id in SYNOD_NODE. Each new leader has a \
  higher epoch, and no two nodes share one. A store that rejects epochs below the highest it has \
  seen is safe with every algorithm, even if a command was paused while another took over.

Stopping the command:
  The command's process group gets SIGTERM when its node loses leadership or is asked to stop, and \
  SIGKILL once --stop-ms has passed. If the command exits by itself, another node takes over, \
  and this node exits too unless it has --stay.

Example (run each line on its own machine or in its own terminal):
  synod elect --id 1 --peers 1=127.0.0.1:7051,2=127.0.0.1:7052,3=127.0.0.1:7053 -- ./scheduler
  synod elect --id 2 --peers 1=127.0.0.1:7051,2=127.0.0.1:7052,3=127.0.0.1:7053 -- ./scheduler
  synod elect --id 3 --peers 1=127.0.0.1:7051,2=127.0.0.1:7052,3=127.0.0.1:7053 -- ./scheduler";

/// The arguments of `synod elect`.
#[derive(Args, Clone, Debug)]
#[command(after_help = AFTER_HELP, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(group = ArgGroup::new("checks").multiple(true))]
pub struct ElectArgs {
    #[command(subcommand)]
    pub(crate) request: Option<Request>,
    /// This node's id among the peers
    #[arg(long, required = true)]
    pub(crate) id: Option<u64>,
    /// All nodes, the same everywhere: the id and address of each
    #[arg(long, value_name = "ID=HOST:PORT,...", value_delimiter = ',', value_parser = Config::parse_peer, required = true)]
    pub(crate) peers: Vec<(u64, String)>,
    /// The election algorithm; the same everywhere
    #[arg(long, value_enum, default_value_t = Algorithm::Raft)]
    pub(crate) algorithm: Algorithm,
    /// The group's name; the same everywhere. It keeps the nodes apart from other groups
    #[arg(long, default_value = "")]
    pub(crate) name: String,
    /// The directory for durable state. Each group needs its own [default: synod/elect/node<ID> in
    /// $XDG_STATE_HOME or ~/.local/state]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Timeout after which a silent leader is replaced, in milliseconds; the same everywhere
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(200..=3_600_000))]
    pub(crate) timeout_ms: u64,
    /// Time for the command to stop, in milliseconds; at most half of --timeout-ms [default: a
    /// quarter]
    #[arg(long)]
    pub(crate) stop_ms: Option<u64>,
    /// Count epochs from here on. For a group that restarts with empty directories, since the
    /// systems that its commands change may remember higher epochs. Nodes share and remember the
    /// highest value
    #[arg(long, value_name = "EPOCH", default_value_t = 0)]
    pub(crate) epochs_above: u64,
    /// The group's key, from `synod key create`. Traffic is then encrypted, and only nodes with the
    /// key take part. An address beyond loopback needs it, or --insecure
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// Replace this node's lost directory or machine in a running group. The node prints the
    /// `synod elect replace` command that admits it
    #[arg(long)]
    pub(crate) join: bool,
    /// The healthy node with the highest priority leads; 0 only votes, 255 is the highest [default:
    /// 100]
    #[arg(long)]
    pub(crate) priority: Option<u8>,
    /// Do not take over from a working leader of lower priority
    #[arg(long)]
    pub(crate) no_preempt: bool,
    /// Stay in the election when the command exits
    #[arg(long)]
    pub(crate) stay: bool,
    /// Like --stop-ms, for a planned stop or handover, in milliseconds [default: --stop-ms]. The node
    /// keeps its lease meanwhile
    #[arg(long)]
    pub(crate) planned_stop_ms: Option<u64>,
    /// Floating IPv4 or IPv6 addresses that the leader holds and announces. May be repeated
    #[arg(long, value_name = "IP,...", value_delimiter = ',', value_parser = read_address)]
    pub(crate) address: Vec<IpAddr>,
    /// The interface for every --address [default: the one in each address's subnet]
    #[arg(long, value_name = "NAME", requires = "address")]
    pub(crate) interface: Option<String>,
    /// A health check that runs all the time. While it fails, this node does not work as the leader
    #[arg(long, value_name = "SHELL_COMMAND", group = "checks")]
    pub(crate) check_node: Option<String>,
    /// A health check that runs while the command does. If it fails, the command is stopped and
    /// another node takes over
    #[arg(long, value_name = "SHELL_COMMAND", group = "checks")]
    pub(crate) check_command: Option<String>,
    /// Interval and timeout of the health checks, in milliseconds [default: 1000]
    #[arg(long, requires = "checks")]
    pub(crate) check_ms: Option<u64>,
    /// Results in a row that change a check's verdict [default: 3]
    #[arg(long, requires = "checks")]
    pub(crate) check_count: Option<u32>,
    /// Time in which a new command must first pass --check-command, in milliseconds [default: 30000]
    #[arg(long, requires = "check_command")]
    pub(crate) start_ms: Option<u64>,
    /// Print one JSON object per event, for programs
    #[arg(long)]
    pub(crate) json: bool,
    /// The same as `-- PROGRAM`; all following arguments belong to the program
    #[arg(long, value_name = "PROGRAM", num_args = 1.., allow_hyphen_values = true)]
    exec: Vec<OsString>,
    /// The program to run while this node leads
    ///
    /// The program keeps standard output, and this node then prints its events to standard error.
    #[arg(last = true, value_name = "PROGRAM", conflicts_with = "exec")]
    program: Vec<OsString>,
}

impl ElectArgs {
    /// The program and its arguments, in either spelling. Empty if there is none.
    pub(crate) fn program(&self) -> &[OsString] {
        if self.exec.is_empty() { &self.program } else { &self.exec }
    }
}

/// A request to a node that runs on this machine.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum Request {
    /// Show the leader, and the health and priority of each node
    Status {
        #[command(flatten)]
        at: LocalNode,
    },
    /// Make the leader stop its command and hand over to another node
    Handover {
        /// The node that should lead [default: the best other one]
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
        #[command(flatten)]
        at: LocalNode,
    },
    /// Admit a node that was started with --join, in place of the old one
    Replace {
        /// The id and address of the new node
        #[arg(value_name = "ID=HOST:PORT", value_parser = Config::parse_peer)]
        node: (u64, String),
        /// The incarnation that the new node printed
        #[arg(long, value_name = "HEX", value_parser = |text: &str| u64::from_str_radix(text, 16))]
        incarnation: u64,
        #[command(flatten)]
        at: LocalNode,
    },
}

/// The node that receives a request, and the form of the answer.
#[derive(Args, Clone, Debug)]
pub(crate) struct LocalNode {
    /// The directory of a node on this machine
    #[arg(long, required_unless_present = "id")]
    pub(crate) dir: Option<PathBuf>,
    /// The id of a node in its default directory
    #[arg(long, conflicts_with = "dir")]
    pub(crate) id: Option<u64>,
    /// Print the node's status as JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

fn read_address(text: &str) -> Result<IpAddr, &'static str> {
    let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    match (ip.parse(), prefix) {
        (Ok(ip), None) => Ok(ip),
        (Ok(_), Some(_)) => Err("leave out the prefix length: the address adds no route"),
        (Err(_), _) => Err("expected an IP address, such as 192.0.2.10 or 2001:db8::10"),
    }
}
