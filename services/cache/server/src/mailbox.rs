//! The way from other tasks to a connection: messages for its client, and orders.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::limits::Charge;

/// A client that is this far behind with its messages is closed, as by Redis's default.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// The reply with which `CLIENT UNBLOCK` ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unblock {
    Timeout,
    Error,
}

#[derive(Debug)]
pub(crate) struct Mailbox {
    /// Encoded messages, and their share of the node's memory for connections.
    messages: Mutex<(Vec<u8>, Charge)>,
    pub(crate) has_messages: Notify,
    /// Whether the client has chosen RESP3.
    pub(crate) is_resp3: AtomicBool,
    pub(crate) is_blocked: AtomicBool,
    /// The index of the client's last command, and the node's uptime in seconds when that came.
    pub(crate) last_command: AtomicUsize,
    pub(crate) last_active_s: AtomicU64,
    unblock: Mutex<Option<Unblock>>,
    has_unblock: Notify,
    is_closed: AtomicBool,
    has_closed: Notify,
}

impl Mailbox {
    pub(crate) fn new(charge: Charge) -> Self {
        Self {
            messages: Mutex::new((Vec::new(), charge)),
            has_messages: Notify::new(),
            is_resp3: false.into(),
            is_blocked: false.into(),
            last_command: usize::MAX.into(),
            last_active_s: 0.into(),
            unblock: Mutex::default(),
            has_unblock: Notify::new(),
            is_closed: false.into(),
            has_closed: Notify::new(),
        }
    }

    /// Queues a message, or closes the connection. A client never misses one without noticing.
    pub(crate) fn send(&self, message: &[u8]) {
        let (waiting, charge) = &mut *lock(&self.messages);
        let fits = waiting.len() <= MAX_WAITING_BYTES && charge.set(waiting.len() + message.len());
        if fits && !self.is_closed.load(Ordering::Relaxed) {
            waiting.extend_from_slice(message);
            self.has_messages.notify_one();
        } else {
            self.close();
        }
    }

    /// Moves the waiting messages to `out`.
    pub(crate) fn take(&self, out: &mut Vec<u8>) {
        let (waiting, charge) = &mut *lock(&self.messages);
        out.extend_from_slice(&std::mem::take(waiting));
        charge.set(0);
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.has_closed.notify_one();
    }

    pub(crate) async fn closed(&self) {
        self.has_closed.notified().await;
    }

    /// Marks the start or the end of a wait. An order for an earlier wait is forgotten.
    pub(crate) fn set_blocked(&self, is_blocked: bool) {
        let mut order = lock(&self.unblock);
        self.is_blocked.store(is_blocked, Ordering::Relaxed);
        *order = None;
    }

    /// Returns whether the client was blocked.
    pub(crate) fn unblock(&self, how: Unblock) -> bool {
        let mut order = lock(&self.unblock);
        let is_blocked = self.is_blocked.swap(false, Ordering::Relaxed);
        if is_blocked {
            *order = Some(how);
            self.has_unblock.notify_one();
        }
        is_blocked
    }

    pub(crate) async fn unblocked(&self) -> Unblock {
        loop {
            if let Some(how) = lock(&self.unblock).take() {
                return how;
            }
            self.has_unblock.notified().await;
        }
    }
}
