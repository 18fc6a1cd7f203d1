//! The watchers of a run with leases. Each polls any node for the changes of all keys.
//!
//! Compaction never passes the first watcher, whose events are the reference. The others sometimes
//! pause for long enough to be compacted.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use synod_check::watch::{Batch, Event, Write, check_history};
use synod_consensus::ReplicatedLog;
use synod_error::{ErrorMessage, message};
use synod_kv_core::message::{Answer, Query, Revision, Span};
use synod_sim::ClientId;
use synod_sim::replicated::Call;

use super::World;
use crate::lease_checker::{Leases, Watch, lease_of};
use crate::watchers::{WATCHERS, seen};

pub(super) struct Watches {
    watchers: [Watcher; 3],
    /// The highest revision that a client has asked to compact.
    max_compaction: Revision,
    /// The keys with a lease that exist, according to the first watcher.
    leased_keys: BTreeSet<Bytes>,
}

struct Watcher {
    watch: Watch,
    node: usize,
    /// The call that the watcher waits for.
    call: Option<u64>,
}

impl Watches {
    pub(super) fn new() -> Self {
        let watchers =
            [0, 1, 2].map(|node| Watcher { watch: Watch::after(0, true), node, call: None });
        Self { watchers, max_compaction: 0, leased_keys: BTreeSet::new() }
    }

    pub(super) fn begin<L: ReplicatedLog>(&self, world: &mut World<'_, L>) {
        for number in 0..self.watchers.len() as u32 {
            world.wake(ClientId(WATCHERS + number), Duration::from_millis(700));
        }
    }

    /// Returns the highest revision that a client may compact.
    pub(super) fn request_compaction(&mut self) -> Revision {
        self.max_compaction = self.watchers[0].watch.through();
        self.max_compaction
    }

    /// Describes a watcher that has not reached revision `newest`, or a key that has not expired.
    pub(super) fn missing(&self, newest: Revision) -> Option<String> {
        match self.watchers.iter().position(|watcher| watcher.watch.through() < newest) {
            Some(number) => Some(format!("watcher {number} has not reached revision {newest}")),
            None => self.leased_keys.first().map(|key| format!("the key {key:?} has not expired")),
        }
    }

    pub(super) fn poll<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let watcher = &mut self.watchers[(client.0 - WATCHERS) as usize];
        watcher.node += usize::from(world.rng().chance(150_000));
        let node = world.nodes()[watcher.node % world.nodes().len()];
        let (after, limit) = (watcher.watch.through(), world.rng().between(1, 40));
        let query = Query::Changes { keys: Span::all(), after, limit };
        watcher.call = Some(world.call(client, node, Call::Stale(query)));
        let is_absent = client.0 > WATCHERS && world.rng().chance(50_000);
        let pause_ms = world.rng().between(20, if is_absent { 5_000 } else { 400 });
        world.wake(client, Duration::from_millis(pause_ms));
    }

    pub(super) fn on_answer<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        answer: Answer,
        leases: &mut Leases,
    ) -> Result<(), ErrorMessage> {
        let watcher = &mut self.watchers[(client.0 - WATCHERS) as usize];
        if watcher.call.take_if(|current| *current == call).is_none() {
            return Ok(());
        }
        match answer {
            Answer::Changes { through, events, .. } => {
                let events: Vec<Event> = events.iter().map(seen).collect();
                let expired = leases.expired();
                leases.watched(&events, world.now());
                if leases.expired() > expired {
                    world.reached("lease expired");
                }
                let is_leased = |event: &&Event| lease_of(&event.key).is_some();
                for event in events.iter().filter(is_leased).filter(|_| client.0 == WATCHERS) {
                    match event.value {
                        Some(_) => self.leased_keys.insert(event.key.clone()),
                        None => self.leased_keys.remove(&event.key),
                    };
                }
                watcher.watch.received(Batch { through, events });
                Ok(())
            }
            Answer::Compacted { compacted, .. } if compacted < self.max_compaction => {
                world.reached("watch compacted by request");
                Ok(watcher.watch.compacted(compacted)?)
            }
            answer => Err(message!("after {}: {answer:?}", watcher.watch.through())),
        }
    }

    /// Checks the events of all watchers, and returns those of the first.
    pub(super) fn check(&self, acknowledged: &[Write]) -> Result<Vec<Event>, ErrorMessage> {
        let reference = &self.watchers[0].watch;
        let history: Vec<Event> = reference.events().cloned().collect();
        let mut writes = acknowledged.to_vec();
        writes.retain(|write| write.revision <= reference.through());
        check_history(0, &history, &writes).map_err(ErrorMessage::new)?;
        for watcher in &self.watchers {
            watcher.watch.check(&history, reference.through())?;
        }
        Ok(history)
    }
}
