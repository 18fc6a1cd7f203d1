//! What a node is told when it starts, and why it may not.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use rustix::fs::{Access, access};
use synod_election::Reign;
use synod_runtime::StartError;
use synod_runtime::solo::BadPeers;

use crate::tenure::Ended;

/// A node of a group that elects one of its members.
#[derive(Clone, Debug)]
pub struct Config {
    /// Which of the peers it is.
    pub id: u64,
    /// All nodes, the same everywhere: the id of each, and `host:port` where the others reach it.
    pub peers: Vec<(u64, String)>,
    /// How they agree on one; the same everywhere.
    pub algorithm: Algorithm,
    /// Tells this group from others; the same everywhere.
    pub name: String,
    /// Where it keeps what it must not forget; made if it is missing.
    pub dir: PathBuf,
    /// A leader that is silent for so long is replaced; the same everywhere.
    pub timeout_ms: u64,
    /// Epochs count from here on; the same everywhere. For a group that begins anew with empty directories.
    pub epochs_above: u64,
    /// How long the command may take to stop; at most half of `timeout_ms`.
    pub stop_ms: u64,
    /// What runs while this node leads.
    pub command: Option<Command>,
}

/// A program that runs while its node leads. It finds the epoch in `SYNOD_EPOCH`, and its node in `SYNOD_NODE`.
#[derive(Clone, Debug)]
pub struct Command {
    /// The program, and what is typed after it.
    pub words: Vec<OsString>,
    /// Where the program `synod` is, whose command `watchdog` watches over it.
    pub synod: PathBuf,
}

/// How nodes agree on one of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Algorithm {
    /// Raft's: a majority votes. One at a time
    Raft,
    /// Multi-Paxos's: a majority promises. One at a time
    Paxos,
    /// ZooKeeper's fast leader election, within ZAB: a majority follows
    Zab,
    /// Garcia-Molina's bully: the highest id that lives
    Bully,
    /// Chang and Roberts' ring: the highest id on its way round
    Ring,
    /// LeLann's ring: the same, and everybody sees all who take part
    Lelann,
    /// The highest id, spread by gossip
    Maximum,
}

/// Why a node does not run, or no more.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// What is asked for cannot work.
    #[error("{0}; nothing was changed")]
    Senseless(String),
    /// The peers make no sense.
    #[error(transparent)]
    Peers(#[from] BadPeers),
    /// It cannot take part.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The system does not run the command.
    #[error("the command cannot be run: {0}")]
    Command(#[from] std::io::Error),
    /// The command ended by itself, and not well.
    #[error("{0}; another node leads")]
    Ended(Ended),
    /// The election stopped by itself.
    #[error("{0}; the node stopped")]
    Stopped(String),
}

impl Config {
    /// A node that elects as Raft does, keeps its data in `synod-elect/nodeID`, and replaces a leader that is silent for
    /// a second.
    pub fn new<T: Into<String>>(id: u64, peers: impl IntoIterator<Item = (u64, T)>) -> Self {
        Self {
            id,
            peers: peers.into_iter().map(|(id, place)| (id, place.into())).collect(),
            algorithm: Algorithm::Raft,
            name: String::new(),
            dir: PathBuf::from("synod-elect").join(format!("node{id}")),
            timeout_ms: 1_000,
            epochs_above: 0,
            stop_ms: 250,
            command: None,
        }
    }

    /// The number of a reign, as everybody outside is told.
    pub(crate) fn epoch(&self, reign: Reign) -> u64 {
        self.epochs_above.saturating_add(reign.epoch.0)
    }

    /// How long the command may take to stop.
    pub(crate) fn stop(&self) -> Duration {
        Duration::from_millis(self.stop_ms)
    }

    /// Refuses what cannot work, before anybody votes for it.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.stop() * 2 > Duration::from_millis(self.timeout_ms) {
            let what = "--stop-ms must be at most half of --timeout-ms: the command must have stopped when others \
                        lose patience";
            return Err(Error::Senseless(what.into()));
        }
        let program = self.command.as_ref().and_then(|command| command.words.first());
        match program.filter(|program| !can_be_run(program)) {
            Some(program) => {
                let what = format!("there is no program {} that can be run", program.display());
                Err(Error::Senseless(what))
            }
            None => Ok(()),
        }
    }
}

fn can_be_run(program: &OsStr) -> bool {
    let is_path = Path::new(program).components().count() > 1;
    let path = std::env::var_os("PATH").filter(|_| !is_path).unwrap_or_default();
    let places = std::env::split_paths(&path).map(|dir| dir.join(program));
    let mut places = places.chain(is_path.then(|| program.into()));
    places.any(|place| place.is_file() && access(&place, Access::EXEC_OK).is_ok())
}
