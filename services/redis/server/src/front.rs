//! The parts of a node that its connections share, in either mode.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use synod_http::{ConnectionSlots, HttpServer, Protocol, Security, SlotLimits};
use synod_io::capacity::own_memory_bytes;
use synod_runtime::Health;
use synod_runtime::budget::Account;

use crate::budget::Budget;
use crate::client::{ClientInfo, Observers, Passwords};
use crate::counters::Counters;
use crate::limits::Limits;
use crate::subscribers::Subscribers;
use crate::threads::DataThreads;

/// Time after which the connections of a vanished client are closed.
const SILENCE_MS: u64 = 60_000;

pub(crate) struct FrontOptions {
    /// The service's name in permissions.
    pub service: &'static str,
    pub security: Arc<Security>,
    pub passwords: Passwords,
    /// The number of data threads. 0 chooses it by the number of cores.
    pub threads: usize,
    /// Maximum number of connections at all of the service's ports together.
    pub max_connections: usize,
    pub limits: Limits,
    /// The service's part of the node's resources.
    pub account: Account,
    /// The owner of the node's file descriptors.
    pub http: Option<HttpServer>,
}

/// Counters since the node's start.
#[derive(Default, Debug)]
pub(crate) struct Stats {
    pub connections: AtomicU64,
    /// Connections that were refused because all slots were taken.
    pub refused_connections: AtomicU64,
    /// Connections that were closed for a malformed request or an exceeded limit.
    pub dropped_connections: AtomicU64,
    pub commands: AtomicU64,
    /// Requests that were answered with `MOVED`.
    pub redirects: AtomicU64,
    /// Requests that found no primary or no leader in time.
    pub unavailable: AtomicU64,
    /// The most memory that the keys were seen to take.
    peak_bytes: AtomicU64,
}

impl Stats {
    /// Records the memory of the keys, and returns its peak.
    pub(crate) fn note_memory(&self, used_bytes: u64) -> u64 {
        self.peak_bytes.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes)
    }

    /// The name, description and value of the counters that both modes have.
    pub(crate) fn rows(&self) -> [(&'static str, &'static str, u64); 5] {
        [
            ("commands", "Requests that were received", &self.commands),
            (
                "unavailable",
                "Requests that found no primary or no leader in time",
                &self.unavailable,
            ),
            ("connections", "Connections that were accepted", &self.connections),
            (
                "refused_connections",
                "Connections beyond max_connections",
                &self.refused_connections,
            ),
            (
                "dropped_connections",
                "Connections that broke the protocol or a limit",
                &self.dropped_connections,
            ),
        ]
        .map(|(name, help, counter)| (name, help, counter.load(Ordering::Relaxed)))
    }
}

pub(crate) struct Front {
    pub service: &'static str,
    pub security: Arc<Security>,
    pub passwords: Passwords,
    /// The verdict on the service.
    pub health: Health,
    /// The node's server. Absent in tests without a node.
    pub http: Option<HttpServer>,
    pub stats: Stats,
    pub counters: Counters,
    /// The memory that the process may use, if that is known.
    pub system_bytes: Option<usize>,
    pub budget: Arc<Budget>,
    pub limits: Limits,
    /// The open connections, by their ids.
    pub clients: Mutex<BTreeMap<u64, ClientInfo>>,
    pub subscribers: Mutex<Subscribers>,
    pub observers: Observers,
    /// The limits of Redis's compact encodings that clients have set.
    pub encoding_limits: Mutex<BTreeMap<&'static str, String>>,
    pub threads: DataThreads,
    pub max_connections: usize,
    pub started: Instant,
    /// Chosen at random at each start.
    pub run_id: u64,
    slots: Arc<ConnectionSlots>,
}

impl Front {
    /// Starts the data threads.
    pub(crate) fn start(options: FrontOptions) -> io::Result<Arc<Self>> {
        let FrontOptions {
            service,
            security,
            passwords,
            threads,
            max_connections,
            limits,
            account,
            http,
        } = options;
        let max = u32::try_from(max_connections).unwrap_or(u32::MAX);
        let slots = ConnectionSlots::new(SlotLimits {
            max,
            min_rest_ms: 1_000,
            patience_ms: 0,
            silence_ms: SILENCE_MS,
        });
        let health = http.as_ref().map(|http| http.health_of(service)).unwrap_or_default();
        if let Some(http) = &http {
            http.share_descriptors(service, &slots);
        }
        let front = Arc::new(Self {
            slots,
            health,
            http,
            stats: Stats::default(),
            counters: Counters::default(),
            system_bytes: Some(own_memory_bytes()).filter(|bytes| *bytes < usize::MAX),
            budget: Budget::new(account, limits.budget_bytes),
            clients: Mutex::default(),
            subscribers: Mutex::default(),
            observers: Observers::default(),
            encoding_limits: Mutex::default(),
            threads: DataThreads::start(threads)?,
            started: Instant::now(),
            run_id: synod_io::random::u64(),
            service,
            security,
            passwords,
            max_connections,
            limits,
        });
        front.spawn(front.clone().close_on_faults());
        Ok(front)
    }

    /// Runs `task` on the first data thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.threads.first().spawn(task);
    }

    /// Serves a port until [`stop`](Self::stop).
    pub(crate) fn listen(&self, listener: TcpListener, protocol: impl Protocol) -> io::Result<()> {
        let _runtime = self.threads.first().enter();
        listener.set_nonblocking(true)?;
        let (listener, slots) = (tokio::net::TcpListener::from_std(listener)?, self.slots.clone());
        self.spawn(async move { synod_http::accept(listener, &slots, protocol).await });
        Ok(())
    }

    /// Closes the ports and all connections, and waits for the data threads to end.
    pub(crate) fn stop(&self) {
        self.threads.stop();
    }
}
