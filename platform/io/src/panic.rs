//! Lets code describe a panic in advance, for the panic hook of a server.
//!
//! That hook ends the process before the stack is unwound, so `catch_unwind` alone catches nothing
//! there. Without the hook, as in a program that embeds a node, this module changes nothing.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, UnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

type Explanation = Box<dyn Fn() -> String>;

static IS_POISON_FATAL: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_TOLERATED: Cell<bool> = const { Cell::new(false) };
    static EXPLANATION: Cell<Option<Explanation>> = const { Cell::new(None) };
}

/// Like [`catch_unwind`], and keeps a server running. Whatever `work` changes must be given up
/// after a panic, or be behind a lock of [`crate::sync`].
/// Errors: the payload of a panic.
pub fn tolerate<T>(work: impl FnOnce() -> T + UnwindSafe) -> std::thread::Result<T> {
    let before = IS_TOLERATED.replace(true);
    let result = catch_unwind(work);
    IS_TOLERATED.set(before);
    result
}

/// Like [`tolerate`], for a request or a connection. The output is `None` after a panic.
pub fn tolerate_future<F: Future + Unpin>(mut work: F) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |context| {
        let polled = tolerate(AssertUnwindSafe(|| Pin::new(&mut work).poll(context)));
        polled.map_or(Poll::Ready(None), |poll| poll.map(Some))
    })
}

/// Makes taking a poisoned lock of [`crate::sync`] a panic that is not tolerated.
pub fn make_poison_fatal() {
    IS_POISON_FATAL.store(true, Ordering::Relaxed);
}

#[cold]
pub(crate) fn report_poison() {
    if IS_POISON_FATAL.load(Ordering::Relaxed) {
        IS_TOLERATED.set(false);
        panic!("an earlier panic may have left shared data half changed");
    }
}

/// Whether this thread is within [`tolerate`].
pub fn is_tolerated() -> bool {
    IS_TOLERATED.get()
}

/// Keeps an explanation in force on this thread, until it is dropped.
pub struct Explained(Option<Explanation>);

/// Sets the text that goes with a panic on this thread. Do not hold the result across an `await`.
pub fn explain(explanation: impl Fn() -> String + 'static) -> Explained {
    Explained(EXPLANATION.replace(Some(Box::new(explanation))))
}

impl Drop for Explained {
    fn drop(&mut self) {
        EXPLANATION.set(self.0.take());
    }
}

/// Takes the text that goes with a panic on this thread.
pub fn take_explanation() -> Option<String> {
    // A destructor of another thread-local value may panic after this one is gone.
    EXPLANATION.try_with(Cell::take).ok().flatten().map(|explanation| explanation())
}
