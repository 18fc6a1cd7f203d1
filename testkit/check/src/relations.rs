//! The session order and the reads-from relation of a history, across all keys.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::check::evidence;
use crate::graph::{Graph, Why};
use crate::search::Outcome;
use crate::unknown::{self, Order};
use crate::verdict::{Before, Evidence};
use crate::versions::{Change, Seen, Unclear, Version, Versions};
use crate::whole::Whole;
use crate::{Counterexample, Model, Operation, Verdict};

/// Placeholder for an operation that gives no evidence.
const UNANSWERED: Seen =
    Seen { key: 0, reads: None, writes: false, after: None, shown_by: None, is_void: true };

/// The relations between the operations of a history, which are identified by index.
pub(crate) struct Relations {
    /// The versions that each operation read and wrote. Void if it gives no evidence.
    pub(crate) seen: Vec<Seen>,
    pub(crate) change: Change,
    /// The operations of each client, in order. Each observed operation without a response forms
    /// its own session.
    pub(crate) sessions: Vec<Vec<usize>>,
    /// The session of each operation, and its index in that session.
    pub(crate) at: Vec<(usize, usize)>,
    /// Pairs of a client's last completed operation and its following operation without a response.
    before_unanswered: Vec<(usize, usize)>,
    /// By key, the writes, by session.
    pub(crate) writes: Vec<BTreeMap<usize, Vec<usize>>>,
}

pub(crate) const CLIENT: &str = "the same client invoked it before the next";
pub(crate) const READ: &str = "the next read its write";

impl Relations {
    /// Computes the relations of `history`.
    /// Errors: the verdict, if the relations are ambiguous or contradictory.
    pub(crate) fn of<M: Model>(
        model: &M,
        history: &[Operation<M::Input, M::Output>],
    ) -> Result<Self, Verdict> {
        let is_evidence = |index: &usize| {
            let operation = &history[*index];
            operation.returned.is_some() || model.changes(&operation.input, None)
        };
        let indexes: Vec<_> = (0..history.len()).filter(is_evidence).collect();
        let operations: Vec<_> = indexes.iter().map(|index| &history[*index]).collect();
        let about = "all keys".to_owned();
        let Versions { seen: known, change, is_complete } = match Whole(model).versions(&operations)
        {
            Ok(versions) => versions,
            Err(Unclear::Ambiguous(why)) => return Err(Verdict::Unknown { about, why }),
            Err(Unclear::Impossible(involved)) => {
                return Err(verdict_of_unclear(model, &operations, &indexes, &involved));
            }
        };
        if !is_complete {
            let why = "have deletions, so a read does not identify its write".into();
            return Err(Verdict::Unknown { about, why });
        }
        let in_history = |version| match version {
            Version::Initial => Version::Initial,
            Version::Of(write) => Version::Of(indexes[write]),
        };
        let mut seen = vec![UNANSWERED; history.len()];
        for (index, own) in indexes.iter().zip(known) {
            let (reads, after) = (own.reads.map(in_history), own.after.map(in_history));
            let shown_by = own.shown_by.map(|by| indexes[by]);
            seen[*index] = Seen { reads, after, shown_by, ..own };
        }
        let mut relations = Self {
            seen,
            change,
            sessions: Vec::new(),
            at: vec![(usize::MAX, 0); history.len()],
            before_unanswered: Vec::new(),
            writes: Vec::new(),
        };
        relations.find_sessions(history)?;
        Ok(relations)
    }

    fn find_sessions<I, O>(&mut self, history: &[Operation<I, O>]) -> Result<(), Verdict> {
        let mut clients = BTreeMap::<u64, Vec<usize>>::new();
        let mut unanswered = Vec::new();
        for (index, operation) in history.iter().enumerate().filter(|it| !self.seen[it.0].is_void) {
            if operation.returned.is_some() {
                clients.entry(operation.client).or_default().push(index);
            } else {
                unanswered.push(index);
            }
        }
        let end = |index: usize| {
            history[index].returned.as_ref().map_or(u64::MAX, |returned| returned.at)
        };
        for (client, own) in &mut clients {
            own.sort_by_key(|index| (history[*index].invoked, end(*index)));
            let at_once = |pair: &[usize]| {
                let from = [history[pair[0]].invoked, history[pair[1]].invoked];
                // Two instantaneous operations at the same time are unordered.
                end(pair[0]) > from[1] || end(pair[1]) <= from[0]
            };
            if own.windows(2).any(at_once) {
                let why = "has several operations in flight at once, so their order is unknown";
                return Err(Verdict::Unknown {
                    about: format!("client {client}"),
                    why: why.into(),
                });
            }
        }
        for index in unanswered {
            let Operation { client, invoked, .. } = &history[index];
            let own = clients.get(client).map_or(&[][..], |own| own);
            if let Some(count) = own.partition_point(|other| end(*other) <= *invoked).checked_sub(1)
            {
                self.before_unanswered.push((own[count], index));
            }
            self.sessions.push(vec![index]);
        }
        self.sessions.extend(clients.into_values());
        let keys = self.seen.iter().map(|seen| seen.key + 1).max().unwrap_or_default();
        self.writes = vec![BTreeMap::new(); keys];
        for (session, own) in self.sessions.iter().enumerate() {
            for (number, &index) in own.iter().enumerate() {
                self.at[index] = (session, number);
                if self.seen[index].writes {
                    let writes = &mut self.writes[self.seen[index].key];
                    writes.entry(session).or_default().push(index);
                }
            }
        }
        Ok(())
    }

    /// Builds the graph of session-order and reads-from edges.
    pub(crate) fn graph(&self) -> Graph {
        let mut graph = Graph::new(self.seen.len());
        for pair in self.sessions.iter().flat_map(|own| own.windows(2)) {
            graph.add(pair[0], pair[1], CLIENT);
        }
        for (before, index) in &self.before_unanswered {
            graph.add(*before, *index, CLIENT);
        }
        for (index, seen) in self.seen.iter().enumerate() {
            if let Some(Version::Of(write)) = seen.reads {
                graph.add(write, index, READ);
            }
        }
        graph
    }

    /// Computes the vector clock of each operation in `graph`. `order` is a topological order of
    /// it.
    pub(crate) fn clocks(&self, graph: &Graph, order: &[usize]) -> Clocks {
        let width = self.sessions.len();
        let mut clocks = Clocks { width, counts: vec![0; order.len() * width] };
        for &index in order {
            let own = index * width;
            // Nodes beyond the history belong to no session.
            if let Some((session, number)) = self.at.get(index).filter(|at| at.0 != usize::MAX) {
                clocks.counts[own + session] = *number as u32 + 1;
            }
            for next in graph.next(index) {
                let to = next * clocks.width;
                let (low, high) = (own.min(to), own.max(to));
                let (one, other) = clocks.counts.split_at_mut(high);
                let (one, other) = (&mut one[low..low + width], &mut other[..width]);
                let (from, to) = if own < to { (&*one, other) } else { (&*other, one) };
                for (to, from) in to.iter_mut().zip(from) {
                    *to = (*to).max(*from);
                }
            }
        }
        clocks
    }

    /// Returns each session's first write to the same key that comes after the operation `index`.
    pub(crate) fn first_writes<'a>(
        &'a self,
        clocks: &'a Clocks,
        index: usize,
    ) -> impl Iterator<Item = usize> + 'a {
        let (session, number) = self.at[index];
        self.writes[self.seen[index].key].values().filter_map(move |writes| {
            let is_before =
                |write: &usize| *write != index && clocks.before(*write, session) > number;
            let known = writes.partition_point(|write| !is_before(write));
            writes.get(known).copied()
        })
    }

    /// Returns each session's last write to the same key that comes strictly before the operation
    /// `index`.
    pub(crate) fn last_writes<'a>(
        &'a self,
        clocks: &'a Clocks,
        index: usize,
    ) -> impl Iterator<Item = usize> + 'a {
        self.writes[self.seen[index].key].iter().filter_map(move |(session, writes)| {
            let mut count = clocks.before(index, *session);
            if self.at[index].0 == *session {
                count -= 1;
            }
            let known = writes.partition_point(|write| self.at[*write].1 < count);
            Some(writes[known.checked_sub(1)?])
        })
    }
}

/// Vector clocks: for each operation, the number of each session's operations up to and including
/// it.
pub(crate) struct Clocks {
    width: usize,
    counts: Vec<u32>,
}

impl Clocks {
    pub(crate) fn before(&self, index: usize, session: usize) -> usize {
        self.counts[index * self.width + session] as usize
    }
}

/// Converts a cycle to a verdict. Auxiliary nodes, which stand for groups of operations, are
/// dropped. The preceding operation inherits their reason if it names a witness.
pub(crate) fn cycle<I: Display, O: Display>(
    mut edges: Vec<(usize, Why)>,
    history: &[Operation<I, O>],
) -> Verdict {
    let describe = |why: Why| match why.by {
        Some(by) => format!("{}: {}", why.text, history[by]),
        None => why.text.to_owned(),
    };
    let first = edges.iter().position(|(node, _)| *node < history.len()).unwrap_or_default();
    edges.rotate_left(first);
    let mut cycle = Vec::<Before>::new();
    for (operation, why) in edges {
        if operation < history.len() {
            cycle.push(Before { operation, because: describe(why) });
        } else if let Some(last) = cycle.last_mut().filter(|_| why.by.is_some()) {
            last.because = describe(why);
        }
    }
    Verdict::Illegal(Counterexample { about: "all keys".into(), evidence: Evidence::Cycle(cycle) })
}

/// Returns the verdict for impossible versions. A read of a value that was never written is
/// illegal. Contradictory write orders are undecided, because they violate only a strict order.
fn verdict_of_unclear<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    indexes: &[usize],
    involved: &[usize],
) -> Verdict {
    let few: Vec<_> = involved.iter().map(|n| operations[*n]).collect();
    if let [one] = &few[..]
        && let Outcome::Stuck(stuck) = unknown::search(&Whole(model), &few, Order::Clients, 100)
    {
        let about = format!("key {:?}", model.key(&one.input));
        let indexes: Vec<_> = involved.iter().map(|n| indexes[*n]).collect();
        return Verdict::Illegal(Counterexample { about, evidence: evidence(stuck, &indexes) });
    }
    let about = "all keys".into();
    Verdict::Unknown { about, why: "show contradictory orders of their writes".into() }
}
