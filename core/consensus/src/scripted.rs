//! The extra access to a replicated log that scripted scenarios and run narratives need.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_engine::{Engine, Invariants, Narrate, NodeId, SmallMap};

use crate::{Batch, Epoch, Index, ReplicatedLog};

/// The settings of a scenario's nodes, by name.
pub type Options = BTreeMap<String, u64>;

/// The state of elections and replication that a log's [`Status`](crate::Status) omits.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// The protocol's name for the node's phase, if the role does not imply it.
    pub phase: Option<&'static str>,
    /// The node that this node voted for, or promised to follow, in its epoch.
    pub vote: Option<NodeId>,
    /// The nodes that support this candidate so far.
    pub votes: Vec<NodeId>,
    /// The next entry that this leader sends to each follower.
    pub next: SmallMap<NodeId, Index>,
}

/// A replicated log that scenarios can set up and inspect, and that can describe its steps.
pub trait Scripted: ReplicatedLog<Rules: Copy> + Narrate {
    /// The protocol's name in scenarios, in files and on the command line.
    const NAME: &'static str;

    type Invariants: Invariants<Self> + Default;

    /// Builds the configuration of `node` in a new group of `founders`. `founders` is empty for a
    /// node that waits to be added to a group.
    ///
    /// # Errors
    /// A message that describes the invalid option.
    fn founded(
        node: NodeId,
        founders: &[NodeId],
        options: &Options,
        rules: Self::Rules,
    ) -> Result<Self::Config, String>;

    /// Builds the records of a node in a group of `founders` that has reached `epoch` and holds
    /// `entries`.
    fn lived(
        founders: &[NodeId],
        epoch: Epoch,
        entries: Vec<Batch>,
    ) -> Vec<<Self as Engine>::Record>;

    /// The entries that the log retains, in order.
    fn entries(&self) -> Vec<Batch>;

    /// The node's votes and replication state.
    fn details(&self) -> Details {
        Details::default()
    }

    /// Formats an epoch in this protocol's notation.
    fn spell(epoch: Epoch) -> String {
        epoch.to_string()
    }
}
