//! The way from a member's thread to its user. Events go in batches: to wake a thread costs more than many events do.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_multicast::Event;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::config::Error;

/// Room comes back batch by batch, so none takes all of it.
const MAX_BATCH: usize = 256;

/// What a member is told, in order.
pub struct Events {
    batches: mpsc::Receiver<Batch>,
    batch: Batch,
}

#[derive(Default)]
struct Batch {
    events: VecDeque<Result<Event, Error>>,
    room: Option<OwnedSemaphorePermit>,
}

/// The other end.
pub(crate) struct Teller {
    batches: mpsc::Sender<Batch>,
    room: Arc<Semaphore>,
}

/// A way on which so many events may wait.
pub(crate) fn channel(max_queued: usize) -> (Teller, Events) {
    // Each batch takes room, but for the last.
    let (sender, batches) = mpsc::channel(max_queued + 1);
    let room = Arc::new(Semaphore::new(max_queued));
    (Teller { batches: sender, room }, Events { batches, batch: Batch::default() })
}

impl Events {
    /// The next one; none when the member has left. An error is the last: the member takes part no more.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        if self.batch.events.is_empty() {
            self.batch = self.batches.recv().await?;
        }
        self.take()
    }

    /// The same, for programs without an async runtime.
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

impl Teller {
    /// Gives events away, as long as there is room.
    pub(crate) fn tell(&self, untold: &mut VecDeque<Event>) {
        while let count @ 1.. = untold.len().min(self.room.available_permits()).min(MAX_BATCH) {
            let room = self.room.clone().try_acquire_many_owned(count as u32).ok();
            self.send(Batch { events: untold.drain(..count).map(Ok).collect(), room });
        }
    }

    /// Gives the last ones away, whatever room there is.
    pub(crate) fn tell_last(&self, events: VecDeque<Result<Event, Error>>) {
        if !events.is_empty() {
            self.send(Batch { events, room: None });
        }
    }

    /// Waits until there is room.
    pub(crate) async fn room(&self) {
        drop(self.room.acquire().await);
    }

    fn send(&self, batch: Batch) {
        // It fails if nobody wants to know.
        self.batches.try_send(batch).ok();
    }
}
