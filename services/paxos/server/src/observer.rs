//! The node's local user, which observes the engine and forwards its activity to listeners.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use synod_engine::{Engine, Instant, Token};
use synod_io::clock;
use synod_io::sync::lock;
use synod_paxos::basic::{Attempt, Event, Paxos, Timer, View};
use synod_runtime::host::Host;
use synod_runtime::solo::{Sight, User};
use tokio::sync::mpsc;

use crate::seen::{Seen, What};

/// Maximum number of events queued for a listener. A listener that falls further behind is dropped.
const MAX_QUEUED_EVENTS: usize = 4_096;

/// A node's listeners and its latest state.
#[derive(Default)]
pub(crate) struct Subscribers {
    listeners: Mutex<Vec<mpsc::Sender<Seen>>>,
    view: Mutex<Option<View>>,
    tokens: AtomicU64,
}

impl Subscribers {
    /// Subscribes to all events from now on.
    pub(crate) fn listen(&self) -> mpsc::Receiver<Seen> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        lock(&self.listeners).push(sender);
        receiver
    }

    /// Allocates a unique request token.
    pub(crate) fn token(&self) -> Token {
        Token(self.tokens.fetch_add(1, Ordering::Relaxed))
    }

    /// The node's latest state; `None` before it has started.
    pub(crate) fn view(&self) -> Option<View> {
        lock(&self.view).clone()
    }

    /// Sends an event to all listeners, and drops those that are closed or too far behind.
    fn publish(&self, seen: &Seen) {
        lock(&self.listeners).retain(|listener| listener.try_send(seen.clone()).is_ok());
    }
}

/// Collects the engine's activity and publishes it to the listeners.
pub(crate) struct Observer {
    node: u64,
    subscribers: Arc<Subscribers>,
    /// Events collected since the node last settled.
    pending: Vec<What>,
    is_backing_off: bool,
}

impl Observer {
    pub(crate) fn new(node: u64, subscribers: Arc<Subscribers>) -> Self {
        Self { node, subscribers, pending: Vec::new(), is_backing_off: false }
    }

    /// Records an event, with the delay, when the proposer begins to back off.
    fn record_backoff(&mut self, now: Instant, view: &View, host: &Host<Paxos>) {
        let is_backing_off = view.attempt == Some(Attempt::Delayed);
        let before = std::mem::replace(&mut self.is_backing_off, is_backing_off);
        if is_backing_off
            && !before
            && let Some(end) = host.due(Timer::Retry)
        {
            let for_us = u64::try_from(end.since(now).as_micros()).unwrap_or(u64::MAX);
            self.pending.push(What::GivesWay { for_us });
        }
    }
}

impl User<Paxos> for Observer {
    fn told(&mut self, event: Event) {
        self.pending.push(match event {
            Event::Chosen { value, own } => {
                What::Chosen { value, own: own.into_iter().map(|token| token.0).collect() }
            }
            Event::Refused { token, refusal } => {
                What::Refused { token: token.0, why: refusal.to_string() }
            }
        });
    }

    fn saw(&mut self, sight: Sight<'_, Paxos>) {
        let what = match sight {
            Sight::Heard { from, message } => {
                What::Heard { from: from.0, message: message.clone() }
            }
            Sight::Said { to, message } => {
                if let Some(What::Said { to: others, message: same }) = self.pending.last_mut()
                    && same == message
                {
                    return others.push(to.0);
                }
                What::Said { to: vec![to.0], message: message.clone() }
            }
            Sight::Persisted(record) => What::Wrote(record.clone()),
        };
        self.pending.push(what);
    }

    fn settled(&mut self, now: Instant, host: &Host<Paxos>) {
        let view = host.engine().view();
        self.record_backoff(now, &view, host);
        *lock(&self.subscribers.view) = Some(view);
        // The wall-clock time is only for display.
        let at_us = clock::now_us();
        for what in self.pending.drain(..) {
            self.subscribers.publish(&Seen { at_us, node: self.node, what });
        }
    }
}
