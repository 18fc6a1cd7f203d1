//! A cluster with its engine type erased, so that the search is compiled once for all engines.

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use synod_engine::{Engine, Sometimes};

use crate::moves::Move;
use crate::scope::{Budget, Explored, Folds, Scope};
use crate::state::State;
use crate::trail::{End, Followed, Impossible};

/// The operations that a search needs from a [`Scope`].
pub(crate) trait Cluster: Send + Sync {
    fn first(&self) -> Moment;

    /// Appends all possible moves.
    fn moves(&self, moment: &Moment, moves: &mut Vec<Move>);

    /// The state after a move, and the coverage points reached; see [`Scope::after`].
    fn after(&self, moment: &Moment, next: Move) -> Option<(Moment, Sometimes)>;

    /// Whether the goal is reached from this state. `None` if more faults can happen, or if the
    /// state is not sampled for this check.
    fn ends_well(&self, moment: &Moment) -> Option<bool>;

    fn has_goal(&self) -> bool;

    fn trail(&self, moves: &[Move]) -> (Vec<String>, Option<End>);

    fn follow(&self, commands: &[String]) -> Result<Followed, Impossible>;

    fn continuation(&self, commands: &[String]) -> Result<Vec<String>, Impossible>;

    /// Describes the nodes' actions at start, before the first move.
    fn beginning(&self) -> Vec<String>;
}

/// A type-erased cluster state. Equal states have the same future.
#[derive(Clone)]
pub(crate) struct Moment {
    pub(crate) print: u64,
    pub(crate) is_sound: bool,
    state: Arc<dyn Any + Send + Sync>,
}

impl Moment {
    fn of<E: Explored, I: Folds<E>>(state: State<E, I>) -> Self {
        let (print, is_sound) = (state.print, state.broken.is_none());
        Self { print, is_sound, state: Arc::new(state) }
    }

    fn state<E: Engine + 'static, I: 'static>(&self) -> &State<E, I> {
        self.state.downcast_ref().expect("a state is used only with the cluster that created it")
    }
}

impl Hash for Moment {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.print.hash(hasher);
    }
}

impl PartialEq for Moment {
    fn eq(&self, other: &Self) -> bool {
        self.print == other.print
    }
}

impl<E: Explored, I: Folds<E>> Cluster for Scope<E, I> {
    fn first(&self) -> Moment {
        Moment::of(self.begin().0)
    }

    fn moves(&self, moment: &Moment, moves: &mut Vec<Move>) {
        self.moves(moment.state(), moves);
    }

    fn after(&self, moment: &Moment, next: Move) -> Option<(Moment, Sometimes)> {
        let turn = self.after(moment.state(), next)?;
        Some((Moment::of(turn.state), turn.reached))
    }

    fn ends_well(&self, moment: &Moment) -> Option<bool> {
        let goal = self.goal.as_ref()?;
        if !moment.is_sound || !moment.print.is_multiple_of(goal.of) {
            return None;
        }
        let state = moment.state();
        let goes_on = || {
            let mut moves = Vec::new();
            self.moves(state, &mut moves);
            moves.into_iter().any(|next| self.after(state, next).is_some())
        };
        // A protocol that sends messages forever always has a move left.
        let is_over = state.left == Budget::NONE || !goes_on();
        is_over.then(|| !self.outlook(state).is_some_and(|bad| bad.is_out_of_reach))
    }

    fn has_goal(&self) -> bool {
        self.goal.is_some()
    }

    fn trail(&self, moves: &[Move]) -> (Vec<String>, Option<End>) {
        self.trail(moves)
    }

    fn follow(&self, commands: &[String]) -> Result<Followed, Impossible> {
        self.follow(commands)
    }

    fn continuation(&self, commands: &[String]) -> Result<Vec<String>, Impossible> {
        Ok(self.late_commands(&self.replay(commands)?.0))
    }

    fn beginning(&self) -> Vec<String> {
        self.started(Some(Vec::new())).1.unwrap_or_default()
    }
}
