//! The arguments of `synod vm`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand, value_parser};
use synod_cli::absent::AbsentArgs;
use synod_vm_core::Config;
use synod_vm_server::Ticket;
use synod_vm_server::address::Cidr;
use synod_vm_server::relay::TICKET;

const MAX_LOG_MIB: u64 = 1 << 30;

/// The subcommands of `synod vm`.
#[derive(Subcommand, Debug)]
pub enum Vm {
    /// Run a WASI program on a primary and a backup; exits with its exit code, or with 134 if it traps
    Run(Box<RunArgs>),
    /// Keep a guest running, also from boot on; the same command on every machine
    Up(Box<UpArgs>),
    /// Start a stopped guest again from its stored memory and files
    #[command(visible_alias = "start", alias = "resume")]
    Restart(RestartArgs),
    /// Replace a running guest's relay; Ctrl-C leaves the guest running
    Relay(RelayArgs),
    /// List the running and ended virtual machines that this host knows
    #[command(visible_aliases = ["list", "ls", "status"])]
    Ps {
        /// Show only this machine; exit code 1 if there is none
        name: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the output of a guest that was started with --detach
    #[command(visible_alias = "log")]
    Logs {
        /// The machine's name
        name: String,
        /// Keep printing until the machine has ended
        #[arg(long, short)]
        follow: bool,
    },
    /// Connect to a guest's standard streams; Ctrl-C leaves it running
    Attach {
        /// The machine's name
        name: String,
    },
    /// Make the backup the primary, and stop the old primary
    Move {
        /// The machine's name
        name: String,
        /// Move even if the stored log has stopped. The guest then gets no new backup
        #[arg(long)]
        force: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop a guest, write its folders back, and keep its state for `start`; remove one that has
    /// succeeded. Exit code 1 if there is none
    Stop(StopArgs),
    /// Stop a guest and give up its state; if it has already ended, remove its logs from this host.
    /// Exit code 1 if there is none
    #[command(visible_aliases = ["rm", "cancel"], aliases = ["delete", "del"])]
    Kill {
        /// The machine's name
        name: String,
        /// Kill only the primary, so that the backup takes over
        #[arg(long, conflicts_with = "backup")]
        primary: bool,
        /// Kill only the backup, so that a new one starts
        #[arg(long)]
        backup: bool,
        /// Whether an unknown name is an error
        #[command(flatten)]
        absent: AbsentArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Run a guest again from its log, exactly as it ran, up to any call
    Replay(ReplayArgs),
    /// Run a replica here for a `run --listen` on another host
    Join {
        /// The ticket that `run --listen` printed
        #[arg(env = TICKET, hide_env_values = true)]
        ticket: Ticket,
        /// Keep the stored log in this file. Otherwise it is removed once the guest has succeeded or
        /// was killed, and its folders are written back
        #[arg(long, value_name = "FILE")]
        log: Option<PathBuf>,
        /// The interface for the guest's address [default: that of `run`]
        #[arg(long, value_name = "NAME")]
        interface: Option<String>,
        /// This machine's certificates and further addresses for the guest's `--arbiter store`
        #[arg(long, value_name = "FILE|ADDRESSES")]
        cluster: Option<String>,
    },
    /// Run as a replica; started by `run` and `join`
    #[command(hide = true)]
    Replica {
        /// The machine's key and addresses
        #[arg(long, env = TICKET)]
        ticket: Ticket,
        /// The file for the stored log; without it, the machine runs on this host alone
        #[arg(long)]
        log: Option<PathBuf>,
        /// This host's interface for the guest's own address
        #[arg(long)]
        interface: Option<String>,
    },
}

/// The arguments of `synod vm stop`.
#[derive(Args, Debug)]
pub struct StopArgs {
    /// The machine's name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) absent: AbsentArgs,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of `synod vm run`.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// Run in the background, and print the name
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// Start no replicas here, but wait at this address for machines that `join`
    #[arg(long, value_name = "HOST:PORT", requires = "arbiter")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) guest: GuestArgs,
}

/// The arguments of `synod vm up`.
#[derive(Args, Debug)]
#[command(mut_arg("name", |name| name.required(true).help("The machine's name for other commands")))]
pub struct UpArgs {
    /// All machines that run this command [default: only this one]
    #[arg(long, value_name = "IP:PORT,...", value_delimiter = ',', requires_all = ["arbiter", "key_file"])]
    pub(crate) hosts: Vec<SocketAddr>,
    /// The guest's secret, the same everywhere: 32 hexadecimal digits, or a ticket
    #[arg(long, value_name = "FILE", requires = "hosts")]
    pub(crate) key_file: Option<PathBuf>,
    /// Start a new guest in place of one that has failed, instead of waiting for its owner. The
    /// memory is lost, and the log is kept
    #[arg(long)]
    pub(crate) afresh: bool,
    #[command(flatten)]
    pub(crate) guest: GuestArgs,
}

/// The settings of a guest, for `run` and `up`.
#[derive(Args, Debug)]
pub(crate) struct GuestArgs {
    /// The module, then the guest's arguments
    #[arg(value_name = "MODULE [ARGS]", required = true, trailing_var_arg = true)]
    pub(crate) command: Vec<String>,
    /// Give the guest a socket that listens here. Its descriptors are in LISTEN_FD
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) tcplisten: Vec<String>,
    /// Like --tcplisten, in wasmtime's syntax
    #[arg(short = 'S', value_name = "tcplisten=HOST:PORT", value_parser = tcplisten)]
    pub(crate) wasi: Vec<String>,
    /// Copy a folder onto the guest's disk, and back when it syncs or ends
    #[arg(long, value_name = "HOST[::GUEST]")]
    pub(crate) dir: Vec<String>,
    /// Set a variable of the guest, or pass one on
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<String>,
    /// The machine's name [default: the module's]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Remove the local state of an earlier guest with this name
    #[arg(long, requires = "name")]
    pub(crate) discard: bool,
    /// The guest's memory limit
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u64).range(1..=4096))]
    pub(crate) memory_mib: u64,
    /// The size of the guest's disk, which each replica keeps in memory
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u64).range(1..=4096))]
    pub(crate) disk_mib: u64,
    /// Keep the stored log short with snapshots; needs wasm-opt. This slows the guest
    #[arg(long)]
    pub(crate) snapshots: bool,
    /// Size at which the stored log stops [default: the guest waits on a full disk]. The guest runs
    /// on, but gets no new backup
    #[arg(long, value_parser = value_parser!(u64).range(1..=MAX_LOG_MIB), conflicts_with = "snapshots")]
    pub(crate) log_mib: Option<u64>,
    /// Run the guest without a backup
    #[arg(long)]
    pub(crate) no_backup: bool,
    /// Silence after which a replica continues alone; 300 with --address
    #[arg(long, default_value_t = Config::default().timeout_ms)]
    #[arg(default_value_if("address", ArgPredicate::IsPresent, "300"))]
    pub(crate) timeout_ms: u64,
    /// Maximum lag of the backup before the primary waits for it
    #[arg(long, default_value_t = Config::default().max_lag_ms)]
    pub(crate) max_lag_ms: u64,
    /// The arbiter that selects the live replica: a shared directory, or `store` for the service `kv` (not the tunable store)
    #[arg(long, value_name = "DIR|store")]
    pub(crate) arbiter: Option<PathBuf>,
    /// The cluster of `--arbiter store`; by default that of the running `synod up`
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER")]
    pub(crate) cluster: Option<String>,
    /// Give the guest an IPv4 address that fails over with its connections; needs root
    #[arg(long, value_name = "IP/PREFIX", requires = "interface")]
    pub(crate) address: Option<Cidr>,
    /// The Ethernet interface for --address
    #[arg(long, value_name = "NAME", requires = "address")]
    pub(crate) interface: Option<String>,
    /// The router for clients outside the network of --address
    #[arg(long, value_name = "IP", requires = "address")]
    pub(crate) gateway: Option<IpAddr>,
}

/// The arguments of `synod vm restart`.
#[derive(Args, Debug)]
pub struct RestartArgs {
    /// The machine's name. Any host that has run its relay or a replica knows it
    pub(crate) name: String,
    /// Run in the background, and print the name
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// Start from the best log even if it lacks what clients have seen
    #[arg(long)]
    pub(crate) force: bool,
    /// Continue a guest that has trapped or exited with an error from before its last input
    #[arg(long)]
    pub(crate) before_failure: bool,
    /// New addresses or certificates for the guest's `--arbiter store`
    #[arg(long, value_name = "FILE|ADDRESSES")]
    pub(crate) cluster: Option<String>,
    /// A new size at which the stored log stops
    #[arg(long, value_parser = value_parser!(u64).range(1..=MAX_LOG_MIB))]
    pub(crate) log_mib: Option<u64>,
}

/// The arguments of `synod vm relay`.
#[derive(Args, Debug)]
pub struct RelayArgs {
    /// A machine's name or ticket
    #[arg(value_name = "NAME|TICKET", env = TICKET, hide_env_values = true)]
    pub(crate) machine: String,
    /// Listen here, once for each of the guest's sockets [default: as the last relay did]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) tcplisten: Vec<String>,
    /// Run in the background, and print the name
    #[arg(long, short)]
    pub(crate) detach: bool,
}

fn tcplisten(option: &str) -> Result<String, &'static str> {
    let address = option.strip_prefix("tcplisten=");
    address
        .map(str::to_owned)
        .ok_or("of wasmtime's WASI options only tcplisten=HOST:PORT is supported")
}

/// The arguments of `synod vm replay`.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// A log, or the name of a machine
    pub(crate) log: PathBuf,
    /// Stop after this many calls have returned
    #[arg(long, value_name = "N")]
    pub(crate) until: Option<u64>,
    /// Then write the guest's memory and folders into this new directory
    #[arg(long, value_name = "DIR")]
    pub(crate) save: Option<PathBuf>,
    /// Run this module instead, and report the first call that differs
    #[arg(long, value_name = "FILE")]
    pub(crate) module: Option<PathBuf>,
    /// Print JSON instead of the guest's output
    #[arg(long)]
    pub(crate) json: bool,
}
