//! The arguments of `synod store`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use synod_cli::absent::AbsentArgs;
use synod_cli::listing::EscapeArgs;
use synod_cli::target::ClusterArgs;
use synod_error::ErrorMessage;
use synod_store_client::parse_ttl;
use synod_store_core::{DEFAULT_KEYSPACE, Error, Expiry, Level, Tuning};

/// The command line of `synod store`.
#[derive(Args, Debug)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Write a key
    #[command(visible_alias = "set")]
    Put {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        #[command(flatten)]
        write: WriteArgs,
        /// Let the value expire after this time; `never` keeps it [default: the keyspace's]
        #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
        ttl: Option<Expiry>,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        value: OsString,
    },
    /// Print a key's value or siblings, or all keys with a prefix; exit code 1 if there is none
    Get {
        #[command(flatten)]
        keys: KeyArgs,
        /// Print the value's bytes and nothing else; exit code 3 if it has siblings
        #[arg(long, conflicts_with_all = ["prefix", "escape"])]
        raw: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Print the time until each value of a key expires, or `never`; exit code 1 if there is none
    Ttl {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        #[command(flatten)]
        tuning: TuningArgs,
    },
    /// Delete a key, or all keys with a prefix; one absent key is an error only with --must-exist
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        #[command(flatten)]
        keys: KeyArgs,
        #[command(flatten)]
        write: WriteArgs,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Print keys with their values, in no useful order
    #[command(visible_aliases = ["list", "ls"])]
    Scan {
        /// Only keys with this prefix. All others are still read
        #[arg(long)]
        prefix: Option<OsString>,
        /// Maximum number of keys
        #[arg(long)]
        limit: Option<usize>,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Print keys without their values, in no useful order
    Keys {
        /// Only keys with this prefix
        prefix: Option<OsString>,
        /// Only keys with this prefix. All others are still read
        #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
        prefix_flag: Option<OsString>,
        /// Maximum number of keys
        #[arg(long)]
        limit: Option<usize>,
        #[command(flatten)]
        read: ReadArgs,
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
        /// Wait until all are up and repaired, and no hint is left. The limit is a day, or
        /// --timeout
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
        /// Of concurrent writes, keep only the latest by the clock
        #[arg(long, alias = "lww")]
        last_writer_wins: bool,
        /// The --ttl of writes that have none
        #[arg(long, value_name = "DURATION", value_parser = parse_default_ttl)]
        ttl: Option<Duration>,
    },
    /// Delete a keyspace and all its keys; this cannot be undone. Exit code 1 if there is none
    #[command(visible_aliases = ["delete", "del", "rm"])]
    Drop {
        /// The keyspace
        name: String,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Print all keyspaces
    #[command(visible_alias = "ls")]
    List,
}

fn parse_default_ttl(text: &str) -> Result<Duration, ErrorMessage> {
    match parse_ttl(text)? {
        Expiry::After(ttl) => Ok(ttl),
        _ => Err("leave out --ttl for a keyspace whose values do not expire".into()),
    }
}

#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    /// The key
    #[arg(required_unless_present = "prefix", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// All keys with this prefix. Write `--prefix KEY` or `KEY --prefix`. All other keys are still
    /// read
    #[arg(long, value_name = "KEY", require_equals = true)]
    prefix: Option<Option<OsString>>,
}

pub(crate) enum Keys {
    One(OsString),
    Prefix(OsString),
}

impl KeyArgs {
    pub(crate) fn keys(self) -> Result<Keys, Error> {
        match (self.key, self.prefix) {
            (Some(key), None) => Ok(Keys::One(key)),
            (Some(prefix), Some(None)) | (None, Some(Some(prefix))) => Ok(Keys::Prefix(prefix)),
            (None, None | Some(None)) => Ok(Keys::Prefix(OsString::new())),
            (Some(_), Some(Some(_))) => Err(Error::Invalid("name either a key or a prefix".into())),
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct ReadArgs {
    #[command(flatten)]
    tuning: TuningArgs,
    /// Accept one node's answer, as `--r one` does
    #[arg(long, conflicts_with = "r")]
    stale: bool,
    #[command(flatten)]
    pub(crate) escape: EscapeArgs,
}

impl ReadArgs {
    pub(crate) fn tuning(&self) -> TuningArgs {
        TuningArgs { r: self.tuning.r.or(self.stale.then_some(Level::ONE)), ..self.tuning.clone() }
    }
}

#[derive(Args, Debug)]
pub(crate) struct WriteArgs {
    /// Replace only the values of the read that gave this context (`get --json`)
    #[arg(long)]
    pub(crate) context: Option<String>,
    #[command(flatten)]
    pub(crate) tuning: TuningArgs,
}

/// The keyspace and the quorums of a request.
#[derive(Args, Clone, Debug)]
pub(crate) struct TuningArgs {
    /// The keyspace
    #[arg(long, short, default_value = DEFAULT_KEYSPACE)]
    pub(crate) keyspace: String,
    /// Copies that a write waits for: one, quorum, all, or a number [default: quorum]
    #[arg(long, short)]
    w: Option<Level>,
    /// Copies that are read, also by a write without a context [default: quorum; one if W is]
    #[arg(long, short)]
    r: Option<Level>,
    /// Let other nodes stand in for owners that are down. Reads may then miss the write for a while
    #[arg(long)]
    sloppy: bool,
}

impl TuningArgs {
    pub(crate) fn tuning(&self) -> Tuning {
        Tuning::of(self.w, self.r, self.sloppy)
    }
}
