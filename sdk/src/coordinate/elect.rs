//! Leader election among the copies of a program.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::coordinate::elect::{Campaign, Config};
//!
//! let peers = [(1, "127.0.0.1:17500")]; // the id and address of every copy
//! let dir = tempfile::tempdir()?; // a real program keeps its directory
//! let mut campaign = Campaign::start(&Config::new(1, peers, dir.path()))?;
//! while campaign.lease().is_none() {
//!     campaign.changed().await?;
//! }
//! println!("this copy leads: {:?}", campaign.lease());
//! campaign.stop().await?;
//! # Ok(())
//! # }
//! ```

use std::io;
use std::path::PathBuf;
use std::time::Instant;

pub use synod_elect_server::{Algorithm, KeyFile};
use synod_runtime::StopReason;

use crate::peers::{self, invalid};

/// The settings of one participant. The public fields must be the same for all.
#[derive(Clone, Debug)]
pub struct Config {
    id: u64,
    peers: Vec<(u64, String)>,
    dir: PathBuf,
    key: Option<KeyFile>,
    /// A name that distinguishes this group from others. Default: empty.
    pub name: String,
    /// Default: Raft. Only Raft and Paxos exclude two leaders at a time, provided that the speeds
    /// of all clocks differ by less than one percent.
    pub algorithm: Algorithm,
    /// Time without contact after which a leader is replaced, from 100 ms to an hour. Default: 1 s.
    pub timeout_ms: u64,
}

impl Config {
    /// The participant `id` among `peers`, with its durable state in `dir`.
    pub fn new(
        id: u64,
        peers: impl IntoIterator<Item = (u64, impl Into<String>)>,
        dir: impl Into<PathBuf>,
    ) -> Self {
        Self {
            id,
            peers: peers.into_iter().map(|(id, address)| (id, address.into())).collect(),
            dir: dir.into(),
            key: None,
            name: String::new(),
            algorithm: Algorithm::Raft,
            timeout_ms: 1_000,
        }
    }

    /// Encrypts the traffic, and admits only participants that have the same key.
    #[must_use]
    pub fn with_key(self, key: KeyFile) -> Self {
        Self { key: Some(key), ..self }
    }
}

/// The permission to act as the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Lease {
    /// Higher for each new leader. Other systems can use it to fence off earlier leaders.
    pub epoch: u64,
    /// The end of the permission, unless it is renewed.
    pub until: Instant,
}

/// A participant in an election, which runs on its own thread. A dropped one leaves in the
/// background, so await [`stop`](Self::stop) before you use its directory or address again.
pub struct Campaign(synod_elect_server::Campaign);

impl Campaign {
    /// Joins the election. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// If the settings are invalid, or the address or the directory cannot be used.
    pub fn start(config: &Config) -> io::Result<Self> {
        let Config { id, peers, dir, key, name, algorithm, timeout_ms } = config.clone();
        peers::check(id, &peers)?;
        if !(100..=3_600_000).contains(&timeout_ms) {
            return Err(invalid("timeout_ms must be between 100 and 3,600,000"));
        }
        let defaults = synod_elect_server::Config::new(id, peers, dir);
        let config = synod_elect_server::Config { name, algorithm, timeout_ms, ..defaults };
        let mut options = synod_elect_server::CampaignOptions::default();
        options.key = key;
        synod_elect_server::Campaign::start_with(&config, &options)
            .map(Self)
            .map_err(io::Error::other)
    }

    /// The id of the leader, as far as this participant knows.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.0.standing.borrow().leadership.map(|leadership| leadership.leader.0)
    }

    /// This participant's lease, if it may act as the leader now.
    #[must_use]
    pub fn lease(&self) -> Option<Lease> {
        let status = *self.0.standing.borrow();
        let until = status.until.filter(|until| *until > Instant::now())?;
        Some(Lease { epoch: status.leadership?.epoch.0, until })
    }

    /// Waits for a change of the leader or a renewal of the lease. A lease expires without notice.
    ///
    /// # Errors
    /// If the participant has failed. [`stop`](Self::stop) returns the cause.
    pub async fn changed(&mut self) -> io::Result<()> {
        self.0.standing.changed().await.map_err(|_| io::Error::other("the election has stopped"))
    }

    /// Leaves the election. A leader first hands over, if the algorithm supports that.
    ///
    /// # Errors
    /// If the participant had failed before.
    pub async fn stop(mut self) -> io::Result<()> {
        match self.0.stop().await {
            StopReason::Shutdown => Ok(()),
            StopReason::Damaged(cause) | StopReason::Fatal(cause) => Err(io::Error::other(cause)),
        }
    }
}
