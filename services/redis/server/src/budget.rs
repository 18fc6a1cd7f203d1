//! Counts the memory of connections in the service's account for buffers, and lets them wait for room.
//!
//! A request does not announce its size, so connections wait for memory while they hold some. To
//! rule out a deadlock, one connection at a time has the *turn*: it may exceed the service's share
//! until its reply is sent. Memory that cannot wait is refused only at a higher *ceiling*.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_runtime::budget::{Account, Resource};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

/// Memory that each connection may use even if the budget is exhausted, so that large clients
/// cannot lock out small ones.
pub(crate) const FREE_BYTES: usize = 64 << 10;
/// Interval at which a waiting connection looks for room. The turn wakes it at once.
const ROOM_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which the holder of a turn waits for memory. Stalled clients are closed sooner.
const TURN_TIMEOUT: Duration = Duration::from_secs(15);

/// The right of one connection to exceed the service's share.
pub(crate) struct Turn {
    budget: Arc<Budget>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Turn {
    fn drop(&mut self) {
        // Whatever this connection still holds now counts with the others.
        self.budget.turn_bytes.store(0, Relaxed);
    }
}

/// The memory that the buffers of all connections of a service share.
pub(crate) struct Budget {
    account: Account,
    /// The holder of the turn can take this much, and the others together at most half as much.
    size_bytes: usize,
    turn: Arc<Semaphore>,
    /// The charge of the holder of the turn. If it were too high, the others could leave the holder no room.
    turn_bytes: AtomicUsize,
    forwarding_turn: Arc<Semaphore>,
}

impl Budget {
    pub(crate) fn new(account: Account, size_bytes: usize) -> Arc<Self> {
        let turn = || Arc::new(Semaphore::new(1));
        Arc::new(Self {
            account,
            size_bytes,
            turn: turn(),
            turn_bytes: 0.into(),
            forwarding_turn: turn(),
        })
    }

    /// Opens the empty charge of a connection.
    pub(crate) fn charge(self: &Arc<Self>) -> Charge {
        Charge { budget: self.clone(), bytes: 0, turn: None }
    }

    /// Counts all of `bytes`, whether they fit or not.
    pub(crate) fn hold(self: &Arc<Self>, bytes: usize) -> Charge {
        let mut charge = self.charge();
        charge.force(FREE_BYTES + bytes);
        charge
    }

    /// The sum of all charges.
    pub(crate) fn used_bytes(&self) -> usize {
        self.account.used(Resource::Buffers) as usize
    }

    /// The memory that connections may take without the turn.
    pub(crate) fn room_bytes(&self) -> usize {
        let own_bytes = (self.size_bytes / 2).saturating_sub(self.used_bytes());
        self.account.room(Resource::Buffers).min(own_bytes as u64) as usize
    }

    /// Whether a connection that waits for the turn may take `more_bytes` without it.
    fn fits_without_turn(&self, more_bytes: usize) -> bool {
        if more_bytes <= self.room_bytes() {
            return true;
        }

        // A slow reader of one large reply may hold the turn, and the whole share, for minutes. The
        // others keep the guaranteed part meanwhile.
        let others_bytes = self.used_bytes().saturating_sub(self.turn_bytes.load(Relaxed));
        let kept_bytes = self.account.guaranteed(Resource::Buffers).min(self.size_bytes as u64 / 8);
        self.turn.available_permits() == 0
            && (others_bytes + more_bytes) as u64 <= kept_bytes
            && self.is_below_ceiling(more_bytes)
    }

    pub(crate) fn is_below_ceiling(&self, more_bytes: usize) -> bool {
        self.used_bytes() + more_bytes <= self.size_bytes / 2 * 3
    }

    /// Waits for the turn to fetch a large reply from another host. With the ordinary turn, two
    /// hosts that fetch from each other would wait for each other.
    pub(crate) async fn forwarding_turn(&self) -> Option<OwnedSemaphorePermit> {
        let turn = self.forwarding_turn.clone().acquire_owned().await.ok();
        timeout(TURN_TIMEOUT, until(|| self.used_bytes() <= self.size_bytes / 2)).await.ok();
        turn
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(ROOM_INTERVAL).await;
    }
}

/// A part of the [`Budget`], which is returned when dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    /// The memory beyond [`FREE_BYTES`].
    bytes: usize,
    pub turn: Option<Turn>,
}

impl Charge {
    #[inline]
    fn growth(&self, bytes: usize) -> usize {
        bytes.saturating_sub(FREE_BYTES + self.bytes)
    }

    /// Covers `bytes`, whether they fit or not.
    #[inline]
    pub(crate) fn force(&mut self, bytes: usize) {
        let new = bytes.saturating_sub(FREE_BYTES);
        let old = std::mem::replace(&mut self.bytes, new);
        if self.turn.is_some() {
            self.budget.turn_bytes.store(new, Relaxed);
        }
        if new > old {
            self.budget.account.take(Resource::Buffers, (new - old) as u64);
        } else if new < old {
            self.budget.account.give_back(Resource::Buffers, (old - new) as u64);
        }
    }

    /// Covers `bytes` that cannot wait. Returns `false`, and changes nothing, at the ceiling.
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) -> bool {
        let growth = self.growth(bytes);
        let fits = growth == 0 || self.budget.is_below_ceiling(growth);
        if fits {
            self.force(bytes);
        }
        fits
    }

    /// Like [`set`](Self::set), but only within the service's share.
    pub(crate) fn set_within_share(&mut self, bytes: usize) -> bool {
        let growth = self.growth(bytes);
        (growth == 0 || growth <= self.budget.room_bytes()) && self.set(bytes)
    }

    /// Waits until the charge may be [set](Self::set) to `bytes`. Returns the turn if that is needed.
    pub(crate) fn wait(&mut self, bytes: usize) -> impl Future<Output = Option<Turn>> + use<> {
        let growth = self.growth(bytes);
        let budget = self.budget.clone();
        let held = self.turn.take();
        async move {
            let turn = match held {
                Some(turn) => turn,
                None => tokio::select! {
                    biased;
                    () = until(|| budget.fits_without_turn(growth)) => return None,
                    permit = budget.turn.clone().acquire_owned() => {
                        Turn { _permit: permit.ok()?, budget: budget.clone() }
                    }
                },
            };
            timeout(TURN_TIMEOUT, until(|| budget.is_below_ceiling(growth))).await.ok();
            (growth > budget.room_bytes()).then_some(turn)
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.force(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_modest_reply_does_not_wait_for_the_holder_of_the_turn() {
        let account = synod_runtime::budget::Budget::default().account("redis");
        let budget = Budget::new(account, 100 << 20);
        let mut slow = budget.charge();
        slow.turn = slow.wait(80 << 20).await;
        assert!(slow.turn.is_some() && slow.set(80 << 20));

        assert!(timeout(Duration::ZERO, budget.charge().wait(1 << 20)).await.is_ok());
        assert!(timeout(Duration::ZERO, budget.charge().wait(20 << 20)).await.is_err());
    }

    #[tokio::test]
    async fn the_others_cannot_take_the_room_that_the_next_holder_needs() {
        let account = synod_runtime::budget::Budget::default().account("redis");
        let budget = Budget::new(account, 100 << 20);
        let _others = budget.hold(50 << 20);
        let must_wait =
            async || timeout(Duration::ZERO, budget.charge().wait(1 << 20)).await.is_err();
        let mut holder = budget.charge();
        holder.turn = holder.wait(80 << 20).await;
        assert!(holder.set(80 << 20) && holder.set(0));
        assert!(must_wait().await);

        // The turn passes to a connection that has not run yet.
        assert!(holder.set(80 << 20));
        holder.turn = None;
        drop(holder);
        let _next = budget.turn.acquire().await;
        assert!(must_wait().await);
    }
}
