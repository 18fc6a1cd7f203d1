//! The local user of an engine that runs by itself.

use synod_engine::{Engine, Instant, NodeId, TaskId};

use crate::host::Host;

/// Receives an engine's events and tasks. Runs on the core's thread and must not block.
pub trait User<E: Engine>: Send + 'static {
    fn told(&mut self, event: E::Event);

    /// Starts a task. Run it on another thread, and report when it is
    /// [done](crate::EngineHandle::done). Aborted tasks still run to their end.
    fn start_task(&mut self, id: TaskId, task: E::Task) {
        unreachable!("the user of an engine with tasks starts them, but not {id}: {task:?}");
    }

    /// Observes a message or record. Calls come in the order of the events.
    fn saw(&mut self, sight: Sight<'_, E>) {
        let _ = sight;
    }

    /// Whether a solo node stops once a peer refuses it for having lost its directory. An engine
    /// that needs no majority must stop, or it would act alone beside the others.
    fn stops_when_refused(&self) -> bool {
        false
    }

    /// Called after the core has handled all pending inputs and performed their effects.
    fn settled(&mut self, now: Instant, host: &Host<E>) {
        let _ = (now, host);
    }
}

/// Ignores all events.
impl<E: Engine> User<E> for () {
    fn told(&mut self, _: E::Event) {}
}

/// An observable event of a running node.
pub enum Sight<'a, E: Engine> {
    /// The engine is about to receive a message, from a peer or from itself.
    Heard { from: NodeId, message: &'a E::Message },
    /// A message is sent to a peer. Earlier records are durable, unless it was sent with
    /// `When::Now`.
    Said { to: NodeId, message: &'a E::Message },
    /// A record is being written. Held effects wait for it.
    Persisted(&'a E::Record),
}
