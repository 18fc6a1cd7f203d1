//! The arguments of `synod gossip`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use synod_cli::absent::AbsentArgs;
use synod_cli::access::AccessArgs;
use synod_io::duration;

pub(crate) const PORT: u16 = 7460;

/// The command line of `synod gossip`.
#[derive(Args, Debug)]
pub struct Gossip {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print JSON, for programs
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// The group's key, from `synod key create`. A member that has one encrypts its traffic, and
    /// serves only peers and commands that have it too
    #[arg(long, global = true, value_name = "FILE", env = "SYNOD_GOSSIP_KEY_FILE")]
    pub(crate) key_file: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a member until Ctrl-C, and print what it learns. Without seeds it starts a group
    Join(Box<JoinArgs>),
    /// List all members with their health and facts
    #[command(visible_aliases = ["list", "ls", "status"])]
    Members {
        #[command(flatten)]
        at: Local,
    },
    /// Publish a fact about the local member
    #[command(visible_alias = "put")]
    Set {
        /// At most 64 bytes without spaces; or KEY=VALUE
        key: String,
        /// Text of at most 768 bytes
        #[arg(allow_negative_numbers = true)]
        value: Option<String>,
        #[command(flatten)]
        at: Local,
    },
    /// Withdraw a fact about the local member; an absent fact is an error only with --must-exist
    #[command(visible_aliases = ["delete", "del", "rm"])]
    Unset {
        /// The key of the fact
        key: String,
        #[command(flatten)]
        absent: AbsentArgs,
        #[command(flatten)]
        at: Local,
    },
    /// Print a fact of every live member that has it; exit code 1 if none has
    Get {
        /// The key of the fact
        key: String,
        /// Print only the value, of this member
        #[arg(long, value_name = "NAME")]
        of: Option<String>,
        #[command(flatten)]
        at: Local,
    },
    /// Remove a member that died or left from the lists of the whole group
    #[command(visible_alias = "force-leave")]
    Forget {
        /// The member's name
        name: String,
        #[command(flatten)]
        at: Local,
    },
    /// Print every member, and again whenever it changes
    Watch {
        #[command(flatten)]
        at: Local,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Local {
    /// The local member's port
    #[arg(long, env = "SYNOD_GOSSIP_PORT", default_value_t = PORT)]
    pub(crate) port: u16,
}

#[derive(Args, Debug)]
pub(crate) struct JoinArgs {
    /// Other members, as HOST or HOST:PORT. One is enough, and it need not run yet
    pub(crate) seeds: Vec<String>,
    /// Unique in the group [default: its address]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// For gossip (UDP) and commands (TCP, loopback only). 0 takes a free one
    #[arg(long, env = "SYNOD_GOSSIP_PORT", default_value_t = PORT)]
    pub(crate) port: u16,
    /// The address to gossip on. Beyond loopback it needs --key-file or --insecure
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub(crate) bind: IpAddr,
    /// This member's address for others, if not --bind and --port
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) advertise: Option<SocketAddr>,
    /// A fact to start with; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = fact)]
    pub(crate) facts: Vec<(String, String)>,
    /// Members of different groups ignore each other
    #[arg(long, default_value = "synod")]
    pub(crate) group: String,
    /// Time between probes: at least three round trips, and the same in the whole group
    #[arg(long, value_name = "MS", default_value_t = 200)]
    pub(crate) period_ms: u64,
    /// Remember other members here, so that a restart needs no seed
    #[arg(long, value_name = "FILE")]
    pub(crate) peers_file: Option<PathBuf>,
    /// A program to run when a member has joined, changed, died or left. It gets the event as JSON on
    /// its standard input
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) handler: Option<PathBuf>,
    /// Kill the handler after this long
    #[arg(long, value_name = "DURATION", default_value = "30s", requires = "handler", value_parser = duration::parse_nonzero)]
    pub(crate) handler_timeout: Duration,
    /// Drop a `watch` that takes nothing for this long, and leave if the reader of this output does
    /// [default: only warn]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_nonzero)]
    pub(crate) stall_timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) access: AccessArgs,
}

fn fact(typed: &str) -> Result<(String, String), &'static str> {
    let (key, value) = typed.split_once('=').ok_or("write it as KEY=VALUE")?;
    Ok((key.into(), value.into()))
}
