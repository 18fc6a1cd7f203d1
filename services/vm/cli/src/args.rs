//! The arguments of `synod vm`.

use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use synod_vm::Config;
use synod_vm_server::Ticket;
use synod_vm_server::relay::TICKET;

/// The subcommands of `synod vm`.
#[derive(Subcommand, Debug)]
pub enum Vm {
    /// Run a WASI program on a primary and a backup; ends with its exit code, or with 134 if it traps
    Run(Box<RunArgs>),
    /// Show the virtual machines that run here, or have
    Ps {
        /// Print JSON, for programs
        #[arg(long)]
        json: bool,
    },
    /// Type to a guest and see what it prints; Ctrl-C leaves it running
    Attach {
        /// The machine
        name: String,
    },
    /// Let the backup take over, and the primary retire
    Move {
        /// The machine
        name: String,
    },
    /// Switch a machine off and write its folders; of one that has ended, remove the log
    Kill {
        /// The machine
        name: String,
        /// Kill only its primary, to see it fail over
        #[arg(long, conflicts_with = "backup")]
        primary: bool,
        /// Kill only its backup, to see a new one come
        #[arg(long)]
        backup: bool,
    },
    /// Run a guest again from its log, exactly as it ran, up to any call
    Replay(ReplayArgs),
    /// Offer this machine as primary or backup to a `run --listen` on another
    Join {
        /// What `run --listen` printed
        #[arg(env = TICKET, hide_env_values = true)]
        ticket: Ticket,
        /// Keep the stored log in this file; else it is removed once the guest's folders are written back
        #[arg(long, value_name = "FILE")]
        log: Option<PathBuf>,
    },
    /// Be one replica: `run` and `join` start this one
    #[command(hide = true)]
    Replica {
        /// How to reach the relay
        #[arg(long, env = TICKET)]
        ticket: Ticket,
        /// Where the stored log goes
        #[arg(long)]
        log: PathBuf,
        /// Its name, if the relay has started it
        #[arg(long)]
        id: Option<u64>,
    },
}

/// The arguments of `synod vm run`.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// The module, then the guest's arguments
    #[arg(value_name = "MODULE [ARGS]", required = true, trailing_var_arg = true)]
    pub(crate) command: Vec<String>,
    /// Give the guest a socket that listens here; its descriptors are in LISTEN_FD
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) tcplisten: Vec<String>,
    /// The same, as wasmtime spells it
    #[arg(short = 'S', value_name = "tcplisten=HOST:PORT", value_parser = tcplisten)]
    pub(crate) wasi: Vec<String>,
    /// Copy a folder onto the guest's disk; its changes are written back when it ends
    #[arg(long, value_name = "HOST[::GUEST]")]
    pub(crate) dir: Vec<String>,
    /// Set a variable of the guest's environment; without a value, pass this one's on
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(crate) env: Vec<String>,
    /// What other commands call this machine; else it is named after the module
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Run in the background, and print the name
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// The most memory that the guest gets
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u64).range(1..=4096))]
    pub(crate) memory_mib: u64,
    /// The size of the guest's disk, which each replica keeps in memory
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u64).range(1..=4096))]
    pub(crate) disk_mib: u64,
    /// Start new backups from a snapshot, and keep the stored log short; needs wasm-opt, and slows the guest
    #[arg(long)]
    pub(crate) snapshots: bool,
    /// Run the guest once, unprotected
    #[arg(long)]
    pub(crate) no_backup: bool,
    /// How long primary or backup may be silent before the other goes on alone
    #[arg(long, default_value_t = Config::default().timeout_ms)]
    pub(crate) timeout_ms: u64,
    /// How far the backup may lag before the primary waits for it
    #[arg(long, default_value_t = Config::default().max_lag_ms)]
    pub(crate) max_lag_ms: u64,
    /// Who decides which replica is live: a directory that all share, or `store`, the key-value store
    #[arg(long, value_name = "DIR|store")]
    pub(crate) arbiter: Option<PathBuf>,
    /// The cluster of that store; else that of the running `synod up`
    #[arg(long, value_name = "FILE|ADDRESSES", env = "SYNOD_CLUSTER")]
    pub(crate) cluster: Option<String>,
    /// Start no replicas here, but wait at this address for machines that `join`
    #[arg(long, value_name = "HOST:PORT", requires = "arbiter")]
    pub(crate) listen: Option<String>,
}

fn tcplisten(option: &str) -> Result<String, &'static str> {
    let address = option.strip_prefix("tcplisten=");
    address
        .map(str::to_owned)
        .ok_or("of wasmtime's WASI options only tcplisten=HOST:PORT is offered")
}

/// The arguments of `synod vm replay`.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// A log, or the name of a machine
    pub(crate) log: PathBuf,
    /// Stop when so many calls have returned
    #[arg(long, value_name = "N")]
    pub(crate) until: Option<u64>,
    /// Write the guest's memory and folders, as they are then, into this new directory
    #[arg(long, value_name = "DIR")]
    pub(crate) save: Option<PathBuf>,
    /// Run this module instead, and tell the first call in which it differs
    #[arg(long, value_name = "FILE")]
    pub(crate) module: Option<PathBuf>,
    /// Print JSON, for programs, instead of what the guest prints
    #[arg(long)]
    pub(crate) json: bool,
}
