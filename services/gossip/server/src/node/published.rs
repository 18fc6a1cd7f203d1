//! The facts of one member, as far as this node has received them.
//!
//! Facts and membership spread separately, so a restarted member is known at its new address before
//! it has withdrawn the facts of its previous process. Each process therefore publishes a [`Run`],
//! and facts of other runs are hidden.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// The key of the [`Run`]. No fact can have it, so versions without runs pass the entry on and do not show it.
pub(super) const RUN_KEY: &str = "=run";

/// The key of a request to forget the member. Its value is the last incarnation that it covers.
pub(super) const FORGOTTEN_KEY: &str = "=forgotten";

/// A single process of a member, from its start to its end.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) address: SocketAddr,
    /// Wall clock at its start. No fact of this run has an earlier stamp.
    pub(super) started_us: u64,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.address, self.started_us)
    }
}

impl FromStr for Run {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (address, started_us) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            address: address.parse().map_err(drop)?,
            started_us: started_us.parse().map_err(drop)?,
        })
    }
}

/// Values with the times of their stamps, by key. The run is among them.
#[derive(Default)]
pub(super) struct Published(pub(super) BTreeMap<String, (String, u64)>);

impl Published {
    pub(super) fn has_run(&self) -> bool {
        self.0.contains_key(RUN_KEY)
    }

    pub(super) fn forgotten_incarnation(&self) -> Option<u64> {
        self.0.get(FORGOTTEN_KEY)?.0.parse().ok()
    }

    /// The facts of the process at `address`; all facts if the member has published no run.
    pub(super) fn facts_at(&self, address: SocketAddr) -> impl Iterator<Item = (&String, &String)> {
        let run = self.0.get(RUN_KEY).and_then(|(run, _)| run.parse::<Run>().ok());
        self.0.iter().filter_map(move |(key, (value, time_us))| {
            let is_current =
                run.is_none_or(|run| run.address == address && *time_us >= run.started_us);
            (is_current && key != RUN_KEY && key != FORGOTTEN_KEY).then_some((key, value))
        })
    }
}
