//! Checks the events that a watcher received against the events that happened.
//!
//! The rules follow etcd's robustness tests (etcd: `tests/robustness/validate/watch.go`). The
//! reference is the complete event history. [`check_history`] checks that this history is
//! consistent and contains every acknowledged write.
//!
//! A watch may be resumed on other servers any number of times. The check covers everything that it
//! received, in order.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// A change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The revision of the change. All changes of one transaction have the same revision.
    pub revision: u64,
    pub key: Bytes,
    /// The new value. `None` means that the key was deleted.
    pub value: Option<Bytes>,
    /// The previous value, if there was one and it was requested.
    pub prev: Option<Bytes>,
    pub is_create: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The watch is complete up to and including this revision.
    pub through: u64,
    /// The events. Empty for a progress notification.
    pub events: Vec<Event>,
}

/// A watch and everything that it received.
pub struct Watched<'a> {
    /// The first revision requested.
    pub from: u64,
    /// The watch's filter for events from revision `from` on.
    pub wants: &'a dyn Fn(&Event) -> bool,
    /// Whether previous values were requested.
    pub prev: bool,
    /// The batches received, in order.
    pub batches: Vec<Batch>,
}

/// A guarantee of a watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Only requested events are delivered.
    Filter,
    /// Revisions rise.
    Ordered,
    /// No event is delivered twice.
    Unique,
    /// Events of one revision are delivered in one batch.
    Atomic,
    /// A revision is reported as complete only after all events up to it were delivered.
    Bookmarkable,
    /// No event is missing between the first and the last delivered event.
    Reliable,
    /// Delivery starts at the first requested revision.
    Resumable,
    /// Delivered events match the history.
    Faithful,
    /// The previous value is correct, and is included if requested.
    PrevKv,
    /// `is_create` is set exactly on the events that create their key.
    IsCreate,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{rule:?} is broken by {detail}")]
pub struct Broken {
    pub rule: Rule,
    pub detail: String,
}

/// Checks what a watcher received against `history`, which lists all events in order.
///
/// # Errors
/// The first rule that was [`Broken`].
pub fn check_watch(history: &[Event], watched: &Watched<'_>) -> Result<(), Broken> {
    filter(watched)?;
    let mut seen = BTreeSet::new();
    let mut last: Option<&Event> = None;
    let mut complete = watched.from.saturating_sub(1);
    for batch in &watched.batches {
        for (index, event) in batch.events.iter().enumerate() {
            if !seen.insert((event.revision, &event.key)) {
                return Err(Rule::Unique.broken_by(event));
            }
            if last.is_some_and(|last| last.revision > event.revision) {
                return Err(Rule::Ordered.broken_by(event));
            }
            if index == 0 && last.is_some_and(|last| last.revision == event.revision) {
                return Err(Rule::Atomic.broken_by(event));
            }
            if event.revision <= complete || event.revision > batch.through {
                return Err(Rule::Bookmarkable.broken_by(event));
            }
            last = Some(event);
        }
        complete = complete.max(batch.through);
    }
    compare_with_history(history, watched, complete)
}

fn filter(watched: &Watched<'_>) -> Result<(), Broken> {
    let mut events = watched.batches.iter().flat_map(|batch| &batch.events);
    let unwanted = events.find(|event| event.revision < watched.from || !(watched.wants)(event));
    unwanted.map_or(Ok(()), |event| Err(Rule::Filter.broken_by(event)))
}

/// Compares the received events with the history, up to the revision `complete`.
fn compare_with_history(
    history: &[Event],
    watched: &Watched<'_>,
    complete: u64,
) -> Result<(), Broken> {
    let within = |event: &&Event| {
        (watched.from..=complete).contains(&event.revision) && (watched.wants)(event)
    };
    let mut wanted = history.iter().filter(within).peekable();
    let mut is_first = true;
    for event in watched.batches.iter().flat_map(|batch| &batch.events) {
        let Some(expected) = wanted.next() else {
            return Err(Rule::Faithful.broken_by(event));
        };
        if (expected.revision, &expected.key) != (event.revision, &event.key) {
            let happened = history
                .iter()
                .any(|other| (other.revision, &other.key) == (event.revision, &event.key));
            return Err(match (happened, is_first) {
                (false, _) => Rule::Faithful.broken_by(event),
                (true, true) => Rule::Resumable.broken_by(expected),
                (true, false) => Rule::Reliable.broken_by(expected),
            });
        }
        compare(event, expected, watched.prev)?;
        is_first = false;
    }
    match wanted.next() {
        // The event's revision was reported as complete, but the event was not delivered.
        Some(missing) => Err(Rule::Bookmarkable.broken_by(missing)),
        None => Ok(()),
    }
}

fn compare(event: &Event, expected: &Event, prev: bool) -> Result<(), Broken> {
    let expected_prev = expected.prev.as_ref().filter(|_| prev);
    if event.value != expected.value {
        Err(Rule::Faithful.broken_by(event))
    } else if event.prev.as_ref() != expected_prev {
        Err(Rule::PrevKv.broken_by(event))
    } else if event.is_create != expected.is_create {
        Err(Rule::IsCreate.broken_by(event))
    } else {
        Ok(())
    }
}

/// An acknowledged write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    /// The revision in the acknowledgement.
    pub revision: u64,
    pub key: Bytes,
    /// The written value, or `None` for a delete.
    pub value: Option<Bytes>,
}

/// Checks that `history` can be the complete history after revision `compacted`. It must have no
/// gaps, each event must follow from the earlier ones, and each of the acknowledged `writes` must
/// appear at its revision. The first event of each key is trusted.
///
/// # Errors
/// The first violation found.
pub fn check_history(compacted: u64, history: &[Event], writes: &[Write]) -> Result<(), Broken> {
    let mut keys = BTreeMap::<&Bytes, Option<&Bytes>>::new();
    let mut last = compacted;
    for event in history {
        if event.revision != last && event.revision != last + 1 || event.revision <= compacted {
            return Err(Rule::Reliable.broken_by(event));
        }
        last = event.revision;
        if let Some(before) = keys.get(&event.key) {
            if event.prev.as_ref() != *before {
                return Err(Rule::PrevKv.broken_by(event));
            }
            if event.is_create != (before.is_none() && event.value.is_some()) {
                return Err(Rule::IsCreate.broken_by(event));
            }
        }
        keys.insert(&event.key, event.value.as_ref());
    }
    let by_place: BTreeMap<(u64, &Bytes), Option<&Bytes>> =
        history.iter().map(|event| ((event.revision, &event.key), event.value.as_ref())).collect();
    for write in writes.iter().filter(|write| write.revision > compacted) {
        if by_place.get(&(write.revision, &write.key)) != Some(&write.value.as_ref()) {
            let detail = format!("{write:?} was acknowledged and did not happen");
            return Err(Broken { rule: Rule::Faithful, detail });
        }
    }
    Ok(())
}

impl Rule {
    fn broken_by(self, event: &Event) -> Broken {
        Broken { rule: self, detail: format!("{event:?}") }
    }
}
