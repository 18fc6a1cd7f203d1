//! Causal consistency of registers. An operation may depend on the earlier reads and writes of its
//! client, and transitively on their causes. A read must reflect all of its causes.
//!
//! If no value is written twice, a history is consistent if and only if it contains none of a few
//! *bad patterns*. These can be found in polynomial time (Bouajjani, Enea, Guerraoui and Hamza, *On
//! verifying causal consistency*, 2017). There are three levels:
//!
//! | level | requirement | bad patterns |
//! |---|---|---|
//! | [`Level::Weak`] | an order of its causes explains each response | a cycle of causes; a value that was never written; reading a value, or the initial state, that a cause overwrote |
//! | [`Level::Convergent`] | all clients agree on which of two concurrent writes is later | those of `Weak`, and a cycle of causes and such write orders |
//! | [`Level::Memory`] | for each client, one order of all causes explains all its responses | those of `Weak`, under the happens-before relation of that client |
//!
//! A compare-and-swap counts as both a read and a write. A failed one gives no information.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::graph::{Graph, Why};
use crate::relations::{Clocks, Relations, cycle};
use crate::versions::{Change, Version};
use crate::{Model, Operation, Verdict};

/// The variant of causal consistency to check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// Causal consistency, CC in the paper.
    Weak,
    /// Causal convergence, CCv in the paper.
    Convergent,
    /// Causal memory, CM in the paper.
    Memory,
}

const CAUSE: &str = "it is a cause of the next";
const OVERWRITTEN: &str = "it read the value that the next overwrote";
const CHOSEN: &str = "a client that knew both read the next as the later one";

/// Checks whether `history` is causally consistent.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    level: Level,
) -> Verdict
where
    M::Input: Display,
    M::Output: Display,
{
    let relations = match Relations::of(model, history) {
        Ok(relations) => relations,
        Err(verdict) => return verdict,
    };
    if relations.change != Change::Replace {
        let why =
            "are appended to; causal consistency is checked only for writes that replace the value";
        return Verdict::Unknown { about: "all keys".into(), why: why.into() };
    }
    let judged = match level {
        Level::Weak => weak(&relations).map(drop),
        Level::Convergent => convergent(&relations),
        Level::Memory => memory(&relations),
    };
    judged.map_or_else(|found| cycle(found, history), |()| Verdict::Ok)
}

type Cycle = Vec<(usize, Why)>;

fn weak(relations: &Relations) -> Result<(Graph, Clocks), Cycle> {
    let graph = relations.graph();
    let clocks = relations.clocks(&graph, &graph.sort()?);
    for index in 0..relations.seen.len() {
        for write in relations.last_writes(&clocks, index) {
            let is_overwritten = match relations.seen[index].reads {
                None => false,
                Some(Version::Initial) => true,
                Some(Version::Of(read)) => {
                    let (session, number) = relations.at[read];
                    read != write && clocks.before(write, session) > number
                }
            };
            if is_overwritten {
                let why = |text| Why { text, by: None };
                return Err(vec![(write, why(CAUSE)), (index, why(OVERWRITTEN))]);
            }
        }
    }
    Ok((graph, clocks))
}

fn convergent(relations: &Relations) -> Result<(), Cycle> {
    let (mut graph, clocks) = weak(relations)?;
    for (index, seen) in relations.seen.iter().enumerate() {
        let Some(Version::Of(read)) = seen.reads else { continue };
        for write in relations.last_writes(&clocks, index).filter(|write| *write != read) {
            graph.add_shown(write, read, Why { text: CHOSEN, by: Some(index) });
        }
    }
    graph.sort().map(drop)
}

fn memory(relations: &Relations) -> Result<(), Cycle> {
    let (graph, clocks) = weak(relations)?;
    for own in &relations.sessions {
        let Some(&last) = own.last() else { continue };
        // The causal past of this client.
        let is_known = |index: usize| {
            let (session, number) = relations.at[index];
            session != usize::MAX && clocks.before(last, session) > number
        };
        let mut graph = graph.within(is_known);
        let mut added = BTreeSet::new();
        loop {
            let clocks = relations.clocks(&graph, &graph.sort()?);
            let before = added.len();
            for &index in own {
                for write in relations.last_writes(&clocks, index) {
                    let Some(version) = relations.seen[index].reads else { continue };
                    let Version::Of(read) = version else {
                        let why = |text| Why { text, by: None };
                        return Err(vec![(write, why(CAUSE)), (index, why(OVERWRITTEN))]);
                    };
                    if read != write && added.insert((write, read)) {
                        graph.add_shown(write, read, Why { text: CHOSEN, by: Some(index) });
                    }
                }
            }
            if added.len() == before {
                break;
            }
        }
    }
    Ok(())
}
