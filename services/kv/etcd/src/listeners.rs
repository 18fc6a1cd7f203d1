//! The listeners of the `etcd` command line. Each offers only what its flag and its scheme promise,
//! and none of synod's own protocols.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_client::wire::{HELLO, write_goodbye};
use synod_http::{ConnectionSlot, ConnectionSlots, Protocol};
use synod_kv_core::wire::Goodbye;
use synod_tls::{Credential, DENIED, Stream, send_and_close};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::capacity;
use crate::server::{Etcd, is_http2, refusal};

/// Time that a new connection has for its handshake and its first bytes.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug)]
pub struct Listener {
    pub socket: Arc<std::net::TcpListener>,
    pub offer: Offer,
    /// Whether connections without TLS are served.
    pub allows_plain: bool,
    /// Whether connections with TLS are served. The node's TLS settings apply to them.
    pub allows_tls: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offer {
    /// gRPC, the gateway, metrics and probes.
    Everything,
    Grpc,
    /// The gateway, metrics and probes.
    Http,
    /// Metrics and probes.
    Monitoring,
}

impl Listener {
    /// A listener that allows no scheme yet.
    pub fn new(socket: std::net::TcpListener, offer: Offer) -> Self {
        Self { socket: Arc::new(socket), offer, allows_plain: false, allows_tls: false }
    }

    fn register(&self) -> io::Result<TcpListener> {
        self.socket.set_nonblocking(true)?;
        TcpListener::from_std(self.socket.try_clone()?)
    }
}

/// Accepts connections while this future is polled.
pub(crate) async fn accept(etcd: Etcd, listener: Listener, clients: Arc<ConnectionSlots>) {
    let socket = match listener.register() {
        Ok(socket) => socket,
        Err(error) => return tracing::error!(?listener, "cannot accept clients: {error}"),
    };

    // Monitoring has slots of its own, so that no number of clients can keep it out.
    let is_monitoring = listener.offer == Offer::Monitoring;
    let slots = if is_monitoring { capacity::monitoring_slots() } else { clients };
    synod_http::accept(socket, &slots, Accepting { etcd, listener }).await;
}

#[derive(Clone)]
struct Accepting {
    etcd: Etcd,
    listener: Listener,
}

impl Protocol for Accepting {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        slot.set_idle(true);
        let opened = tokio::select! {
            // Boxed, so that the handshake's state is freed before the connection is served.
            opened = Box::pin(timeout(FIRST_BYTES_TIMEOUT, self.open(socket))) => opened,
            () = slot.evicted() => return,
            () = self.etcd.api.http.stopping() => return,
        };
        if let Ok(Some(stream)) = opened {
            self.etcd.serve_stream(stream, slot, Some(self.listener.offer)).await;
        }
    }

    async fn turn_away(self, socket: TcpStream) {
        self.etcd.api.http.security().turn_away(socket, &self.etcd.refuse_connection()).await;
    }
}

impl Accepting {
    /// Returns the connection if the listener offers its scheme and its protocol.
    async fn open(&self, socket: TcpStream) -> Option<Stream> {
        let accepted = match self.listener.allows_tls {
            true => self.etcd.api.http.security().accept(socket).await,
            false => synod_tls::accept(None, socket).await,
        };
        let mut stream = accepted.ok()?;
        let Some(refusal) = self.refusal(&mut stream).await else { return Some(stream) };
        send_and_close(&mut stream, &refusal).await;
        None
    }

    /// The last message for a caller who is at the wrong port, in the caller's own protocol.
    async fn refusal(&self, stream: &mut Stream) -> Option<Vec<u8>> {
        // Every request of HTTP starts with a method in capitals, and has more than four bytes.
        let first = stream.peek(Credential::MARK.len()).await.unwrap_or_default();
        if !first.first().is_some_and(u8::is_ascii_uppercase)
            || first.starts_with(&Credential::MARK)
        {
            let why = "this port serves etcd's API only; synod's commands use the peer address";
            let mut goodbye = Vec::new();
            let denied = Goodbye::Denied { reason: format!("{DENIED}: {why}"), is_lasting: true };
            write_goodbye(HELLO.oldest, denied, &mut goodbye);
            return Some(goodbye);
        }

        let why = match (self.listener.offer, is_http2(stream).await) {
            _ if !stream.is_secure() && !self.listener.allows_plain => {
                "this port serves clients over TLS only"
            }
            (Offer::Grpc, false) => "this port serves gRPC only; see --listen-client-http-urls",
            (Offer::Everything | Offer::Grpc | Offer::Http | Offer::Monitoring, _) => return None,
        };
        Some(refusal("400 Bad Request", why))
    }
}
