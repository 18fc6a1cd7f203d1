//! Contains panics. That of a read fails only the read, in both modes. Any other that may have
//! changed the keys of the sharded mode stops that service on this node.

use std::panic::AssertUnwindSafe;

use synod_io::panic::{tolerate, tolerate_future};
use synod_redis_keyspace::Reply;
use tokio::sync::watch;

/// Whether a panic has hit the copies of a host. Clones share it, and it is never lowered.
#[derive(Clone, Default)]
pub(crate) struct PanicFlag(watch::Sender<bool>);

impl PanicFlag {
    pub(crate) fn raise(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn is_raised(&self) -> bool {
        *self.0.borrow()
    }

    pub(crate) async fn raised(&self) {
        self.0.subscribe().wait_for(|is_raised| *is_raised).await.expect("this is a sender");
    }

    /// Wraps a task that works on the copies. Its panic raises the flag, and the process goes on.
    pub(crate) fn guard<F: Future<Output = ()>>(
        &self,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let flag = self.clone();
        async move { tolerate_future(Box::pin(task)).await.unwrap_or_else(|| flag.raise()) }
    }
}

/// Runs a command that writes nothing. After a panic, an error replaces the unfinished reply.
pub(crate) fn run_read(reply: &mut Reply<'_>, read: &mut dyn FnMut(&mut Reply<'_>)) {
    let start = reply.position();
    if tolerate(AssertUnwindSafe(|| read(reply))).is_err() {
        reply.rewind(start);
        reply.error("ERR the command has met a bug; see the node's log");
    }
}

#[cfg(test)]
mod tests {
    use synod_redis_keyspace::Protocol;

    use super::*;

    #[test]
    fn an_error_replaces_only_the_reply_of_the_read_that_panics() {
        let mut out = b"+OK\r\n".to_vec();
        run_read(&mut Reply::new(&mut out, Protocol::Resp2), &mut |reply| {
            reply.integer(1);
            // This bypasses the hook, with which other tests of this program detect any panic.
            std::panic::resume_unwind(Box::new(()));
        });
        assert!(out.starts_with(b"+OK\r\n-ERR "));
    }
}
