//! The server's side of [`InteractiveDuties`]: one session per run, with a bounded queue in each
//! direction.
//!
//! Next: [`crate::apply::duties_port`], the other side.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use synod_consensus::Epoch;
use synod_io::sync::lock;
use synod_replica::{InteractiveDuties, NotLeader};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};

use crate::api::groups::GroupSlot;
use crate::apply::duties_port::Channels;
use crate::core::inbox::{Control, Inbox};
use crate::startup::service::Empty;
use crate::{AnySeed, HostedDuties, HostedState, Reply};

impl AnySeed {
    /// Connects the caller to the group's [`InteractiveDuties`]. Without this call they get no
    /// inputs and are never flushed.
    ///
    /// Returns `None` if the seed was not made with the same types, or is already connected.
    pub fn connect_duties<S, R, D>(&mut self) -> Option<DutiesHandle<D::Input, D::Output>>
    where
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S> + InteractiveDuties<S, Input: Send, Output: Send>,
    {
        let service: &mut dyn Any = &mut *self.service;
        let empty =
            service.downcast_mut::<Empty<S, R, D>>().filter(|empty| empty.port.is_none())?;
        let (offers, receiver) = watch::channel(Mutex::new(None));
        empty.port = Some(Box::new(Channels::new(offers)));
        Some(DutiesHandle { offers: receiver })
    }
}

/// The session of the current run, until the server takes it.
pub(crate) type Offer<I, O> = Mutex<Option<DutiesSession<I, O>>>;

/// Yields a session whenever a group's duties start on this node. `I` and `O` are their input and
/// output.
pub struct DutiesHandle<I, O> {
    offers: watch::Receiver<Offer<I, O>>,
}

impl<I, O> DutiesHandle<I, O> {
    /// Waits for a run of the duties whose session was not taken yet. Returns `None` when the node
    /// has stopped. Safe to cancel.
    pub async fn next_session(&mut self) -> Option<DutiesSession<I, O>> {
        loop {
            let take = |offer: &Offer<I, O>| lock(offer).take();
            if let Some(session) = take(&self.offers.borrow_and_update()) {
                return Some(session);
            }
            self.offers.changed().await.ok()?;
        }
    }
}

/// The connection to one run of the duties. Dropping it restarts the duties if they still run.
pub struct DutiesSession<I, O> {
    pub(crate) epoch: Epoch,
    pub(crate) sender: DutiesSender<I>,
    pub(crate) outputs: mpsc::Receiver<O>,
}

impl<I, O> DutiesSession<I, O> {
    /// The epoch in which this node leads.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn sender(&self) -> DutiesSender<I> {
        self.sender.clone()
    }

    /// Waits for the next output. Returns `None` when the run has ended and all released outputs
    /// were received. Safe to cancel.
    pub async fn recv(&mut self) -> Option<O> {
        self.outputs.recv().await
    }

    /// Like [`recv`](Self::recv), but appends up to `limit` outputs and returns their number. Zero
    /// means that the run has ended, unless `limit` is zero.
    pub async fn recv_many(&mut self, outputs: &mut Vec<O>, limit: usize) -> usize {
        self.outputs.recv_many(outputs, limit).await
    }
}

impl<I, O> Drop for DutiesSession<I, O> {
    fn drop(&mut self) {
        self.outputs.close();
        self.sender.waker.wake();
    }
}

/// Sends inputs to one run of the duties. An input that is queued when the run ends is dropped.
pub struct DutiesSender<I> {
    pub(crate) inputs: mpsc::Sender<I>,
    pub(crate) waker: Arc<Waker>,
}

impl<I> Clone for DutiesSender<I> {
    fn clone(&self) -> Self {
        Self { inputs: self.inputs.clone(), waker: self.waker.clone() }
    }
}

impl<I> DutiesSender<I> {
    /// Queues an input, and waits while the queue is full.
    /// Errors: the run has ended. The input was not delivered.
    pub async fn send(&self, input: I) -> Result<(), NotLeader> {
        self.inputs.send(input).await.map_err(|_| NotLeader)?;
        self.waker.wake();
        Ok(())
    }

    /// Queues an input without waiting.
    /// Errors: the queue is full or the run has ended. The input was not delivered.
    pub fn try_send(&self, input: I) -> Result<(), InputRefused> {
        self.inputs.try_send(input).map_err(|error| match error {
            TrySendError::Full(_) => InputRefused::Busy,
            TrySendError::Closed(_) => InputRefused::NotLeader,
        })?;
        self.waker.wake();
        Ok(())
    }

    pub async fn ended(&self) {
        self.inputs.closed().await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InputRefused {
    /// The run of the duties has ended.
    #[error("{NotLeader}")]
    NotLeader,
    #[error("the input queue of the leader's duties is full; nothing was changed, try again")]
    Busy,
}

/// Asks the core to schedule a group's duties. At most one request is pending.
pub(crate) struct Waker {
    slot: GroupSlot,
    inbox: Arc<Inbox>,
    is_pending: AtomicBool,
}

impl Waker {
    pub(crate) fn new(slot: GroupSlot, inbox: Arc<Inbox>) -> Self {
        Self { slot, inbox, is_pending: AtomicBool::new(false) }
    }

    pub(crate) fn wake(&self) {
        if !self.is_pending.swap(true, Ordering::AcqRel) {
            let attend = Control::Attend { slot: self.slot };
            self.inbox.control(attend);
        }
    }

    /// Allows the next request. Call it before the queues are read, so that no input is missed.
    pub(crate) fn reset(&self) {
        self.is_pending.swap(false, Ordering::AcqRel);
    }
}
