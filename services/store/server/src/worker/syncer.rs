//! The thread that syncs batches, so that the worker can run the next ones meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};

use synod_engine::TaskId;
use synod_runtime::EngineHandle;
use synod_store_core::{Done, Store};

use crate::tables::PendingSync;

/// The result of a batch that has run.
#[derive(Default)]
pub(super) struct Ran {
    /// `None` if the replica is out of service.
    pub(super) done: Option<Done>,
    /// `None` if the batch has left nothing to sync.
    pub(super) sync: Option<PendingSync>,
}

/// Passes results to the engine in their order, each after its sync. Dropping it ends the thread.
pub(super) struct Syncer {
    engine: EngineHandle<Store>,
    results: Sender<(TaskId, Ran)>,
    /// Number of results that the thread has yet to pass on.
    waiting: Arc<AtomicUsize>,
}

impl Syncer {
    pub(super) fn start(engine: &EngineHandle<Store>) -> io::Result<Self> {
        let (results, receiver) = mpsc::channel();
        let syncer = Self { engine: engine.clone(), results, waiting: Arc::default() };
        let (engine, waiting) = (engine.clone(), syncer.waiting.clone());
        let thread = std::thread::Builder::new().name("store-sync".into());
        thread.spawn(move || run(&receiver, &engine, &waiting))?;
        Ok(syncer)
    }

    pub(super) fn finish(&self, id: TaskId, mut ran: Ran) {
        // Reads of synced rows need no other thread.
        if ran.sync.is_none() && self.waiting.load(Ordering::Acquire) == 0 {
            return self.engine.done(id, ran.done);
        }

        if let Some(done) = ran.done.as_mut().filter(|_| ran.sync.is_some()) {
            self.engine.done(id, Some(done.take_preview()));
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.results.send((id, ran)).expect("the thread runs until this sender is dropped");
    }
}

fn run(results: &Receiver<(TaskId, Ran)>, engine: &EngineHandle<Store>, waiting: &AtomicUsize) {
    while let Ok(first) = results.recv() {
        let mut group = Vec::from_iter([first].into_iter().chain(results.try_iter()));

        // The newest sync goes first, because it covers the others. The worker reports a failure.
        for (_, ran) in group.iter_mut().rev() {
            if ran.sync.as_ref().is_some_and(|sync| sync.wait().is_err()) {
                ran.done = None;
            }
        }
        for (id, ran) in group {
            engine.done(id, ran.done);
            waiting.fetch_sub(1, Ordering::Release);
        }
    }
}
