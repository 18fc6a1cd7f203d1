//! Infers the order of transactions from their reads.
//!
//! If each element is appended once, a read reveals which appends preceded it, and in which order.
//! All other appends to that list follow the read. Real time or client order supplies the only
//! other constraints, so a valid order exists unless they form a cycle. A register that is written
//! once counts as a list of one element.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;

use super::{Input, Output, Step, Transaction, Transactions};
use crate::graph::{Graph, Why};
use crate::relations::{CLIENT, cycle};
use crate::unknown::Order;
use crate::{Counterexample, Evidence, Model, Operation, Verdict};

const EARLIER: &str = "it ended before the next began";
const FOUND: &str = "the next read its write";
const MISSED: &str = "it did not see the write of the next";
const ORDERED: &str = "its write precedes that of the next, as read by";

/// Returns the verdict if the values determine it.
pub(super) fn check(history: &[Transaction], kept: Order) -> Option<Verdict> {
    let lists = Lists::of(history)?;
    let mut graph = Graph::new(history.len());
    if let Err(verdict) = lists.compare(history, &mut graph) {
        return Some(verdict);
    }
    match kept {
        Order::Time => time(history, &mut graph),
        Order::Clients => clients(history, &mut graph),
    }
    let order = match graph.sort() {
        Ok(order) => order,
        Err(found) => return Some(cycle(found, history)),
    };
    // Verify the order by replaying it on the model.
    let mut state = Transactions.initial();
    for index in order.into_iter().filter(|index| *index < history.len()) {
        if lists.happened[index] {
            let Operation { input, .. } = &history[index];
            state = Transactions.step(&state, input, history[index].output())?;
        }
    }
    Some(Verdict::Ok)
}

/// Adds the real-time edges, through one auxiliary node per end time.
fn time(history: &[Transaction], graph: &mut Graph) {
    let begins = history.iter().enumerate().map(|(index, it)| (it.invoked, false, index));
    let ends = history
        .iter()
        .enumerate()
        .filter_map(|(index, it)| Some((it.returned.as_ref()?.at.max(it.invoked), true, index)));
    // At equal times begins stand before ends, so that such operations are concurrent.
    let mut moments: Vec<_> = begins.chain(ends).collect();
    moments.sort_unstable();
    let mut last = None;
    for (_, is_end, index) in moments {
        if is_end {
            let node = graph.node();
            graph.add(index, node, EARLIER);
            if let Some(last) = last.replace(node) {
                graph.add(last, node, EARLIER);
            }
        } else if let Some(last) = last {
            graph.add(last, index, EARLIER);
        }
    }
}

/// Adds the client-order edges. A transaction without a response may take effect much later.
fn clients(history: &[Transaction], graph: &mut Graph) {
    let mut last = HashMap::new();
    let mut indexes: Vec<_> = (0..history.len()).collect();
    indexes.sort_by_key(|index| history[*index].invoked);
    for index in indexes {
        let Operation { client, returned, .. } = &history[index];
        let before = match returned {
            Some(_) => last.insert(client, index),
            None => last.get(client).copied(),
        };
        if let Some(before) = before {
            graph.add(before, index, CLIENT);
        }
    }
}

/// The information gathered from all reads and writes.
struct Lists<'a> {
    /// The transaction that wrote each element of each key.
    writers: HashMap<(&'a Bytes, &'a Bytes), usize>,
    /// For each key, the longest list read and its reader.
    longest: HashMap<&'a Bytes, (&'a [Bytes], usize)>,
    /// Whether each transaction got a response or had a write observed.
    happened: Vec<bool>,
}

impl<'a> Lists<'a> {
    /// Returns `None` if an element or a register was written twice.
    fn of(history: &'a [Transaction]) -> Option<Self> {
        let mut writers = HashMap::new();
        let mut written = HashMap::<_, bool>::new();
        for (index, Operation { input, .. }) in history.iter().enumerate() {
            for step in &input.0 {
                let (Step::Append { key, value } | Step::Write { key, value }) = step else {
                    continue;
                };
                let replaces = matches!(step, Step::Write { .. });
                let is_first = written.insert(key, replaces);
                if writers.insert((key, value), index).is_some()
                    || is_first.is_some_and(|before| before || replaces)
                {
                    return None;
                }
            }
        }
        let mut longest = HashMap::<&Bytes, (&[Bytes], usize)>::new();
        let mut happened: Vec<_> =
            history.iter().map(|operation| operation.returned.is_some()).collect();
        for (index, Operation { input, returned, .. }) in history.iter().enumerate() {
            let Some(Output(found)) = returned.as_ref().map(|returned| &returned.output) else {
                continue;
            };
            for (key, list) in input.reads().zip(found) {
                let known = longest.entry(key).or_insert((list, index));
                if known.0.len() < list.len() {
                    *known = (list, index);
                }
                for element in list {
                    if let Some(writer) = writers.get(&(key, element)) {
                        happened[*writer] = true;
                    }
                }
            }
        }
        Some(Self { writers, longest, happened })
    }

    /// Adds the edges that the reads imply. Fails if one read is impossible or two contradict each
    /// other.
    fn compare(&self, history: &'a [Transaction], graph: &mut Graph) -> Result<(), Verdict> {
        // For each key, the transactions whose writes certainly happened but were never read.
        let mut unread = HashMap::<&Bytes, BTreeSet<usize>>::new();
        for ((key, element), writer) in &self.writers {
            let is_read = self.longest.get(key).is_some_and(|(list, _)| list.contains(element));
            if !is_read && self.happened[*writer] {
                unread.entry(key).or_default().insert(*writer);
            }
        }
        for (key, (list, reader)) in &self.longest {
            if list.iter().collect::<HashSet<_>>().len() < list.len() {
                return Err(illegal_alone(*reader));
            }
            let writers = list.iter().filter_map(|element| self.writers.get(&(*key, element)));
            let writers: Vec<_> = writers.copied().collect();
            for pair in writers.windows(2).filter(|pair| pair[0] != pair[1]) {
                graph.add_shown(pair[0], pair[1], Why { text: ORDERED, by: Some(*reader) });
            }
        }
        for (index, Operation { input, returned, .. }) in history.iter().enumerate() {
            let Some(Output(found)) = returned.as_ref().map(|returned| &returned.output) else {
                continue;
            };
            let outside = outside(input, found).ok_or_else(|| illegal_alone(index))?;
            for ((key, list), before) in input.reads().zip(found).zip(outside) {
                if list.iter().any(|element| !self.writers.contains_key(&(key, element))) {
                    return Err(illegal_alone(index));
                }
                let (longest, other) = self.longest[key];
                if let Some(odd) = (0..list.len()).find(|n| list[*n] != longest[*n]) {
                    let (one, next) = (&list[odd], &longest[odd]);
                    let way = [
                        self.before(key, one, next, list, index),
                        self.before(key, next, one, longest, other),
                    ];
                    let way = way.into_iter().collect::<Option<Vec<_>>>();
                    return Err(way
                        .map_or_else(|| illegal_alone(index), |way| cycle(way.concat(), history)));
                }
                if let Some(last) = before.last() {
                    graph.add(self.writers[&(key, last)], index, FOUND);
                }
                let none = BTreeSet::new();
                let later = match longest.get(list.len()) {
                    Some(next) => self.writers.get(&(key, next)).into_iter().collect(),
                    None => unread.get(key).unwrap_or(&none).iter().collect::<Vec<_>>(),
                };
                for writer in later.into_iter().filter(|writer| **writer != index) {
                    graph.add(index, *writer, MISSED);
                }
            }
        }
        Ok(())
    }

    /// Returns the path from the writer of `one` to the writer of `next`, as proved by a `list`
    /// that contains `one`.
    fn before(
        &self,
        key: &Bytes,
        one: &Bytes,
        next: &Bytes,
        list: &[Bytes],
        reader: usize,
    ) -> Option<Vec<(usize, Why)>> {
        let writer = *self.writers.get(&(key, one))?;
        self.writers.get(&(key, next))?;
        let why = |text, by| Why { text, by };
        Some(match list.contains(next) {
            true => vec![(writer, why(ORDERED, Some(reader)))],
            false => vec![(writer, why(FOUND, None)), (reader, why(MISSED, None))],
        })
    }
}

/// Returns each read's result without the transaction's own earlier writes. Returns `None` if those
/// writes are not at the end, or if the rest differs from an earlier read of the same key.
fn outside<'a>(input: &Input, found: &'a [Vec<Bytes>]) -> Option<Vec<&'a [Bytes]>> {
    let mut own = HashMap::<&Bytes, Vec<&Bytes>>::new();
    let mut before = HashMap::new();
    let mut outside = Vec::new();
    let mut found = found.iter();
    for step in &input.0 {
        match step {
            Step::Append { key, value } => own.entry(key).or_default().push(value),
            Step::Write { key, value } => drop(own.insert(key, vec![value])),
            Step::Read { key } => {
                let list = found.next()?;
                let own = own.get(key).map_or(&[][..], |own| own);
                let (others, end) = list.split_at(list.len().checked_sub(own.len())?);
                if !end.iter().eq(own.iter().copied())
                    || *before.entry(key).or_insert(others) != others
                {
                    return None;
                }
                outside.push(others);
            }
        }
    }
    Some(outside)
}

/// The verdict for a transaction that read a value that was never written, or contradicts itself.
fn illegal_alone(index: usize) -> Verdict {
    let evidence = Evidence::Stuck { order: vec![], candidates: vec![index], state: String::new() };
    Verdict::Illegal(Counterexample { about: "all keys".into(), evidence })
}
