//! Fault-free runs of a cluster, used to settle it and to check its goal.

use synod_engine::NodeId;

use crate::moves::{Move, What};
use crate::scope::{Explored, Folds, Goal, Network, Scope};
use crate::state::State;
use crate::trail::End;
use crate::turn::Turn;

/// Maximum number of moves in a fault-free run. No protocol needs this many to reach its goal.
const MAX_MOVES: usize = 20_000;

/// A failure that a history reaches without further faults.
pub(crate) struct Outlook {
    end: End,
    /// Whether a timer must fire first. Otherwise the search itself reaches the failure and reports
    /// each step.
    pub(crate) is_out_of_reach: bool,
}

impl<E: Explored, I: Folds<E>> Scope<E, I> {
    /// The state in which histories begin, and the commands that lead there.
    pub(crate) fn begin(&self) -> (State<E, I>, Vec<String>) {
        let (mut state, mut commands) = (self.first(), Vec::new());
        let Some(goal) = self.goal.as_ref().filter(|_| self.is_settled) else {
            return (state, commands);
        };
        for _ in 0..MAX_MOVES {
            let is_over = state.flights.is_empty() && is_reached(goal.is_reached, &state);
            let Some(what) = next(&state).filter(|_| !is_over && state.broken.is_none()) else {
                break;
            };
            let slot = Move { what, stalls: false };
            commands.extend(self.commands(&state, slot));
            let mut turn = Turn::new(self, state, 0);
            turn.is_timed = true;
            turn.make(slot);
            state = turn.state;
        }
        state.left = self.budget;
        state.reprint(self, None);
        (state, commands)
    }

    /// The failure of a history that ends in `state`, if any.
    pub(crate) fn end(&self, state: &State<E, I>) -> Option<End> {
        match &state.broken {
            Some(broken) => Some(End::Broken((**broken).clone())),
            None => self.outlook(state).map(|bad| bad.end),
        }
    }

    /// The failure of a fault-free continuation from `state`, if any. In that continuation, all
    /// nodes are up, all disks sync, and messages arrive in send order. Timers fire in deadline
    /// order when no message is in flight. The goal must also be reached if all datagrams now in
    /// flight are lost.
    pub(crate) fn outlook(&self, state: &State<E, I>) -> Option<Outlook> {
        let goal = self.goal.as_ref()?;
        self.settle(goal, state.clone(), &mut |_, _| {}).or_else(|| {
            // Ignored datagrams are still in flight. Reaching the goal must not depend on them.
            let has_late = self.network == Network::Datagrams && !state.flights.is_empty();
            let all_lost = || State { flights: Vec::new(), ..state.clone() };
            has_late.then(all_lost).and_then(|state| self.settle(goal, state, &mut |_, _| {}))
        })
    }

    /// The commands of the fault-free continuation from `state` that violates an invariant. Empty
    /// if there is none.
    pub(crate) fn late_commands(&self, state: &State<E, I>) -> Vec<String> {
        let Some(goal) = self.goal.as_ref().filter(|_| state.broken.is_none()) else {
            return Vec::new();
        };
        let (mut all_lost, mut drops) = (state.clone(), Vec::new());
        while self.network == Network::Datagrams && !all_lost.flights.is_empty() {
            drops.extend(self.commands(&all_lost, Move { what: What::Lose(0), stalls: false }));
            all_lost.flights.remove(0);
        }
        let violating = |(state, mut commands): (_, Vec<String>)| {
            let record =
                &mut |state: &State<E, I>, next| commands.extend(self.commands(state, next));
            let outlook = self.settle(goal, state, record)?;
            matches!(outlook.end, End::Late(_)).then_some(commands)
        };
        [(state.clone(), Vec::new()), (all_lost, drops)]
            .into_iter()
            .find_map(violating)
            .unwrap_or_default()
    }

    /// Runs the cluster without faults until it reaches the goal. Returns the failure if it does
    /// not. `before_move` sees each move with the state in which it is made.
    fn settle(
        &self,
        goal: &Goal<E>,
        state: State<E, I>,
        before_move: &mut dyn FnMut(&State<E, I>, Move),
    ) -> Option<Outlook> {
        let mut has_fired = false;
        let mut turn = Turn::new(self, state, 0);
        turn.is_timed = true;
        for _ in 0..MAX_MOVES {
            let next = next(&turn.state);
            let is_quiet = matches!(next, None | Some(What::Fire(..)));
            if is_quiet && is_reached(goal.is_reached, &turn.state) {
                return None;
            }
            let Some(what) = next else { break };
            has_fired |= matches!(what, What::Fire(..));
            let next = Move { what, stalls: false };
            before_move(&turn.state, next);
            turn.make(next);
            if let Some(broken) = &turn.state.broken {
                let end = End::Late((**broken).clone());
                return Some(Outlook { end, is_out_of_reach: has_fired });
            }
        }
        Some(Outlook { end: End::Stuck, is_out_of_reach: true })
    }
}

fn is_reached<E: Explored, I>(goal: fn(&[(NodeId, &E)]) -> bool, state: &State<E, I>) -> bool {
    let up = state.nodes.iter().filter_map(|slot| Some((slot.id, slot.node.engine.as_ref()?)));
    let up: Vec<_> = up.collect();
    up.len() == state.nodes.len() && goal(&up)
}

/// The next move of a fault-free run.
fn next<E: Explored, I>(state: &State<E, I>) -> Option<What> {
    let is_down = |at: &usize| state.nodes[*at].node.engine.is_none();
    let is_still = |at: &usize| state.nodes[*at].node.unsynced.is_some();
    let nodes = 0..state.nodes.len();
    if let Some(at) = nodes.clone().find(is_down) {
        return Some(What::Restart(at));
    }
    if let Some(at) = nodes.clone().find(is_still) {
        return Some(What::Sync(at));
    }
    if !state.flights.is_empty() {
        return Some(What::Deliver(0));
    }
    let mut timers = Vec::new();
    for at in nodes {
        let first = state.nodes[at].node.timers.deadlines().iter().zip(0..).min();
        if let Some((due, position)) = first {
            timers.push((*due, at, position));
        }
    }
    timers.into_iter().min().map(|(_, at, position)| What::Fire(at, position))
}
