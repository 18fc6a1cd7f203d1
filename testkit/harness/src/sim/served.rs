//! The service-independent interfaces that the operators and the recovery checks use.

use synod_consensus::{Index, ReplicatedLog, StateMachine};
use synod_engine::NodeId;
use synod_replica::Duties;
use synod_sim::App;
use synod_sim::replicated::{Call, Replica};

/// A replica of any service.
pub trait Served<L: ReplicatedLog>: App<L, Call = Call<<Self as Served<L>>::Query>> {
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
pub trait ClientSet {
    /// Stops new membership changes, and all clients except one. Changes in progress still finish.
    fn quieten(&mut self);

    /// Stops starting new calls. Pending calls finish, and the final state is read.
    fn close(&mut self);

    /// Describes the work that is still outstanding after `close`, if any.
    fn missing(&self) -> Option<String>;

    /// Whether a membership change with an unknown outcome may be in progress.
    fn may_change_members(&self) -> bool;

    /// Whether this node still has the data that the members expect, and was not wiped.
    fn counts(&self, node: NodeId) -> bool;

    /// Number of calls made.
    fn asked(&self) -> usize;

    /// Describes the kind of response that the calls from `first` on still lack, if any.
    fn unanswered_since(&self, first: usize) -> Option<String>;
}
