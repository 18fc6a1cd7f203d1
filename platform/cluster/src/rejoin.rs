//! Brings a node with damaged data back into its cluster, by the steps of
//! [`synod_consensus::rejoin`].
//!
//! The node changes the members as an operator does: through the client port, with the node's own
//! certificate if it has one. It needs no new right.
//!
//! | file in the node's directory | contents |
//! |---|---|
//! | `last-members` | the members as the running node last knew them (`last_members`) |
//! | `damage-found` | the damage, on its way from the stopped node to the restarted program |
//! | `rejoin` | both incarnations, from the first request on (`record`) |
//! | `damaged-N/` | the old log and snapshots (`damaged_dirs`) |
//!
//! Read on: `damaged`, the part before the node gives up its data, and `successor`, the part after.

mod damaged;
mod damaged_dirs;
mod last_members;
mod record;
mod successor;

use std::time::Duration;

use synod_client::{Nodes, Operator, Options};
use synod_consensus::Status;
use synod_consensus::rejoin::confirmed_leader;
use synod_engine::SmallSet;

use crate::config::{Node, STORE};
pub use damaged::{Damaged, report_damage};
pub use last_members::remember_members;
pub use successor::{Successor, free_room};

/// Pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_millis(250);
/// Time that the other nodes have for their status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for one request to the leader, with its retries, in milliseconds.
const REQUEST_TIMEOUT_MS: u64 = 5_000;

/// An operator whose time limit starts now.
fn operator(config: &Node, addresses: &SmallSet<String>) -> Operator {
    let cluster = Some(config.cluster());
    let options = Options { cluster, timeout_ms: REQUEST_TIMEOUT_MS, ..Options::default() };
    Operator::new(addresses.iter().cloned(), options)
}

/// The groups that a rejoin waits for. The cluster's own group comes first.
struct Groups<'a> {
    names: Vec<&'a str>,
    leaders: Vec<Option<&'a Status>>,
}

impl<'a> Groups<'a> {
    fn of(nodes: &'a Nodes, services: impl Iterator<Item = &'a str>) -> Self {
        let others = SmallSet::from_iter(services.filter(|name| *name != STORE));
        let names = Vec::from_iter([STORE].into_iter().chain(others));
        let leader = |name: &&str| {
            let reports = nodes.iter().flat_map(|node| &node.services);
            let reports = reports.filter(|service| service.name == *name);
            confirmed_leader(&Vec::from_iter(reports.map(|service| &service.log)))
        };
        Self { leaders: names.iter().map(leader).collect(), names }
    }
}
