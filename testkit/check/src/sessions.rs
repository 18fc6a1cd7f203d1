//! Checks session guarantees, key by key (Terry and others, *Session guarantees for weakly
//! consistent replicated data*, 1994).
//!
//! | guarantee | requirement for one client and one key |
//! |---|---|
//! | [`Guarantee::ReadYourWrites`] | a read returns the client's earlier write, or a newer one |
//! | [`Guarantee::MonotonicReads`] | a read returns the version that the client read before, or a newer one |
//! | [`Guarantee::MonotonicWrites`] | the client's later write is newer than its earlier write |
//! | [`Guarantee::WritesFollowReads`] | the client's write is newer than the versions that it read before |
//!
//! *Newer* means the same for all clients: each key's writes must have one order under which the
//! guarantees hold for every client. If no value is written twice, each guarantee orders pairs of
//! writes, and such an order exists unless the pairs form a cycle. For guarantees across keys, see
//! [causal consistency](crate::causal).

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::graph::{Graph, Why};
use crate::relations::{Relations, cycle};
use crate::versions::{Change, Version};
use crate::{Model, Operation, Verdict};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Guarantee {
    /// A read finds what the client wrote before, or something newer.
    ReadYourWrites,
    /// A read finds what the client found before, or something newer.
    MonotonicReads,
    /// A client's later write is newer than its earlier write.
    MonotonicWrites,
    /// A client's write is newer than the versions that it read before.
    WritesFollowReads,
}

impl Guarantee {
    pub const ALL: [Self; 4] = [
        Self::ReadYourWrites,
        Self::MonotonicReads,
        Self::MonotonicWrites,
        Self::WritesFollowReads,
    ];

    /// Whether the later version must be strictly newer.
    fn is_strict(self) -> bool {
        match self {
            Self::ReadYourWrites | Self::MonotonicReads => false,
            Self::MonotonicWrites | Self::WritesFollowReads => true,
        }
    }

    fn why(self) -> &'static str {
        match self {
            Self::ReadYourWrites => "read your writes: its client later read the next, in",
            Self::MonotonicReads => {
                "monotonic reads: a client that had read it later read the next, in"
            }
            Self::MonotonicWrites => "monotonic writes: its client wrote the next later",
            Self::WritesFollowReads => {
                "writes follow reads: a client that had read it wrote the next"
            }
        }
    }
}

const SHOWN: &str = "the reads show that it came before the next";
const FIRST: &str = "it read the initial value, so it precedes the next";

/// Whether `history` keeps these guarantees.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    guarantees: &[Guarantee],
) -> Verdict
where
    M::Input: Display,
    M::Output: Display,
{
    let relations = match Relations::of(model, history) {
        Ok(relations) => relations,
        Err(verdict) => return verdict,
    };
    let mut ages = Ages::new(&relations);
    for own in &relations.sessions {
        let mut keys = BTreeMap::<usize, Vec<usize>>::new();
        for index in own {
            keys.entry(relations.seen[*index].key).or_default().push(*index);
        }
        for own in keys.values() {
            for guarantee in guarantees {
                ages.of_session(own, *guarantee);
            }
        }
    }
    ages.graph.sort().map_or_else(|found| cycle(found, history), |_| Verdict::Ok)
}

/// The graph that orders writes from older to newer.
struct Ages<'a> {
    relations: &'a Relations,
    graph: Graph,
    /// The node of each key's initial version.
    initial: Vec<usize>,
}

impl<'a> Ages<'a> {
    fn new(relations: &'a Relations) -> Self {
        let mut graph = Graph::new(relations.seen.len());
        let initial: Vec<_> = relations.writes.iter().map(|_| graph.node()).collect();
        let mut ages = Self { relations, graph, initial };
        let is_write = |index: &usize| relations.seen[*index].writes;
        for index in (0..relations.seen.len()).filter(is_write) {
            let seen = relations.seen[index];
            ages.graph.add(ages.initial[seen.key], index, FIRST);
            if let Some(Version::Of(before)) = seen.after {
                ages.graph.add(before, index, SHOWN);
            }
        }
        if relations.change == Change::Add {
            ages.unread_last();
        }
        ages
    }

    /// Orders the unobserved appends of a list after all observed appends.
    fn unread_last(&mut self) {
        let seen = &self.relations.seen;
        let has_next = |index: usize| seen.iter().any(|it| it.after == Some(Version::Of(index)));
        for (key, writes) in self.relations.writes.iter().enumerate() {
            let all = || writes.values().flatten().copied();
            let mut shown: Vec<_> = all().filter(|index| seen[*index].after.is_some()).collect();
            shown.retain(|index| !has_next(*index));
            let Some(last) = shown.first().copied() else { continue };
            for unread in all().filter(|index| seen[*index].after.is_none()) {
                self.graph.add(last, unread, SHOWN);
            }
            debug_assert!(shown.len() == 1, "key {key} has one list");
        }
    }

    /// Adds the edges that `guarantee` requires for one client's operations on one key.
    fn of_session(&mut self, own: &[usize], guarantee: Guarantee) {
        let reads = |index: usize| {
            let seen = self.relations.seen[index];
            Some(match seen.reads? {
                Version::Initial => self.initial[seen.key],
                Version::Of(write) => write,
            })
        };
        let writes = |index: usize| self.relations.seen[index].writes.then_some(index);
        // Select the earlier versions and the versions that must be newer.
        let reads: Vec<_> = own.iter().map(|index| reads(*index)).collect();
        let writes: Vec<_> = own.iter().map(|index| writes(*index)).collect();
        let (older, newer) = match guarantee {
            Guarantee::ReadYourWrites => (&writes, &reads),
            Guarantee::MonotonicReads => (&reads, &reads),
            Guarantee::MonotonicWrites => (&writes, &writes),
            Guarantee::WritesFollowReads => (&reads, &writes),
        };
        // An operation that both reads and writes reads first.
        let by_itself = guarantee == Guarantee::WritesFollowReads;
        let mut past = Past::default();
        for (number, index) in own.iter().enumerate() {
            let why = Why { text: guarantee.why(), by: Some(*index) };
            if by_itself {
                past.push(&mut self.graph, older[number], why);
            }
            if let Some(newer) = newer[number] {
                past.before(&mut self.graph, newer, guarantee.is_strict(), why);
            }
            if !by_itself {
                past.push(&mut self.graph, older[number], why);
            }
        }
    }
}

/// The versions that one client has accessed, with a chain of nodes that each stand for a prefix of
/// them.
#[derive(Default)]
struct Past {
    versions: Vec<usize>,
    so_far: Vec<usize>,
}

impl Past {
    fn push(&mut self, graph: &mut Graph, version: Option<usize>, why: Why) {
        let Some(version) = version.filter(|version| self.versions.last() != Some(version)) else {
            return;
        };
        let node = graph.node();
        if let Some(last) = self.so_far.last() {
            graph.add_shown(*last, node, why);
        }
        graph.add_shown(version, node, why);
        self.versions.push(version);
        self.so_far.push(node);
    }

    /// Orders all versions so far before `newer`. Unless `is_strict`, `newer` may be one of them.
    fn before(&self, graph: &mut Graph, newer: usize, is_strict: bool, why: Why) {
        let known = self.versions.iter().rposition(|version| *version == newer && !is_strict);
        let rest = known.map_or(0, |known| known + 1);
        for version in &self.versions[rest..] {
            if known.is_some() {
                graph.add_shown(*version, newer, why);
            }
        }
        let all = match known {
            Some(0) => None,
            Some(known) => Some(self.so_far[known - 1]),
            None => self.so_far.last().copied(),
        };
        if let Some(all) = all {
            graph.add_shown(all, newer, why);
        }
    }
}
