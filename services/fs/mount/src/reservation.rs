//! The directories that this mount has just made, and in which no other client can add a name.
//!
//! The mount knows which names are free in them. A new file there needs no lookup, and reaches the
//! master in one command when it is closed. The reservation ends when the mount pauses, or when
//! another client wants to change one of the directories.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fuser::Errno;
use synod_fs_client::InodeId;
use synod_fs_client::inode::{Kind, Outcome, RESERVATION_MS, ReservationId};
use synod_io::random;
use synod_io::sync::lock;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::errno::Result;
use crate::node::Node;

/// Time without a new file after which the reservation ends. Other clients may wait for this long.
const IDLE: Duration = Duration::from_millis(100);
/// The count of inode numbers that the mount asks for at a time.
const NUMBERS: u16 = u16::MAX;

/// The mount's reservation.
///
/// - A name is free only while the master keeps the reservation for certain, and only if no request
///   that may add it has been sent.
/// - Each deferred file has a number of its own, and is listed until the master has it.
/// - Outcomes for an earlier id change nothing.
pub(crate) struct Reservation {
    /// Whether the user has the right to reserve directories.
    is_allowed: bool,
    state: Mutex<State>,
    /// Signals that the reservation has begun, or must end.
    changed: Notify,
}

struct State {
    id: ReservationId,
    /// The time until which the master keeps the reservation for certain; `None` before it begins.
    until: Option<Instant>,
    used_at: Instant,
    is_ending: bool,
    /// By directory, all names that may be taken.
    names: HashMap<InodeId, HashSet<String>>,
    numbers: Range<u64>,
    /// The files that the master does not have yet.
    unsent: HashMap<(InodeId, String), Arc<Node>>,
}

impl Reservation {
    pub(crate) fn new(is_allowed: bool) -> Self {
        let state = State {
            id: ReservationId(random::u64()),
            until: None,
            used_at: Instant::now(),
            is_ending: false,
            names: HashMap::new(),
            numbers: 0..0,
            unsent: HashMap::new(),
        };
        Self { is_allowed, state: Mutex::new(state), changed: Notify::new() }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    pub(crate) fn id(&self) -> ReservationId {
        lock(&self.state).id
    }

    /// Whether the name is free for certain.
    pub(crate) fn is_free(&self, directory: InodeId, name: &str) -> bool {
        lock(&self.state).is_free(directory, name)
    }

    /// The unsent file that has this name. Fails with `ENOENT` if the name is free for certain.
    pub(crate) fn look_up(&self, directory: InodeId, name: &str) -> Result<Option<Arc<Node>>> {
        let state = lock(&self.state);
        if state.is_free(directory, name) {
            return Err(Errno::ENOENT);
        }
        Ok(state.unsent.get(&(directory, name.into())).cloned())
    }

    /// Must be called before a request that may add the name is sent.
    pub(crate) fn take(&self, directory: InodeId, name: &str) {
        lock(&self.state).take(directory, name);
    }

    /// Takes the name for a file that is sent later, if it is free. `make` gets the file's number.
    pub(crate) fn defer(
        &self,
        directory: InodeId,
        name: &str,
        make: impl FnOnce(InodeId) -> Arc<Node>,
    ) -> Option<Arc<Node>> {
        let mut state = lock(&self.state);
        if !state.is_free(directory, name) {
            return None;
        }
        let node = make(InodeId(state.numbers.next()?));
        state.take(directory, name);
        state.unsent.insert((directory, name.into()), node.clone());
        state.used_at = Instant::now();
        Some(node)
    }

    pub(crate) fn unsent(&self) -> Vec<Arc<Node>> {
        lock(&self.state).unsent.values().cloned().collect()
    }

    pub(crate) fn sent(&self, directory: InodeId, name: String) {
        lock(&self.state).unsent.remove(&(directory, name));
    }

    /// Like `take`, for a `Make` of this `kind`. Returns the count of numbers that it should ask for.
    pub(crate) fn take_for_make(&self, directory: InodeId, name: &str, kind: &Kind) -> u16 {
        let mut state = lock(&self.state);
        state.take(directory, name);
        let are_few = state.numbers.end - state.numbers.start < u64::from(NUMBERS / 2);
        if *kind == Kind::Directory && self.is_allowed && are_few { NUMBERS } else { 0 }
    }

    /// Records that the `count` numbers after that of `directory` are this mount's.
    pub(crate) fn add_numbers(&self, directory: InodeId, count: u16) {
        if count > 0 {
            lock(&self.state).numbers = directory.0 + 1..directory.0 + 1 + u64::from(count);
        }
    }

    /// Takes the outcome of a `Make` that was sent under `id`. Returns whether that is still the id.
    pub(crate) fn follow(&self, id: ReservationId, outcome: &Outcome, asked_at: Instant) -> bool {
        let mut state = lock(&self.state);
        if state.id != id {
            return false;
        }
        let has_changed = state.follow(outcome, asked_at);
        drop(state);
        if has_changed {
            self.changed.notify_one();
        }
        true
    }

    /// Waits until the reservation is recalled or idle. No name is free from then on. The caller must
    /// send the unsent files, and then call `replace`.
    pub(crate) async fn await_end(&self) {
        loop {
            let time_left = {
                let state = lock(&self.state);
                let idle_in = IDLE.saturating_sub(state.used_at.elapsed());
                state.until.map(|_| if state.is_ending { Duration::ZERO } else { idle_in })
            };
            match time_left {
                None => self.changed.notified().await,
                Some(Duration::ZERO) => return lock(&self.state).stop(),
                Some(time) => drop(timeout(time, self.changed.notified()).await),
            }
        }
    }

    /// Takes a new id. Returns the old one, which the master should release.
    pub(crate) fn replace(&self) -> ReservationId {
        let mut state = lock(&self.state);
        (state.until, state.is_ending) = (None, false);
        std::mem::replace(&mut state.id, ReservationId(random::u64()))
    }
}

impl State {
    fn is_free(&self, directory: InodeId, name: &str) -> bool {
        Some(Instant::now()) < self.until
            && self.names.get(&directory).is_some_and(|names| !names.contains(name))
    }

    fn take(&mut self, directory: InodeId, name: &str) {
        if let Some(names) = self.names.get_mut(&directory) {
            names.insert(name.into());
        }
    }

    fn stop(&mut self) {
        self.is_ending = true;
        self.names.clear();
    }

    /// Takes the outcome of a `Make`. Returns whether the reservation has begun or must end.
    fn follow(&mut self, outcome: &Outcome, asked_at: Instant) -> bool {
        let (now, was_active) = (Instant::now(), self.until.is_some());
        if self.is_ending || !outcome.is_granted {
            if was_active {
                self.stop();
            }
            return was_active;
        }
        if Some(now) >= self.until {
            // The master may have ended the reservation meanwhile, and begun it again.
            self.names.clear();
        }
        let made = outcome.stats.first().filter(|stat| stat.kind == Kind::Directory);
        self.names.extend(made.map(|stat| (stat.status.id, HashSet::new())));
        self.until = self.until.max(Some(asked_at + Duration::from_millis(RESERVATION_MS)));
        self.used_at = now;
        !was_active
    }
}

#[cfg(test)]
mod tests {
    use synod_fs_client::inode::Stat;

    use super::*;
    use crate::node::tests::{node, stat};

    #[tokio::test]
    async fn a_name_is_free_only_until_it_is_taken_or_the_reservation_ends() {
        let (reservation, directory) = (Reservation::new(true), InodeId(5));
        let mut made = Outcome::default();
        made.stats.push(Stat { kind: Kind::Directory, ..stat(5) });
        made.is_granted = true;
        // The test must not depend on the master's timeout.
        let asked_at = Instant::now() + Duration::from_hours(1);
        assert!(reservation.follow(reservation.id(), &made, asked_at));
        reservation.add_numbers(directory, 10);

        let defer =
            |name| reservation.defer(directory, name, |id| node(id.0)).map(|node| node.id.0);
        assert_eq!(["a", "a", "b"].map(defer), [Some(6), None, Some(7)]);
        assert_eq!(reservation.look_up(directory, "c").err(), Some(Errno::ENOENT));

        reservation.await_end().await;
        assert_eq!(reservation.unsent().len(), 2);
        assert!(!reservation.follow(reservation.replace(), &made, asked_at));
        assert!(!reservation.is_free(directory, "c"));
    }
}
