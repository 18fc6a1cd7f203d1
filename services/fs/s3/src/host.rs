//! The threads that serve S3's clients, and their connections.
//!
//! Next: `Router::answer` in `http.rs`, for each request.

use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use prometheus_client::registry::Registry;
use synod_cluster::config::Node;
use synod_error::ErrorMessage;
use synod_fs_client::{Client, Options};
use synod_http::{
    AnnouncedPort, ConnectionSlot, ConnectionSlots, HttpServer, Origin, Protocol, SlotLimits,
};
use synod_lifecycle::Problem;
use synod_runtime::Resolver;
use synod_tls::{Refused, Stream, send_and_close};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::api::Gateway;
use crate::http::{Connection, Counters, Router};
use crate::meter::FormMemory;
use crate::service::PROFILE;
use crate::settings::Settings;

const MAX_THREADS: usize = 4;
/// Listings that a thread builds at a time. Further ones wait.
const MAX_LISTINGS: usize = 4;
/// Pieces that a thread writes at a time. Further ones wait here, where no timeout runs.
const MAX_WRITES: usize = 32;
/// Time after which an idle connection is closed. Clients reuse theirs for up to 90 s.
const IDLE: Duration = Duration::from_secs(120);
/// Time for which the reader of a download may pause.
const SILENCE_MS: u64 = 600_000;
/// Time for which the rest of a refused upload is read, so that its sender gets the refusal.
const LINGER: Duration = Duration::from_secs(30);
/// Time allowed for requests in flight when the node stops.
const DRAIN: Duration = Duration::from_secs(2);
/// Size of a connection's buffers. It also limits the head of a request.
const BUFFER_BYTES: usize = 256 << 10;
/// The unsent bytes that the kernel holds for a connection. By default it holds megabytes, and a slow
/// reader seems stalled until it has taken a third of them.
const UNSENT_BYTES: u32 = 256 << 10;

/// The service on a node that has opened its port.
pub(crate) struct Host {
    settings: Arc<Settings>,
    address: String,
    slots: Arc<ConnectionSlots>,
    counters: Counters,
    threads: Vec<Thread>,
    /// Each thread runs until this is set.
    is_stopped: watch::Sender<bool>,
}

/// The parts of one thread. A client's connections belong to one runtime.
struct Thread {
    runtime: OwnRuntime,
    listeners: Vec<tokio::net::TcpListener>,
    client: Client,
}

/// A runtime that may be dropped in async code, as it is when the node fails to start.
struct OwnRuntime(Option<Runtime>);

impl Deref for OwnRuntime {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        self.0.as_ref().expect("only `drop` takes the runtime")
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Host {
    pub(crate) fn open(file: &Node, metrics: &mut Registry) -> Result<Self, ErrorMessage> {
        let settings = Settings::of(file)?;
        let cannot = |error: io::Error| format!("cannot serve S3's clients: {error}");
        let reserved =
            PROFILE.reserve(file, &Resolver::default()).map_err(|error| error.what)?.remove(0);
        let listeners = reserved.into_iter().map(synod_runtime::Reserved::listen);
        let listeners: Vec<TcpListener> = listeners.collect::<Result<_, _>>().map_err(cannot)?;
        let port = listeners[0].local_addr().map_err(cannot)?.port();
        let announced = PROFILE.addresses(file)?.remove(0).announced;
        let address =
            announced.strip_suffix(":0").map_or(announced.clone(), |host| format!("{host}:{port}"));

        let count = available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
        let threads = (0..count).map(|_| Thread::new(file, &listeners)).collect::<Result<_, _>>();
        let max = settings.max_connections;
        Ok(Self {
            settings: settings.into(),
            address,
            slots: ConnectionSlots::new(SlotLimits {
                max,
                min_rest_ms: 1_000,
                patience_ms: 1_000,
                silence_ms: SILENCE_MS,
            }),
            counters: Counters::new(metrics),
            threads: threads.map_err(cannot)?,
            is_stopped: watch::Sender::new(false),
        })
    }

    /// Waits a bounded time for the requests in flight, and ends the threads.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let slots = self.slots.clone();
        let is_stopped = self.is_stopped.clone();
        async move {
            timeout(DRAIN, slots.all_free()).await.ok();
            is_stopped.send_replace(true);
        }
    }

    /// Serves clients on threads of their own, so that their digests delay no other service.
    pub(crate) fn serve(self, http: &HttpServer) {
        tracing::info!(address = self.address, "s3: listening");
        http.announce(AnnouncedPort::for_clients("s3 client", self.address));
        http.share_descriptors(PROFILE.name, &self.slots);
        // This port always demands a key, and the objects are files.
        http.security().protect("fs");
        if self.settings.secret_key.is_some() && http.security().has_node_certificate() {
            http.security().warn(Problem::warning(
                "shared_key_pair",
                "the key pair under [s3] belongs to no user, and reaches all buckets",
                "give its clients keys from `synod users key`, and remove access_key and secret_key",
            ));
        }
        let own = Origin::new([127, 0, 0, 1].into(), false, None);
        let limit_bytes = http.buffers_of(PROFILE.name, &own).limit_bytes();
        let memory = Arc::new(Semaphore::new(limit_bytes / 2));
        let form_memory = FormMemory::new(limit_bytes);
        let has_buckets = watch::Sender::new(self.settings.buckets.iter().next().is_none());

        for (index, Thread { runtime, listeners, client }) in self.threads.into_iter().enumerate() {
            let gateway = Gateway {
                client,
                settings: self.settings.clone(),
                memory: memory.clone(),
                listings: Semaphore::new(MAX_LISTINGS).into(),
                writes: Semaphore::new(MAX_WRITES).into(),
                form_memory: form_memory.clone(),
                has_buckets: has_buckets.clone(),
                counters: self.counters.clone(),
            };
            if index == 0 {
                let work = http.starting("s3 is waiting for the file system");
                runtime.spawn(gateway.clone().start(work));
                runtime.spawn(gateway.clone().follow_lifecycles(http.clone()));
            }
            let port = Port { http: http.clone(), router: Arc::new(Router::new(gateway, http)) };
            for listener in listeners {
                let port = port.clone();
                let slots = self.slots.clone();
                runtime.spawn(async move {
                    tokio::select! {
                        () = port.http.stopping() => {}
                        () = synod_http::accept(listener, &slots, port.clone()) => {}
                    }
                });
            }

            let mut is_stopped = self.is_stopped.subscribe();
            // S3's threads keep the usual priority, unlike those of transfers. A lower one costs
            // concurrent small puts a tenth of their rate.
            let run = move || {
                synod_io::task::block_on(&runtime, is_stopped.wait_for(|is_stopped| *is_stopped))
                    .ok();
            };
            std::thread::Builder::new()
                .name("synod-s3".into())
                .spawn(run)
                .expect("a starting node can add a thread");
        }
    }
}

impl Thread {
    fn new(file: &Node, listeners: &[TcpListener]) -> io::Result<Self> {
        let runtime = synod_io::task::runtime()?;
        let runtime = OwnRuntime(Some(runtime));
        let register = |listener: &TcpListener| {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(listener.try_clone()?)
        };
        // Every thread accepts on the same sockets, and keeps the connections that it has accepted.
        let listeners = listeners.iter().map(register).collect::<io::Result<_>>()?;

        let mut options = Options::default();
        options.cluster = Some(file.cluster().0);
        options.near = Some(file.id());
        Ok(Self { listeners, client: Client::new(file.me().http.clone(), options), runtime })
    }
}

#[derive(Clone)]
struct Port {
    http: HttpServer,
    router: Arc<Router>,
}

impl Protocol for Port {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        slot.set_idle(true);
        // If this fails, the client has disconnected.
        synod_net::tcp::limit_unsent(&socket2::SockRef::from(&socket), UNSENT_BYTES).ok();
        let accepted = tokio::select! {
            accepted = timeout(IDLE, self.http.security().accept(socket)) => accepted,
            () = slot.evicted() => return,
        };
        match accepted {
            Ok(Ok(stream)) => self.answer(stream, Arc::new(slot)).await,
            Ok(Err(Refused::Plain(mut socket))) => {
                let refusal = refusal(
                    "400 Bad Request",
                    "InvalidRequest",
                    "this port speaks TLS only: use https://",
                );
                send_and_close(&mut socket, &refusal).await;
            }
            Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => {}
        }
    }

    async fn turn_away(self, socket: TcpStream) {
        let refusal = refusal("503 Service Unavailable", "SlowDown", "all connections are taken");
        self.http.security().turn_away(socket, &refusal).await;
    }
}

impl Port {
    async fn answer(self, mut stream: Stream, slot: Arc<ConnectionSlot>) {
        let origin = self.http.security().origin(PROFILE.name, &stream);
        let buffers = self.http.buffers_of(PROFILE.name, &origin);
        let connection = Connection { origin, buffers: buffers.clone(), slot: slot.clone() };
        let answer = service_fn(|request| async {
            Ok::<_, Infallible>(self.router.answer(request, &connection).await)
        });
        let mut builder = synod_net::http::connection_builder(Some(IDLE));
        builder.max_buf_size(BUFFER_BYTES);

        let serve = async {
            let mut serving = pin!(builder.serve_connection(TokioIo::new(&mut stream), answer));
            tokio::select! {
                // An error means that the client has left, or has sent no HTTP.
                served = serving.as_mut() => return served.is_ok(),
                () = slot.evicted() => {}
                () = self.http.stopping() => {}
            }

            // A request in flight may finish. Only the next one is refused.
            serving.as_mut().graceful_shutdown();
            while timeout(DRAIN, serving.as_mut()).await.is_err() && !slot.is_idle() {}
            false
        };
        let has_ended_well = tokio::select! {
            has_ended_well = serve => has_ended_well,
            () = buffers.evicted() => false,
        };

        // Closing a socket with unread input resets it, which can overtake the last response.
        if has_ended_well && stream.shutdown().await.is_ok() {
            let mut nowhere = tokio::io::sink();
            tokio::select! {
                _ = timeout(LINGER, tokio::io::copy(&mut stream, &mut nowhere)) => {}
                () = slot.evicted() => {}
            }
        }
    }
}

fn refusal(status: &str, code: &str, message: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: application/xml\r\nconnection: close");
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}
