//! Simulated watchers. Each polls the nodes in turn for the changes after its last revision, and
//! records them.
//!
//! The first watcher covers all keys. Its events are the reference for the others. They must have
//! no gaps, and must contain every acknowledged write and only whole transactions
//! ([`synod_check::watch`]). Watches may read stale replicas, so the results must not depend on the
//! node.

use std::time::Duration;

use bytes::Bytes;
use synod_check::watch::{Batch, Broken, Event, Watched, check_history, check_watch};
use synod_consensus::ReplicatedLog;
use synod_engine::Violation;
use synod_kv_core::Store;
use synod_kv_core::message::{Answer, Event as Change, Query, Revision, Span};
use synod_sim::replicated::{Call, Replica};
use synod_sim::{ClientId, Outside};

use super::history::History;
use super::operation;

type World<'a, L> = Outside<'a, L, Replica<Store>>;

/// The first of them; the others are numbered from here on.
pub(super) const WATCHERS: u32 = 1 << 30;

#[derive(Debug, Default)]
pub(super) struct Watchers {
    all: Vec<Watcher>,
    /// Whether the run writes enough for the store to compact its history.
    may_forget: bool,
}

#[derive(Debug)]
struct Watcher {
    /// The key that it watches; `None`: all.
    key: Option<Bytes>,
    /// The first revision covered. Advances when the store reports a compaction.
    from: Revision,
    through: Revision,
    received: Vec<Batch>,
    node: usize,
    /// The question that it waits for.
    call: Option<u64>,
}

impl Watchers {
    pub(super) fn new(count: usize, keys: u64, may_forget: bool) -> Self {
        let watcher = |place: usize| Watcher {
            key: (place > 0).then(|| operation::key(place as u64 % keys)),
            from: 1,
            through: 0,
            received: Vec::new(),
            node: place,
            call: None,
        };
        Self { all: (0..count).map(watcher).collect(), may_forget }
    }

    pub(super) fn begin<L: ReplicatedLog>(&self, world: &mut World<'_, L>) {
        for place in 0..self.all.len() as u32 {
            world.wake(ClientId(WATCHERS + place), Duration::from_millis(700));
        }
    }

    /// Describes a watcher that has not reached revision `newest`, if any.
    pub(super) fn missing(&self, newest: Revision) -> Option<String> {
        let place = self.all.iter().position(|watcher| watcher.through < newest)?;
        Some(format!("watcher {place} has not received all events up to revision {newest}"))
    }

    pub(super) fn woken<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let watcher = &mut self.all[(client.0 - WATCHERS) as usize];
        if world.rng().chance(150_000) {
            watcher.node += 1;
            world.reached("watch resumed at another node");
        }
        let node = world.nodes()[watcher.node % world.nodes().len()];
        let keys = watcher.key.clone().map_or_else(Span::all, Span::One);
        let limit = world.rng().between(1, 20);
        let query = Query::Changes { keys, after: watcher.through, limit };
        watcher.call = Some(world.call(client, node, Call::Stale(query)));
        let pause = world.rng().between(20, 500);
        world.wake(client, Duration::from_millis(pause));
    }

    pub(super) fn on_answer<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        answer: Answer,
    ) -> Result<(), Violation> {
        let watcher = &mut self.all[(client.0 - WATCHERS) as usize];
        if watcher.call.take_if(|asked| *asked == call).is_none() {
            return Ok(());
        }
        match answer {
            Answer::Changes { through, events, .. } if through >= watcher.through => {
                if !events.is_empty() {
                    world.reached("watch told of events");
                }
                let events = events.iter().map(seen).collect();
                watcher.received.push(Batch { through, events });
                watcher.through = through;
                Ok(())
            }
            Answer::Compacted { revision, compacted }
                if self.may_forget && (watcher.through + 1..=revision).contains(&compacted) =>
            {
                world.reached("watch told compacted");
                watcher.received.clear();
                (watcher.from, watcher.through) = (compacted + 1, compacted);
                Ok(())
            }
            answer => Err(broken(format!("after {}: {answer:?}", watcher.through))),
        }
    }

    pub(super) fn check(&self, history: &History) -> Result<(), Violation> {
        let Some((first, others)) = self.all.split_first() else { return Ok(()) };
        let events: Vec<Event> =
            first.received.iter().flat_map(|batch| &batch.events).cloned().collect();
        let known = first.from..=first.through;
        let mut writes = history.acknowledged();
        writes.retain(|write| known.contains(&write.revision));
        check_history(first.from - 1, &events, &writes).map_err(|broken| of_watch(&broken))?;
        first.judge(&events, first.through).map_err(|broken| of_watch(&broken))?;
        if first.from == 1 {
            history.check_txns(&events)?;
        }
        others
            .iter()
            .try_for_each(|watcher| watcher.judge(&events, first.through))
            .map_err(|broken| of_watch(&broken))
    }
}

impl Watcher {
    /// Checks this watcher's events up to revision `through`.
    fn judge(&self, history: &[Event], through: Revision) -> Result<(), Broken> {
        let until = |received: &Batch| Batch {
            through: received.through.min(through),
            events: received.events.iter().filter(|it| it.revision <= through).cloned().collect(),
        };
        let wants = |event: &Event| self.key.as_ref().is_none_or(|key| *key == event.key);
        let received = self.received.iter().map(until).collect();
        check_watch(
            history,
            &Watched { from: self.from, wants: &wants, prev: true, batches: received },
        )
    }
}

pub(super) fn seen(event: &Change) -> Event {
    Event {
        revision: event.revision(),
        key: event.key().clone(),
        value: event.entry().map(|entry| entry.value.clone()),
        prev: event.prev().map(|entry| entry.value.clone()),
        is_create: event.is_create(),
    }
}

fn of_watch(broken_rule: &Broken) -> Violation {
    broken(broken_rule.to_string())
}

fn broken(detail: String) -> Violation {
    Violation { invariant: "Watch", detail }
}
