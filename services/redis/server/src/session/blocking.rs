//! Commands that wait for a key of a shard. The write that fills the key also runs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Blocked, Now, Protocol, Reply};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::data::common_slot;
use super::{Forwarding, Refusal, Session};
use crate::client::{Interruption, deadline};
use crate::plain::borrow;
use crate::replication::Ticket;
use crate::shard::{Shard, ShardState};

/// Interval between checks whether the shard still serves the keys.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Size of the replies after which a write stops running blocked commands. Otherwise one large item
/// could be copied for any number of clients at once.
const MAX_SERVED_BYTES: usize = 2 << 20;

/// The result for a blocked command whose key has changed.
enum Served {
    /// A reply, and the position that the replica must reach before it may leave.
    Reply(Vec<u8>, Option<Ticket>),
    /// The command has not run. Its connection repeats it with room for this many bytes.
    NeedsRoom(usize),
}

struct Waiter {
    command: &'static Command,
    args: Vec<Vec<u8>>,
    slot: u16,
    protocol: Protocol,
    sender: oneshot::Sender<Served>,
}

/// The blocked commands of one copy, in the order of their arrival.
#[derive(Default)]
pub(crate) struct Waiters {
    all: BTreeMap<u64, Waiter>,
    last: u64,
}

impl ShardState {
    /// Runs the blocked commands whose keys have changed.
    #[inline]
    pub(crate) fn serve_waiters(&mut self, now: Now) {
        let mut served_bytes = 0;
        let mut largest_bytes = 0;
        while !self.waiters.all.is_empty()
            && let Some(number) = self.keyspace.next_woken(now)
        {
            if served_bytes <= MAX_SERVED_BYTES {
                let bytes = self.retry(number, now);
                served_bytes += bytes;
                largest_bytes = bytes.max(largest_bytes);
            } else if let Some(waiter) = self.waiters.all.remove(&number) {
                self.keyspace.unblock(number);
                waiter.sender.send(Served::NeedsRoom(largest_bytes)).ok();
            }
        }
    }

    /// Runs a blocked command, and returns the size of its reply.
    fn retry(&mut self, number: u64, now: Now) -> usize {
        let Self { keyspace, replication, waiters } = self;
        let Some(waiter) = waiters.all.get(&number) else { return 0 };
        // A waiter that is dropped here tries again by itself, wherever its slot is then.
        let may_run =
            !waiter.sender.is_closed() && replication.admit(Some(waiter.slot), true).is_ok();
        let mut reply = Vec::new();
        let is_blocked = may_run && {
            let reply = &mut Reply::new(&mut reply, waiter.protocol);
            keyspace
                .attempt(
                    waiter.command,
                    &borrow(&waiter.args),
                    now,
                    reply,
                    &mut replication.effects,
                )
                .is_some()
        };
        let ticket = replication.commit();
        if is_blocked {
            return 0;
        }

        let reply_bytes = reply.len();
        keyspace.unblock(number);
        if let Some(waiter) = waiters.all.remove(&number).filter(|_| may_run) {
            waiter.sender.send(Served::Reply(reply, ticket)).ok();
        }
        reply_bytes
    }
}

/// Ends a wait when it is dropped, as when its client is killed.
struct Registration(Arc<Shard>, u64);

impl Drop for Registration {
    fn drop(&mut self) {
        let state = &mut *self.0.lock();
        state.keyspace.unblock(self.1);
        state.waiters.all.remove(&self.1);
    }
}

impl Session {
    /// Continues the command that has just found nothing to take.
    pub(crate) async fn wait_for_keys(&mut self, socket: &TcpStream, out: &mut Vec<u8>) {
        let Blocked { timeout_ms, args } = self.blocked.take().expect("the command has blocked");
        let (words, deadline) = (borrow(&args), deadline(timeout_ms));
        let command = Command::find(words[0]).expect("the command has run");
        let slot = common_slot(None, command, &words)
            .ok()
            .flatten()
            .expect("the command has run on one slot");
        let has_room = self.reserved_bytes > 0;
        self.mailbox.set_blocked(true);
        let ending = loop {
            let (sender, mut receiver) = oneshot::channel();
            let waiter =
                Waiter { command, args: args.clone(), slot, protocol: self.protocol, sender };
            let registration = match self.register(waiter) {
                Ok(registration) => Some(registration),
                // A client of the cluster port gets its reply as soon as there is a new primary.
                Err(Refusal::TryAgain | Refusal::Down) if self.forwarding == Forwarding::No => None,
                Err(refusal) => break Err(refusal),
            };
            let lost = async {
                loop {
                    sleep(CHECK_INTERVAL).await;
                    let shard = registration.as_ref().map(|registration| &registration.0);
                    if shard.is_none_or(|shard| {
                        shard.lock().replication.admit(Some(slot), false).is_err()
                    }) {
                        return;
                    }
                }
            };
            let (served, interruption) = tokio::select! {
                Ok(served) = &mut receiver => (Some(served), None),
                why = self.client.interruption(&words, deadline, socket) => (None, Some(why)),
                () = lost => (None, None),
                // Another client has taken the item. A long wait must not keep the room.
                () = std::future::ready(()), if has_room => (None, None),
            };

            // The command may have run until the registration ends.
            let shard = registration.map(|registration| registration.0.clone());
            let needed_bytes = match served.or_else(|| receiver.try_recv().ok()).zip(shard) {
                Some((Served::Reply(reply, ticket), shard)) => {
                    out.extend(reply);
                    self.held.extend(ticket.map(|ticket| (shard, ticket)));
                    break Ok(None::<Interruption>);
                }
                _ if interruption.is_some() => break Ok(interruption),
                Some((Served::NeedsRoom(bytes), _)) => bytes,
                None if has_room => 0,
                None => continue,
            };

            // The connection changes its reservation, and calls this function again.
            let left = deadline.map(|deadline| deadline - Instant::now());
            let timeout_ms = left.map_or(0, |left| left.as_millis() as u64 + 1);
            self.blocked = Some(Blocked { timeout_ms, args: args.clone() });
            self.needed_bytes = Some(needed_bytes);
            break Ok(None);
        };
        self.mailbox.set_blocked(false);
        match ending {
            Ok(None) => {}
            Ok(Some(why)) => self.interrupted(&why, out),
            Err(refusal) => {
                self.refuse(&self.host.view(), refusal, &mut Reply::new(out, self.protocol));
            }
        }
    }

    fn register(&self, waiter: Waiter) -> Result<Registration, Refusal> {
        let (view, slot) = (self.host.view(), waiter.slot);
        let shard = view.locate(slot)?;
        let state = &mut *shard.lock();
        state.replication.admit(Some(slot), true).map_err(|why| view.refusal(Some(slot), why))?;
        state.waiters.last += 1;
        let number = state.waiters.last;
        state.keyspace.block(number, waiter.command, &borrow(&waiter.args));
        state.waiters.all.insert(number, waiter);
        // The key may have been filled since the last attempt.
        state.retry(number, view.now);
        state.serve_waiters(view.now);
        Ok(Registration(shard.clone(), number))
    }
}
