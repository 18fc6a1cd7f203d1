//! The members of the cluster that drain or restart, as the leader's node knows them.

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallSet};

/// The state of the cluster's nodes. The leader's node gives it to
/// [`Maintenance`](crate::Maintenance) several times a second.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Roster {
    /// Whether every member can read the commands for draining and adopting.
    pub is_upgraded: bool,
    /// Whether every member can read the commands for inodes and disks.
    pub is_extended: bool,
    /// The members of the cluster. Any other chunk server is drained and then forgotten.
    pub members: SmallSet<NodeId>,
    /// Members whose chunks move elsewhere.
    pub draining: SmallSet<NodeId>,
    /// Members in a planned restart. Their copies are not replaced.
    pub restarting: SmallSet<NodeId>,
}
