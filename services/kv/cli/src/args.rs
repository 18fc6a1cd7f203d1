//! The command-line arguments of `synod kv`.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use crate::script::parse_lease;
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use synod_cli::absent::AbsentArgs;
use synod_cli::listing::EscapeArgs;
use synod_cli::target::ClusterArgs;
use synod_client::mvcc::LeaseId;
use synod_client::{Reads, Span};

use super::lease::{LeaseCommand, parse_ttl};
use super::lock::LockArgs;
use super::txn::Script;

#[derive(Args, Debug)]
pub(crate) struct KvArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    #[command(subcommand)]
    pub(crate) operation: Operation,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Operation {
    /// Print the value of a key, or all keys with a prefix; exit code 1 if there is none
    Get {
        #[command(flatten)]
        keys: KeyArgs,
        /// Print only the value, without a trailing newline
        #[arg(long, conflicts_with_all = ["json", "prefix", "escape"])]
        raw: bool,
        /// Maximum number of keys [default: all]
        #[arg(long, requires = "prefix", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Print only the keys, without their values
        #[arg(long, requires = "prefix")]
        keys_only: bool,
        #[command(flatten)]
        reads: ReadArgs,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Set a key
    #[command(visible_alias = "set")]
    Put {
        #[arg(allow_negative_numbers = true)]
        key: String,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true, value_parser = value)]
        value: Bytes,
        /// Delete the key after this time, through a new lease
        #[arg(long, value_name = "DURATION", value_parser = parse_ttl, conflicts_with = "lease")]
        ttl: Option<Duration>,
        /// Delete the key when this lease ends
        #[arg(long, value_name = "ID", value_parser = parse_lease)]
        lease: Option<LeaseId>,
    },
    /// Add to the end of a key's value
    Append {
        #[arg(allow_negative_numbers = true)]
        key: String,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true, value_parser = value)]
        value: Bytes,
    },
    /// Remove a key, or all keys with a prefix (not atomically); exit code 1 if there is none
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        #[command(flatten)]
        keys: KeyArgs,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Compare and swap: set a key if it is as expected, and keep its lease; exit code 1 if it is not
    Cas {
        #[arg(allow_negative_numbers = true)]
        key: String,
        /// The new value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true, value_parser = value)]
        value: Bytes,
        #[command(flatten)]
        expect: ExpectArgs,
    },
    /// Print keys and values in order, from START on
    #[command(visible_aliases = ["list", "ls"], alias = "scan")]
    Range {
        /// The first key
        #[arg(default_value = "", allow_negative_numbers = true)]
        start: String,
        /// The end of the range, exclusive
        #[arg(allow_negative_numbers = true, conflicts_with = "prefix")]
        end: Option<String>,
        #[command(flatten)]
        prefix: PrefixArgs,
        /// Maximum number of keys. A long range is read in pages, each at its own revision unless
        /// --revision is given
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
        limit: u64,
        /// Print only the keys, without their values
        #[arg(long)]
        keys_only: bool,
        #[command(flatten)]
        reads: ReadArgs,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Print keys in order, without their values
    Keys {
        /// Only keys with this prefix
        #[arg(default_value = "", value_name = "PREFIX", allow_negative_numbers = true)]
        start: String,
        #[command(flatten)]
        prefix: PrefixArgs,
        /// Maximum number of keys [default: all]
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        #[command(flatten)]
        reads: ReadArgs,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Run a transaction: compare, then apply one of two branches atomically; exit code 1 if a
    /// comparison fails
    #[command(after_help = TXN)]
    Txn {
        /// The file with the transaction; `-` is standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// The parsed contents of `file`.
        #[arg(skip)]
        txn: Script,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Print the changes of a key, one line per event; exit code 1 if they were compacted
    Watch(WatchArgs),
    /// Manage leases, which delete their keys unless they are renewed in time
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Hold a lock, while a command runs or until Ctrl-C
    Lock(LockArgs),
    /// Drop the history before a revision; exit code 1 if it is compacted or in the future
    Compact {
        /// The oldest revision that stays readable
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        revision: u64,
    },
    /// Show the history's size, or set its limit
    History {
        /// The new limit for all nodes, from 1M to 64G
        #[arg(long, value_name = "SIZE", value_parser = super::history::parse_limit)]
        limit: Option<u64>,
    },
    /// Copy the keys and leases of an etcd, with their revisions, into an empty store, or follow it
    #[cfg(feature = "etcd")]
    Import(super::import::ImportArgs),
    /// The same as `synod status`
    Status,
}

/// Help text on the syntax of transactions.
const TXN: &str = "\
A transaction:
  # a lock that nobody holds
  if
    locks/a absent
    --prefix config/ modified < 900
  then
    put locks/a \"my name\"
    get --prefix config/ --limit 10
    delete --prefix old/ --prev
  else
    get locks/a

Comparisons: KEY absent, KEY exists, KEY value|version|created|modified|lease =|!=|<|> OPERAND.
`put` also takes --lease ID, and `get` takes --revision N.
In a branch, `if` starts a nested transaction and `end` ends it.";

/// Arguments that select a key or a prefix.
#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    #[arg(required_unless_present = "prefix", allow_negative_numbers = true)]
    key: Option<String>,
    #[command(flatten)]
    prefix: PrefixArgs,
}

/// `KEY --prefix` and `--prefix KEY` are the same, and so is `--prefix=KEY`.
#[derive(Args, Debug)]
pub(crate) struct PrefixArgs {
    /// All keys with this prefix
    #[arg(long, value_name = "KEY", require_equals = true)]
    prefix: Option<Option<String>>,
}

fn value(typed: &str) -> Result<Bytes, Infallible> {
    Ok(Bytes::copy_from_slice(typed.as_bytes()))
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Keys {
    One(String),
    Prefix(String),
}

impl KeyArgs {
    pub(super) fn keys(self) -> Keys {
        self.prefix.keys(self.key.unwrap_or_default())
    }
}

impl PrefixArgs {
    /// Combines the flag with the positional `key`.
    pub(super) fn keys(self, key: String) -> Keys {
        match self.prefix {
            None => Keys::One(key),
            Some(None) => Keys::Prefix(key),
            Some(Some(prefix)) => Keys::Prefix(prefix),
        }
    }
}

impl From<Keys> for Span {
    fn from(keys: Keys) -> Self {
        match keys {
            Keys::One(key) => Self::One(key.into()),
            Keys::Prefix(prefix) => Self::prefix(prefix),
        }
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ReadArgs {
    /// The consistency of the read
    #[arg(long, value_enum, default_value_t)]
    reads: Level,
    /// The same as `--reads stale`
    #[arg(long, conflicts_with = "reads")]
    stale: bool,
    /// Read at this revision; exit code 1 if it is compacted or in the future
    #[arg(long, alias = "rev", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) revision: Option<u64>,
}

impl From<ReadArgs> for Reads {
    fn from(args: ReadArgs) -> Self {
        match if args.stale { Level::Stale } else { args.reads } {
            Level::Leader => Self::Linearizable,
            Level::Any => Self::LinearizableAnywhere,
            Level::Stale => Self::Stale,
        }
    }
}

/// The consistency level of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum Level {
    /// Read at the leader; linearizable
    #[default]
    Leader,
    /// Read at any node; linearizable
    Any,
    /// Read at any node without waiting; the value may be stale
    Stale,
}

#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
    /// Start at this revision [default: now]
    #[arg(long, alias = "revision")]
    pub(crate) rev: Option<u64>,
    /// Also print the previous value
    #[arg(long)]
    pub(crate) prev: bool,
    /// Print only this kind of event
    #[arg(long, value_enum)]
    pub(crate) only: Option<Only>,
    /// Exit after this number of events
    #[arg(long)]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) escape: EscapeArgs,
}

/// A kind of event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Only {
    Put,
    Delete,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct ExpectArgs {
    /// The key must have this value
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    pub(crate) expect: Option<String>,
    /// The key must not exist
    #[arg(long)]
    pub(crate) absent: bool,
    /// The key's last change must have this revision
    #[arg(long, value_name = "REVISION")]
    pub(crate) revision: Option<u64>,
}
