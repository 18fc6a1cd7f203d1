//! The apply thread's side of [`InteractiveDuties`]: moves inputs and outputs between the duties and
//! the queues of the current session.
//!
//! Next: [`crate::api::duties`], the server's side.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use synod_consensus::StateMachine;
use synod_engine::Instant;
use synod_replica::{Confirmation, Duties, Effect, InteractiveDuties, Outbox, Replica, Round, Run};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tracing::warn;

use crate::api::duties::{Offer, Waker};
use crate::{DutiesSender, DutiesSession};

/// The requests of a group's duties for the log.
pub(crate) struct DutyRequests {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) confirm: Option<Round>,
    /// Decides whether a command may use the disk reserve. `None` if the duties are exempt from all
    /// limits.
    pub(crate) uses_reserve: Option<fn(&[u8]) -> bool>,
}

impl DutyRequests {
    pub(crate) fn new<S: StateMachine, D: Duties<S>>() -> Self {
        let uses_reserve =
            (!D::USES_DISK_RESERVE).then_some(S::uses_disk_reserve as fn(&[u8]) -> bool);
        Self { commands: Vec::new(), confirm: None, uses_reserve }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.confirm.is_none()
    }
}

/// The connection of interactive duties, with the types of their input and output erased.
pub(crate) trait Port<S: StateMachine, D: Duties<S>>: Send {
    /// Records the result of a leadership confirmation.
    fn confirmed(&mut self, now: Instant, confirmation: Confirmation);

    /// Delivers the queued inputs, runs the duties and releases their outputs. Returns the time of
    /// the next call.
    fn attend(
        &mut self,
        replica: &mut Replica<S, D>,
        now: Instant,
        waker: &Arc<Waker>,
        requests: &mut DutyRequests,
    ) -> Option<Instant>;
}

/// A [`Port`] for inputs `I` and outputs `O`.
pub(crate) struct Channels<I, O> {
    outbox: Outbox<O>,
    offers: watch::Sender<Offer<I, O>>,
    current: Option<Queues<I, O>>,
}

/// The queues of one run. Dropping them ends the session.
struct Queues<I, O> {
    run: Run,
    inputs: mpsc::Receiver<I>,
    outputs: mpsc::Sender<O>,
}

impl<I, O> Channels<I, O> {
    pub(crate) fn new(offers: watch::Sender<Offer<I, O>>) -> Self {
        Self { outbox: Outbox::default(), offers, current: None }
    }
}

impl<S, D> Port<S, D> for Channels<D::Input, D::Output>
where
    S: StateMachine,
    D: InteractiveDuties<S, Input: Send, Output: Send>,
{
    fn confirmed(&mut self, now: Instant, confirmation: Confirmation) {
        self.outbox.confirmed(now, confirmation);
    }

    fn attend(
        &mut self,
        replica: &mut Replica<S, D>,
        now: Instant,
        waker: &Arc<Waker>,
        requests: &mut DutyRequests,
    ) -> Option<Instant> {
        let Self { outbox, offers, current } = self;
        waker.reset();
        if let Some(Queues { run, inputs, outputs }) = current {
            // The server has dropped its session. Only a new run offers it another.
            if outputs.is_closed() {
                replica.restart_duties(*run);
            }
            // An input beyond this limit was queued after the reset, so its sender wakes the duties.
            for input in std::iter::from_fn(|| inputs.try_recv().ok()).take(D::MAX_INPUTS) {
                // A refusal means that the run has ended, which is reported below.
                replica.receive(*run, input).ok();
            }
        }

        let mut failed = None;
        let next = outbox.attend(replica, now, |effect| match effect {
            Effect::Propose(command) => requests.commands.push(command),
            Effect::Confirm(round) => requests.confirm = Some(round),
            Effect::Started(run) => {
                let (sender, inputs) = mpsc::channel(D::MAX_INPUTS);
                let (outputs, receiver) = mpsc::channel(D::MAX_OUTPUTS);
                *current = Some(Queues { run, inputs, outputs });
                let sender = DutiesSender { inputs: sender, waker: waker.clone() };
                let session = DutiesSession { epoch: run.epoch(), sender, outputs: receiver };
                offers.send_replace(Mutex::new(Some(session)));
            }
            Effect::Output(output) => {
                let Some(queues) = current else { return };

                // The apply thread must not wait for the server.
                let Err(error) = queues.outputs.try_send(output) else { return };
                if let TrySendError::Full(_) = error {
                    warn!("the server does not take the outputs of the duties; they are restarted");
                }
                // The session ends here, since a later output would follow a gap.
                failed = current.take().map(|queues| queues.run);
            }
            Effect::Ended => {
                *current = None;
                offers.send_replace(Mutex::new(None));
            }
        });

        // The new run starts in the next call, which no other input may trigger.
        if let Some(run) = failed {
            replica.restart_duties(run);
            waker.wake();
        }
        next
    }
}
