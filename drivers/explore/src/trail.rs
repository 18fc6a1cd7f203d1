//! A history, written as the commands of a scenario.

use std::fmt;

use synod_engine::Violation;

use crate::moves::{Move, What};
use crate::scope::{Explored, Folds, Scope};
use crate::state::State;
use crate::turn::Turn;

/// A failing history, as one command per line, and its failure.
///
/// ```text
/// tick n1 election       a timer fires
/// deliver n1->n2 #1      the first message on a link arrives; also `duplicate` and `drop`
/// propose n2 a           a local user asks for something
/// hold n1                from here on its disk stands still, until `release n1`
/// crash n1               and `restart n1`
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trail {
    /// The steps of the trail in order, one command each.
    pub commands: Vec<String>,
    /// The failure at the end of the history.
    pub end: End,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    Broken(Violation),
    /// An invariant is violated in the fault-free continuation of the history.
    Late(Violation),
    /// The fault-free continuation of the history never reaches the [goal](crate::Goal).
    Stuck,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(violation) => violation.fmt(f),
            Self::Late(violation) => {
                write!(f, "from here on nothing goes wrong, and yet: {violation}")
            }
            Self::Stuck => {
                f.write_str("from here on nothing goes wrong, and yet the goal is never reached")
            }
        }
    }
}

/// A replayed history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// Each command, with a description of its effects.
    pub steps: Vec<(String, Vec<String>)>,
    /// The failure, if the history ends in one.
    pub end: Option<End>,
}

/// Commands, each with a description of its effects.
type Descriptions = Vec<(String, Vec<String>)>;

/// A command that is not possible at its position in a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("command {} cannot happen there; what can: {}", .command + 1, .possible.join("; "))]
pub struct Impossible {
    /// The command's index, from 0.
    pub command: usize,
    pub possible: Vec<String>,
}

impl<E: Explored, I: Folds<E>> Scope<E, I> {
    /// The commands for `moves`, and the failure that they lead to, if any.
    pub(crate) fn trail(&self, moves: &[Move]) -> (Vec<String>, Option<End>) {
        let (mut state, mut commands) = self.begin();
        for step in moves {
            commands.extend(self.commands(&state, *step));
            state = self.after(&state, *step).expect("the search found this path").state;
        }
        (commands, self.end(&state))
    }

    /// See [`Exploration::follow`](crate::Exploration::follow).
    pub(crate) fn follow(&self, commands: &[String]) -> Result<Followed, Impossible> {
        let (state, steps) = self.replay(commands)?;
        Ok(Followed { steps, end: self.end(&state) })
    }

    /// The state after `commands`, and the description of each.
    pub(crate) fn replay(
        &self,
        commands: &[String],
    ) -> Result<(State<E, I>, Descriptions), Impossible> {
        let mut state = self.first();
        let (mut steps, mut at) = (Vec::new(), 0);
        while at < commands.len() && state.broken.is_none() {
            let mut moves = Vec::new();
            self.moves(&state, &mut moves);
            let as_commands = |step| self.commands(&state, step);
            let step = find_move(&moves, &as_commands, commands, at)?;
            let mut turn = Turn::new(self, state.clone(), 0);
            turn.lines = Some(Vec::new());
            turn.make(step);
            let words = as_commands(step);
            at += words.len();
            steps.push((words.join(", "), turn.lines.take().unwrap_or_default()));
            state = turn.state;
        }
        Ok((state, steps))
    }

    /// A move as commands.
    pub(crate) fn commands(&self, state: &State<E, I>, Move { what, stalls }: Move) -> Vec<String> {
        let id = |at: usize| state.nodes[at].id;
        let flight = |position: usize| {
            let link = state.flights[position].link;
            let before =
                state.flights[..position].iter().filter(|flight| flight.link == link).count();
            format!("{}->{} #{}", id(link.0.into()), id(link.1.into()), before + 1)
        };
        let (at, mut commands) = match what {
            What::Deliver(step) => {
                (state.flights[step].link.1.into(), vec![format!("deliver {}", flight(step))])
            }
            What::Repeat(step) => {
                let both = ["duplicate", "deliver"].map(|how| format!("{how} {}", flight(step)));
                (state.flights[step].link.1.into(), both.to_vec())
            }
            What::Lose(step) => {
                (state.flights[step].link.1.into(), vec![format!("drop {}", flight(step))])
            }
            What::Fire(at, position) => {
                let timer = state.nodes[at].node.timers.names()[position];
                (at, vec![format!("tick {} {timer:?}", id(at)).to_lowercase()])
            }
            What::Ask(at, number) => {
                (at, vec![self.asks[number].words.replacen('*', &id(at).to_string(), 1)])
            }
            What::Crash(at) => (at, vec![format!("crash {}", id(at))]),
            What::Restart(at) => (at, vec![format!("restart {}", id(at))]),
            What::Sync(at) => (at, vec![format!("release {}", id(at))]),
        };
        if stalls {
            commands.insert(0, format!("hold {}", id(at)));
        }
        commands
    }
}

/// Finds the move that `commands` name at index `at`.
fn find_move(
    moves: &[Move],
    as_commands: &dyn Fn(Move) -> Vec<String>,
    commands: &[String],
    at: usize,
) -> Result<Move, Impossible> {
    // `hold` and what follows it are one move.
    let fitting =
        moves.iter().copied().filter(|step| commands[at..].starts_with(&as_commands(*step)));
    fitting.max_by_key(|step| as_commands(*step).len()).ok_or_else(|| {
        let moves = moves.iter().copied().filter(|step| !step.stalls);
        let mut possible: Vec<_> = moves.flat_map(as_commands).collect();
        possible.sort();
        possible.dedup();
        Impossible { command: at, possible }
    })
}
