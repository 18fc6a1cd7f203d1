//! The arguments of `synod store`.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use synod_cli::target::ClusterArgs;
use synod_store::{DEFAULT_KEYSPACE, Level, Tuning};

/// The command line of `synod store`.
#[derive(Args, Debug)]
#[command(after_help = "Addresses after --cluster are those where the nodes speak HTTP.")]
pub struct StoreArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Write a key
    Put {
        #[command(flatten)]
        write: WriteArgs,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        value: OsString,
    },
    /// Print the value of a key, or its siblings, a line each; exit code 1 if there is none
    Get {
        /// The key
        key: OsString,
        /// Print the value's bytes and nothing else; exit code 3 if it has siblings
        #[arg(long)]
        raw: bool,
        #[command(flatten)]
        tuning: TuningArgs,
    },
    /// Delete a key
    #[command(aliases = ["del", "rm"])]
    Delete(WriteArgs),
    /// Print keys with their values, in no useful order
    Scan {
        /// Only keys that begin so; all others are still read
        #[arg(long)]
        prefix: Option<OsString>,
        /// At most so many keys
        #[arg(long)]
        limit: Option<usize>,
        #[command(flatten)]
        tuning: TuningArgs,
    },
    /// Print which nodes hold a key
    Where {
        /// The key
        key: OsString,
        /// The keyspace
        #[arg(long, short, default_value = DEFAULT_KEYSPACE)]
        keyspace: String,
    },
    /// Show the nodes, what they hold, and whether data moves
    Status {
        /// Wait until all are up and repaired, and no hint is left: for a day, or --timeout-ms
        #[arg(long)]
        wait: bool,
    },
    /// Create, list and drop keyspaces
    #[command(subcommand)]
    Keyspace(Keyspaces),
}

#[derive(Subcommand, Debug)]
pub(crate) enum Keyspaces {
    /// Create a keyspace; its settings cannot be changed
    Create {
        /// Letters, digits, `-` and `_`
        name: String,
        /// Number of copies of each key
        #[arg(long, short, default_value_t = 3)]
        n: u8,
        /// Of writes that did not know of each other, keep the latest by the clock instead of all
        #[arg(long, alias = "lww")]
        last_writer_wins: bool,
    },
    /// Delete a keyspace and all its keys; this cannot be undone
    Drop {
        /// The keyspace
        name: String,
    },
    /// Print all keyspaces
    List,
}

#[derive(Args, Debug)]
pub(crate) struct WriteArgs {
    /// The key
    pub(crate) key: OsString,
    /// Replace only the values of the read that gave this context (`get --json`)
    #[arg(long)]
    pub(crate) context: Option<String>,
    #[command(flatten)]
    pub(crate) tuning: TuningArgs,
}

/// The keyspace and the quorums of a request.
#[derive(Args, Clone, Debug)]
pub struct TuningArgs {
    /// The keyspace
    #[arg(long, short, default_value = DEFAULT_KEYSPACE)]
    pub keyspace: String,
    /// Copies that a write waits for: one, quorum, all, or a number [default: quorum]
    #[arg(long, short)]
    w: Option<Level>,
    /// Copies that are read, also by a write without a context [default: quorum; one if W is]
    #[arg(long, short)]
    r: Option<Level>,
    /// Let other nodes stand in for owners that are down; reads may then miss the write for a while
    #[arg(long)]
    sloppy: bool,
}

impl TuningArgs {
    /// The tuning from the arguments, with defaults filled in.
    #[must_use]
    pub fn tuning(&self) -> Tuning {
        Tuning::of(self.w, self.r, self.sloppy)
    }
}
