//! Prepares segments ahead of need.
//!
//! One segment is always ready after the current one. Rolling over is therefore cheap, and a full
//! disk is noticed while a whole segment is still writable. Segments are created on a background
//! thread, or inline when a test needs a fixed order.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use crate::pace::Activity;
use crate::segment::{Pool, Segment, Shared, is_full};

/// The threads on which segments are created, and read to copy their records forward.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Preparation {
    /// On background threads, while the log is written.
    Background,
    /// On the thread that syncs, so that all operations happen in a fixed order.
    Inline,
}

/// The prepared segments, and the producer of further ones.
pub(crate) struct Supply {
    ready: VecDeque<Segment>,
    /// The sequence number of the next segment to be made.
    next: u64,
    maker: Maker,
    shared: Arc<Shared>,
    /// The out-of-space error of the last attempt, until an attempt succeeds.
    failure: Option<String>,
}

enum Maker {
    Inline(Pool),
    Background {
        /// `None` once the log is closed.
        orders: Option<Sender<Order>>,
        made: Receiver<io::Result<Segment>>,
        /// Whether a segment is being created.
        pending: bool,
        thread: Option<JoinHandle<()>>,
    },
}

enum Order {
    Prepare(u64),
    Retire { sequence: u64, size_bytes: u64 },
    Remove { sequence: u64, size_bytes: u64 },
    KeepSpares(usize),
}

impl Supply {
    /// Creates a supply from prepared segments. `next` is the sequence number after the last of
    /// them.
    pub(crate) fn new(
        pool: Pool,
        ready: VecDeque<Segment>,
        next: u64,
        preparation: Preparation,
    ) -> io::Result<Self> {
        let shared = Arc::clone(&pool.shared);
        let maker = match preparation {
            Preparation::Inline => Maker::Inline(pool),
            Preparation::Background => {
                let (orders, orders_in) = channel();
                let (made_out, made) = channel();
                let thread = thread::Builder::new()
                    .name("wal-segments".to_owned())
                    .spawn(move || make(pool, &orders_in, &made_out))?;
                Maker::Background {
                    orders: Some(orders),
                    made,
                    pending: false,
                    thread: Some(thread),
                }
            }
        };
        Ok(Self { ready, next, maker, shared, failure: None })
    }

    /// Ensures that a segment is ready or being created. A full disk is not an error here.
    pub(crate) fn replenish(&mut self) -> io::Result<()> {
        // This runs in every sync, so it must not wait for the background thread.
        if let Maker::Background { made, pending, .. } = &mut self.maker
            && let Ok(result) = made.try_recv()
        {
            *pending = false;
            self.made(result)?;
        }

        if self.ready.is_empty() { self.order() } else { Ok(()) }
    }

    /// Returns the next segment, waiting for its creation if necessary.
    pub(crate) fn take(&mut self) -> io::Result<Segment> {
        let was_pending = matches!(self.maker, Maker::Background { pending: true, .. });
        if self.ready.is_empty() {
            self.make()?;
        }

        // An attempt that began earlier does not reflect the current free space.
        if self.ready.is_empty() && was_pending {
            self.make()?;
        }

        match self.ready.pop_front() {
            Some(segment) => Ok(segment),
            None => {
                let why = self.failure.clone().unwrap_or_default();
                Err(io::Error::new(io::ErrorKind::StorageFull, why))
            }
        }
    }

    /// Takes back a segment that is no longer needed.
    pub(crate) fn retire(&mut self, sequence: u64, size_bytes: u64) -> io::Result<()> {
        match &mut self.maker {
            Maker::Inline(pool) => pool.retire(sequence, size_bytes),
            Maker::Background { orders, .. } => {
                send(orders.as_ref(), Order::Retire { sequence, size_bytes })
            }
        }
    }

    /// Like `retire`, for a file that must not be reused.
    pub(crate) fn remove(&mut self, sequence: u64, size_bytes: u64) -> io::Result<()> {
        match &mut self.maker {
            Maker::Inline(pool) => pool.remove(sequence, size_bytes),
            Maker::Background { orders, .. } => {
                send(orders.as_ref(), Order::Remove { sequence, size_bytes })
            }
        }
    }

    /// Sets the maximum number of files kept for reuse.
    pub(crate) fn keep_spares(&mut self, most: usize) -> io::Result<()> {
        match &mut self.maker {
            Maker::Inline(pool) => pool.keep_spares(most),
            Maker::Background { orders, .. } => send(orders.as_ref(), Order::KeepSpares(most)),
        }
    }

    /// Makes further segments short, or of the usual length again.
    pub(crate) fn set_small(&self, is_small: bool) {
        self.shared.is_small.store(is_small, Ordering::Relaxed);
    }

    /// The activity by which new segments are paced.
    pub(crate) fn activity(&self) -> &Activity {
        &self.shared.activity
    }

    pub(crate) fn ready(&self) -> impl Iterator<Item = &Segment> {
        self.ready.iter()
    }

    pub(crate) fn ready_bytes(&self) -> u64 {
        self.ready.iter().map(|segment| segment.size_bytes).sum()
    }

    /// Whether the next segment could not be created for lack of space.
    pub(crate) fn is_short(&self) -> bool {
        self.ready.is_empty() && self.failure.is_some()
    }

    /// Bytes of all files of the log.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.shared.allocated_bytes.load(Ordering::Relaxed)
    }

    /// Waits for an attempt to make a segment.
    fn make(&mut self) -> io::Result<()> {
        self.order()?;
        if let Maker::Background { made, pending, .. } = &mut self.maker {
            let result = made.recv().unwrap_or_else(|_| {
                Err(io::Error::other("the thread that makes segments is gone"))
            });
            *pending = false;
            self.made(result)?;
        }
        Ok(())
    }

    fn order(&mut self) -> io::Result<()> {
        match &mut self.maker {
            Maker::Inline(pool) => {
                let result = pool.prepare(self.next);
                self.made(result)
            }
            // `next` advances only on success, so a second order would repeat its number.
            Maker::Background { pending: true, .. } => Ok(()),
            Maker::Background { orders, pending, .. } => {
                send(orders.as_ref(), Order::Prepare(self.next))?;
                *pending = true;
                Ok(())
            }
        }
    }

    fn made(&mut self, result: io::Result<Segment>) -> io::Result<()> {
        match result {
            Ok(segment) => {
                assert_eq!(segment.sequence, self.next, "segments are numbered without gaps");
                self.next += 1;
                self.ready.push_back(segment);
                self.failure = None;
                Ok(())
            }
            // The current segment may still have room. Only `take` turns this into an error.
            Err(error) if is_full(&error) => {
                self.failure = Some(error.to_string());
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

impl Drop for Supply {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Relaxed);
        if let Maker::Background { orders, thread, .. } = &mut self.maker {
            // Closing the channel ends the thread. It must not touch the directory after the log is
            // dropped, since another log may then open it.
            *orders = None;
            if let Some(thread) = thread.take() {
                // A panic there was reported when it happened.
                drop(thread.join());
            }
        }
    }
}

fn send(orders: Option<&Sender<Order>>, order: Order) -> io::Result<()> {
    orders
        .and_then(|orders| orders.send(order).ok())
        .ok_or_else(|| io::Error::other("the thread that makes segments is gone"))
}

fn make(mut pool: Pool, orders: &Receiver<Order>, made: &Sender<io::Result<Segment>>) {
    for order in orders {
        let done = match order {
            Order::Prepare(sequence) => pool.prepare(sequence).map(Some),
            Order::Retire { sequence, size_bytes } => {
                pool.retire(sequence, size_bytes).map(|()| None)
            }
            Order::Remove { sequence, size_bytes } => {
                pool.remove(sequence, size_bytes).map(|()| None)
            }
            Order::KeepSpares(most) => pool.keep_spares(most).map(|()| None),
        };

        // Retiring and limiting spares report only failures. The log sees them at a later sync.
        if let Some(made_or_failed) = done.transpose()
            && made.send(made_or_failed).is_err()
        {
            return;
        }
    }
}
