//! The event queue from a member's thread to its user. Events go in batches, because waking a
//! thread costs more than many events do.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_multicast::Event;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::config::Error;

/// Maximum number of events in a batch. Capacity is released per batch, so one batch should not
/// take all of it.
const MAX_BATCH: usize = 256;

/// The ordered stream of a member's events.
pub struct Events {
    batches: mpsc::Receiver<Batch>,
    batch: Batch,
}

#[derive(Default)]
struct Batch {
    events: VecDeque<Result<Event, Error>>,
    room: Option<OwnedSemaphorePermit>,
}

pub(crate) struct EventSender {
    batches: mpsc::Sender<Batch>,
    room: Arc<Semaphore>,
}

pub(crate) fn channel(max_queued: usize) -> (EventSender, Events) {
    // Every batch except the final one holds at least one permit.
    let (sender, batches) = mpsc::channel(max_queued + 1);
    let room = Arc::new(Semaphore::new(max_queued));
    (EventSender { batches: sender, room }, Events { batches, batch: Batch::default() })
}

impl Events {
    /// The next event, or `None` after the member has left. An error is the last item: the member
    /// has stopped.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        if self.batch.events.is_empty() {
            self.batch = self.batches.recv().await?;
        }
        self.take()
    }

    /// A blocking version of `next`, for programs without an async runtime.
    pub fn wait(&mut self) -> Option<Result<Event, Error>> {
        if self.batch.events.is_empty() {
            self.batch = self.batches.blocking_recv()?;
        }
        self.take()
    }

    fn take(&mut self) -> Option<Result<Event, Error>> {
        let event = self.batch.events.pop_front();
        self.batch.room.take_if(|_| self.batch.events.is_empty());
        event
    }
}

impl EventSender {
    /// Moves events into the queue while it has room.
    pub(crate) fn push(&self, pending_events: &mut VecDeque<Event>) {
        while let count @ 1.. =
            pending_events.len().min(self.room.available_permits()).min(MAX_BATCH)
        {
            let room = self.room.clone().try_acquire_many_owned(count as u32).ok();
            self.send(Batch { events: pending_events.drain(..count).map(Ok).collect(), room });
        }
    }

    /// Queues the final events, regardless of the capacity.
    pub(crate) fn push_last(&self, events: VecDeque<Result<Event, Error>>) {
        if !events.is_empty() {
            self.send(Batch { events, room: None });
        }
    }

    /// Waits until there is room.
    pub(crate) fn room(&self) -> impl Future<Output = ()> + use<> {
        let room = self.room.clone();
        async move { drop(room.acquire().await) }
    }

    fn send(&self, batch: Batch) {
        // Sending fails only if `Events` was dropped.
        self.batches.try_send(batch).ok();
    }
}
