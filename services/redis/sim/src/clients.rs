//! Clients that raise numbers and take locks, and the checks on what they observe.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{NodeId, Violation, ensure};
use synod_sim::{ClientId, Workload};

use crate::keys::{KEYS, LOCK_MS, is_lock};
use crate::machine::{Front, Machine};
use crate::message::{Answer, Command};

type Outside<'a> = synod_sim::Outside<'a, Machine, Front>;

/// The time for which a client relies on a lock. The rest of its lifetime allows for fast clocks.
const LOCK_VALIDITY: Duration = Duration::from_millis(LOCK_MS * 9 / 10);

/// The runs in which the cache must keep acknowledged writes and locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Promise {
    /// The cache may lose plain writes, and locks only after a primary has announced a loss.
    Locks,
    /// The cache may lose writes only after a primary has announced a loss.
    UnlessAnnounced,
    Always,
}

/// A call without an answer.
struct Call {
    key: u8,
    command: Command,
    sent_at: Duration,
    /// The key's [`KeyState::floor`] when the call was sent.
    floor: u64,
}

#[derive(Clone, Copy)]
struct Grant {
    token: u64,
    granted_at: Duration,
    /// The end of the validity, or the time at which the holder began to release the lock.
    ends_at: Duration,
}

#[derive(Clone, Copy, Default)]
struct KeyState {
    /// The highest value that any answer has confirmed.
    floor: u64,
    grant: Option<Grant>,
    /// The host that clients believe to serve the key.
    route: Option<NodeId>,
    /// The time at which the latest successful write was sent.
    written_at: Option<Duration>,
}

/// Clients send at random intervals, without waiting for answers.
pub(crate) struct Clients {
    promise: Promise,
    has_announced_loss: Rc<Cell<bool>>,
    keys: [KeyState; KEYS as usize],
    calls: BTreeMap<u64, Call>,
    last_value: u64,
}

impl Clients {
    pub(crate) fn new(promise: Promise, has_announced_loss: Rc<Cell<bool>>) -> Self {
        let (keys, calls) = Default::default();
        Self { promise, has_announced_loss, keys, calls, last_value: 0 }
    }

    /// A key to which no write that was sent after `since` has succeeded.
    pub(crate) fn unwritten_key(&self, since: Duration) -> Option<u8> {
        (0..KEYS).find(|key| self.keys[usize::from(*key)].written_at < Some(since))
    }

    fn check(&mut self, call: &Call, before: u64, now: Duration) -> Result<(), Violation> {
        let Call { key, command, sent_at, floor } = *call;
        let state = &mut self.keys[usize::from(key)];
        if command != Command::Get {
            state.written_at = state.written_at.max(Some(sent_at));
        }
        match command {
            Command::Get | Command::Raise(_) => {
                let written = if let Command::Raise(value) = command { value } else { 0 };
                state.floor = state.floor.max(before).max(written);
                ensure(before >= floor, "No acknowledged write is lost", || {
                    format!("key {key} was {floor}, and a later command found {before}")
                })
            }
            Command::Lock(token) if before == 0 => {
                let grant = Grant { token, granted_at: now, ends_at: sent_at + LOCK_VALIDITY };
                let holder = state.grant.filter(|holder| now < holder.ends_at);
                if now < grant.ends_at {
                    state.grant = Some(grant);
                }
                // An answer that arrives after its lock has expired may stem from before the holder's.
                let rival =
                    holder.filter(|holder| now < grant.ends_at || holder.granted_at < sent_at);
                rival.map_or(Ok(()), |rival| {
                    let detail =
                        format!("lock {key} was granted to {token} while {} held it", rival.token);
                    Err(Violation { invariant: "A lock has one holder", detail })
                })
            }
            Command::Lock(_) | Command::Unlock(_) => Ok(()),
        }
    }
}

impl Workload<Machine, Front> for Clients {
    fn begin(&mut self, outside: &mut Outside<'_>) {
        outside.wake(ClientId(0), Duration::ZERO);
    }

    fn woken(&mut self, outside: &mut Outside<'_>, client: ClientId) {
        let (now, hosts) = (outside.now(), outside.nodes().len() as u64 - 1);
        let random = outside.rng();
        let key = random.below(KEYS.into()) as u8;
        let state = &mut self.keys[usize::from(key)];
        self.last_value += 1;
        let command = match &mut state.grant {
            Some(grant) if now < grant.ends_at && random.chance(150_000) => {
                grant.ends_at = now;
                Command::Unlock(grant.token)
            }
            _ if is_lock(key) => Command::Lock(self.last_value),
            _ if random.chance(400_000) => Command::Get,
            _ => Command::Raise(self.last_value),
        };
        // Some calls go to any host, so that clients also meet deposed primaries.
        let any = NodeId(random.between(1, hosts));
        let host = state.route.filter(|_| random.chance(750_000)).unwrap_or(any);
        let pause = random.duration(Duration::ZERO, Duration::from_millis(50));
        let call = outside.call(client, host, (key, command));
        self.calls.insert(call, Call { key, command, sent_at: now, floor: state.floor });
        outside.wake(client, pause);
    }

    fn answered(&mut self, outside: &mut Outside<'_>, _: ClientId, call: u64, answer: Answer) {
        let Some(call) = self.calls.remove(&call) else { return };
        let before = match answer {
            Answer::Was(before) => before,
            Answer::Refused(primary) => {
                let route = &mut self.keys[usize::from(call.key)].route;
                *route = primary.or(*route);
                return;
            }
        };
        if let Err(violation) = self.check(&call, before, outside.now()) {
            match self.promise {
                Promise::UnlessAnnounced if self.has_announced_loss.get() => {}
                Promise::Locks if !is_lock(call.key) || self.has_announced_loss.get() => {
                    outside.reached("write lost outside safe mode");
                }
                Promise::Locks | Promise::UnlessAnnounced | Promise::Always => {
                    outside.violated(violation);
                }
            }
        }
    }
}
