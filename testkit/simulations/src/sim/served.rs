//! What those need to know of a simulated service who do not call it: operators, and whoever judges its recovery.

use synod_consensus::{Index, ReplicatedLog, StateMachine};
use synod_engine::NodeId;
use synod_replica::Duties;
use synod_sim::App;
use synod_sim::replicated::{Call, Replica};

/// A replica of any service.
pub(super) trait Served<L: ReplicatedLog>:
    App<L, Call = Call<<Self as Served<L>>::Query>>
{
    /// What clients ask it.
    type Query;

    /// The last entry that it has applied.
    fn applied(&self) -> Index;
}

impl<L: ReplicatedLog, S: StateMachine + Clone, D: Duties<S>> Served<L> for Replica<S, D> {
    type Query = S::Query;

    fn applied(&self) -> Index {
        self.applied()
    }
}

/// All clients of a run, whatever service they call.
pub(super) trait Crew {
    /// From here on nobody changes the members, but to finish what was begun, and one client alone goes on.
    fn quieten(&mut self);

    /// Nothing new is begun: what was begun is finished, and all that is left is looked at.
    fn close(&mut self);

    /// What keeps the clients from being done, once they were told to close.
    fn missing(&self) -> Option<String>;

    /// Whether a change of members may be under way that nobody was told of.
    fn may_change_members(&self) -> bool;

    /// Whether this node is what the members take it for: not one that lost all that it had.
    fn counts(&self, node: NodeId) -> bool;

    /// How many calls were made.
    fn asked(&self) -> usize;

    /// What of the calls from this one on was not answered: no write, or no read.
    fn unanswered_since(&self, first: usize) -> Option<String>;
}
