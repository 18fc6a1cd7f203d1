//! Clients that append to keys and read them in the background, and record their history.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use synod_check::Operation;
use synod_check::registers::{Input, Output};
use synod_cli::exit::Result;
use synod_client::{KvClient, Options, WriteError};
use synod_io::sync::lock;
use tokio::task::JoinSet;

use crate::demo::cannot;

pub(crate) const KEYS: [&str; 2] = ["x", "y"];

/// Pause of a client between its calls, which leaves processor time to the nodes.
const PAUSE: Duration = Duration::from_millis(20);
/// Timeout of a call. It outlasts an election.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) type History = Vec<Operation<Input, Output>>;

/// The clients stop after their current calls when this value is dropped.
pub(crate) struct Load {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    history: Mutex<History>,
    is_stopping: AtomicBool,
    begin: Instant,
}

impl Load {
    pub(crate) fn start(addresses: &[String], clients: u64) -> Result<Self> {
        let runtime = synod_io::task::runtime().map_err(cannot("start the clients"))?;
        let (history, is_stopping) = Default::default();
        let shared = Arc::new(Shared { history, is_stopping, begin: Instant::now() });

        let mut tasks = JoinSet::new();
        for client in 0..clients {
            let kv = runtime.block_on(KvClient::connect(addresses, Options::default()))?;
            let work = shared.clone().run_client(client, kv.with_timeout(TIMEOUT));
            tasks.spawn_on(work, runtime.handle());
        }
        let thread = thread::spawn(move || drop(runtime.block_on(tasks.join_all())));
        Ok(Self { shared, thread: Some(thread) })
    }

    /// The number of calls that have been answered.
    pub(crate) fn answered(&self) -> usize {
        lock(&self.shared.history).iter().filter(|operation| operation.returned.is_some()).count()
    }

    /// Waits for the calls in flight. The times of the history are in microseconds.
    pub(crate) fn finish(mut self) -> History {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
        std::mem::take(&mut lock(&self.shared.history))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    async fn run_client(self: Arc<Self>, client: u64, kv: KvClient) {
        let now = || self.begin.elapsed().as_micros() as u64;
        for number in (0..).take_while(|_| !self.is_stopping.load(Ordering::Relaxed)) {
            let key = KEYS[(client as usize + number / 2) % KEYS.len()];
            let invoked = now();

            // A call that certainly had no effect is no part of the history.
            let operation = if number % 2 == 0 {
                // With unique values, each read shows which appends came before it.
                let value = format!("[{client}.{number}]");
                let input = Input::Append { key: key.into(), value: value.clone().into() };
                let written = Output::Written { revision: None };
                match kv.append(key, value).await {
                    Ok(_) => Some(Operation::returned(client, invoked..=now(), input, written)),
                    Err(WriteError::Unknown(_)) => Some(Operation::unknown(client, invoked, input)),
                    Err(WriteError::NotDone(_)) => None,
                }
            } else {
                kv.get(key).await.ok().map(|entry| {
                    let found =
                        Output::Value { value: entry.map(|entry| entry.value), revision: None };
                    Operation::returned(
                        client,
                        invoked..=now(),
                        Input::Get { key: key.into() },
                        found,
                    )
                })
            };
            lock(&self.history).extend(operation);
            tokio::time::sleep(PAUSE).await;
        }
    }
}
