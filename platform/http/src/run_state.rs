//! Whether a server listens, answers, and stops.

use std::sync::{Mutex, OnceLock};

use synod_io::sync::lock;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::readiness::PROBE_TIMEOUT;

/// A stop is final, and reaches later waiters too. A server answers until its thread proves otherwise.
#[derive(Default)]
pub(crate) struct RunState {
    /// The ports of the server's own listeners.
    ports: Mutex<Vec<u16>>,
    /// The thread that serves clients, once it does.
    thread: OnceLock<runtime::Handle>,
    is_stopping: watch::Sender<bool>,
}

impl RunState {
    pub(crate) fn add_port(&self, port: u16) {
        lock(&self.ports).push(port);
    }

    pub(crate) fn listens_at(&self, port: u16) -> bool {
        lock(&self.ports).contains(&port)
    }

    pub(crate) fn depend_on(&self, thread: runtime::Handle) {
        self.thread.get_or_init(|| thread);
    }

    /// Whether the thread that serves clients answers.
    pub(crate) async fn answers(&self) -> bool {
        // No thread is registered while the node starts.
        let Some(thread) = self.thread.get() else { return true };
        timeout(PROBE_TIMEOUT, thread.spawn(async {})).await.is_ok_and(|answer| answer.is_ok())
    }

    pub(crate) fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub(crate) fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.is_stopping.subscribe();
        async move {
            // Without a sender there is no server, which is as good as stopped.
            stopping.wait_for(|stopping| *stopping).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_server_answers_until_its_thread_ends_and_a_stop_reaches_later_waiters() {
        let state = RunState::default();
        assert!(state.answers().await && state.stopping().now_or_never().is_none());

        let thread = runtime::Builder::new_current_thread().build().unwrap();
        state.depend_on(thread.handle().clone());
        thread.shutdown_background();
        state.stop();
        assert!(!state.answers().await && state.stopping().now_or_never().is_some());
    }
}
