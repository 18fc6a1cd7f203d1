//! The way from other tasks to a connection: messages for its client, and orders.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::budget::{Budget, Charge, FREE_BYTES};

/// A client that is this far behind with its messages is closed, as by Redis's default.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// The reply with which `CLIENT UNBLOCK` ends a wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unblock {
    Timeout,
    Error,
}

/// An encoded message. Its receivers share it, so it counts once however many they are.
pub(crate) struct Message {
    bytes: Box<[u8]>,
    _charge: Charge,
}

impl Message {
    pub(crate) fn new(bytes: Vec<u8>, budget: &Arc<Budget>) -> Arc<Self> {
        let charge = budget.hold(bytes.len() + 2 * size_of::<Self>());
        Arc::new(Self { bytes: bytes.into(), _charge: charge })
    }
}

struct Backlog {
    messages: VecDeque<Arc<Message>>,
    /// The part of the first message that the connection has taken.
    taken_bytes: usize,
    waiting_bytes: usize,
    /// The memory of the queue itself.
    charge: Charge,
}

pub(crate) struct Mailbox {
    pub(crate) budget: Arc<Budget>,
    backlog: Mutex<Backlog>,
    pub(crate) has_messages: Notify,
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
    pub(crate) fn new(budget: &Arc<Budget>) -> Self {
        Self {
            budget: budget.clone(),
            backlog: Mutex::new(Backlog {
                messages: VecDeque::new(),
                taken_bytes: 0,
                waiting_bytes: 0,
                charge: budget.charge(),
            }),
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
    pub(crate) fn send(&self, message: &Arc<Message>) {
        let Backlog { messages, waiting_bytes, charge, .. } = &mut *lock(&self.backlog);
        let is_small = *waiting_bytes + message.bytes.len() <= FREE_BYTES;
        let fits =
            is_small || (*waiting_bytes <= MAX_WAITING_BYTES && self.budget.is_below_ceiling(0));
        if fits && !self.is_closed.load(Ordering::Relaxed) {
            messages.push_back(message.clone());
            *waiting_bytes += message.bytes.len();
            charge.force(messages.capacity() * size_of::<Arc<Message>>());
            self.has_messages.notify_one();
        } else {
            self.close();
        }
    }

    /// Copies waiting messages until `out` has `full_bytes`. The last may then be incomplete, so
    /// the caller must write no reply before a call has left `out` shorter than that.
    pub(crate) fn take(&self, out: &mut Vec<u8>, full_bytes: usize) {
        let Backlog { messages, taken_bytes, waiting_bytes, charge } = &mut *lock(&self.backlog);
        while let Some(message) = messages.front() {
            let rest = &message.bytes[*taken_bytes..];
            let count = rest.len().min(full_bytes.saturating_sub(out.len()));
            out.extend_from_slice(&rest[..count]);
            *waiting_bytes -= count;
            if count < rest.len() {
                *taken_bytes += count;
                return;
            }
            *taken_bytes = 0;
            messages.pop_front();
        }
        messages.shrink_to(16);
        charge.force(0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.backlog).messages.is_empty()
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
