//! A node's configuration and errors.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use synod_io::process::is_executable;
use synod_key::KeyFile;
use synod_runtime::solo::{BadPeers, Peers};
use synod_runtime::{IdentityError, StartError};

use crate::command::Ended;

/// The configuration of a node in a group that elects one of its members.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id in `peers`.
    pub id: u64,
    /// The id and `host:port` of every node. Must be the same on all nodes.
    pub peers: Vec<(u64, String)>,
    /// The election algorithm. Must be the same on all nodes.
    pub algorithm: Algorithm,
    /// A name that distinguishes this group from others. Must be the same on all nodes.
    pub name: String,
    /// The directory for durable state. Created if it is missing.
    pub dir: PathBuf,
    /// Time without contact after which a leader is replaced. Must be the same on all nodes.
    pub timeout_ms: u64,
    /// An offset added to all epochs, for a group that restarts with empty directories.
    /// [`run`](crate::run) uses the highest offset that this node or its peers were ever given.
    pub epochs_above: u64,
    /// Time that the command may take to stop. At most half of `timeout_ms`.
    pub stop_ms: u64,
    /// The command to run while this node leads.
    pub command: Option<Command>,
}

/// A program that runs while its node leads. It finds the epoch in `SYNOD_EPOCH`, and its node in `SYNOD_NODE`.
#[derive(Clone, Debug)]
pub struct Command {
    pub words: Vec<OsString>,
    /// The path of the `synod` binary, whose `watchdog` subcommand supervises the program. Within
    /// that binary, use [`this_program`](crate::watchdog::this_program).
    pub synod: PathBuf,
}

/// The election algorithm.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Algorithm {
    /// Raft: a majority votes. At most one leader at a time
    Raft,
    /// Multi-Paxos: a majority promises. At most one leader at a time
    Paxos,
    /// ZooKeeper's fast leader election, within ZAB: a majority follows
    Zab,
    /// Garcia-Molina's bully: the live node with the highest id
    Bully,
    /// Chang and Roberts' ring: the participant with the highest id
    Ring,
    /// LeLann's ring: like ring, but every node sees all participants
    Lelann,
    /// The highest id, spread by gossip
    Maximum,
}

/// The reason why a node did not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid.
    #[error("{0}; nothing was changed")]
    Senseless(String),
    /// The peer list is invalid.
    #[error(transparent)]
    Peers(#[from] BadPeers),
    /// The node could not join the election.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The command could not be started.
    #[error("the command cannot be run: {0}")]
    Command(#[from] std::io::Error),
    /// The command exited by itself with a failure.
    #[error("{0}; another node leads")]
    Ended(Ended),
    /// The election stopped by itself.
    #[error("{0}; the node stopped")]
    Stopped(String),
}

impl Error {
    /// The node's directory, if the start failed because a node of another group has created it.
    #[must_use]
    pub(crate) fn dir_of_another_group(&self) -> Option<&std::path::Path> {
        match self {
            Self::Start(StartError::Identity(IdentityError::Cluster { dir, .. })) => Some(dir),
            _ => None,
        }
    }
}

impl Config {
    /// The defaults: Raft, and a leader timeout of one second.
    pub fn new<T: Into<String>>(
        id: u64,
        peers: impl IntoIterator<Item = (u64, T)>,
        dir: PathBuf,
    ) -> Self {
        Self {
            id,
            peers: peers.into_iter().map(|(id, address)| (id, address.into())).collect(),
            algorithm: Algorithm::Raft,
            name: String::new(),
            dir,
            timeout_ms: 1_000,
            epochs_above: 0,
            stop_ms: 250,
            command: None,
        }
    }

    /// Parses one entry of [`peers`](Self::peers) from `ID=HOST:PORT`.
    ///
    /// # Errors
    /// A description of the expected form.
    pub(crate) fn parse_peer(text: &str) -> Result<(u64, String), String> {
        Peers::read_one(text)
    }

    /// The leader timeout.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// The time that the command may take to stop.
    pub(crate) fn stop(&self) -> Duration {
        Duration::from_millis(self.stop_ms)
    }

    /// Resolves the peers. Refuses an own address beyond loopback, unless there is a key or the
    /// process is `insecure`.
    pub(crate) fn find_peers(&self, key: Option<&KeyFile>) -> Result<Peers, Error> {
        let peers = Peers::find(&self.peers)?;
        for address in peers.own_addresses(self.id)?.iter() {
            synod_key::check_listen(key, address)
                .map_err(|why| Error::Senseless(why.to_string()))?;
        }
        Ok(peers)
    }

    /// Rejects an unusable configuration before this node can be elected.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.stop() * 2 > self.timeout() {
            let what = "--stop-ms must be at most half of --timeout-ms: the command must stop before \
                another node takes over";
            return Err(Error::Senseless(what.into()));
        }
        let program = self.command.as_ref().and_then(|command| command.words.first());
        match program.filter(|program| !is_executable(program)) {
            Some(program) => {
                let what =
                    format!("the program {} was not found or is not executable", program.display());
                Err(Error::Senseless(what))
            }
            None => Ok(()),
        }
    }
}
