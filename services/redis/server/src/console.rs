//! `POST /NAME/read`, through which the console reads keys in either mode.
//!
//! The body is a JSON list of commands, and the response has their replies in RESP2. The commands run
//! on an ordinary connection of the request's caller, so its rights and limits are those of the port.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use serde::Deserialize;
use synod_http::{Caller, Origin, RequestContext, refuse};
use synod_redis_client::{Connection, Receiver, encode};
use synod_redis_keyspace::command::{Command, Id};
use synod_tls::Stream;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::{Client, Passwords};
use crate::connection::{Backend, PortKind, serve};
use crate::front::Front;

/// The scripts that the pages of both modes share.
pub(crate) const MODULES: &[(&str, &str)] = &[
    ("cache-keys.js", include_str!("cache-keys.js")),
    ("cache-values.js", include_str!("cache-values.js")),
];

const MAX_REQUEST_BYTES: usize = 512 << 10;
/// Maximum size of all replies to one request.
const MAX_REPLY_BYTES: usize = 2 << 20;
/// Time after which a request without a leader or a primary fails.
const TIMEOUT: Duration = Duration::from_secs(8);

/// An argument of a command. Bytes that are not UTF-8 are a list of numbers.
#[derive(Deserialize)]
#[serde(untagged)]
enum Argument {
    Text(String),
    Bytes(Vec<u8>),
}

impl AsRef<[u8]> for Argument {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// Whether the route runs the command. None of these writes or blocks.
fn is_offered(args: &[Argument]) -> bool {
    args.first().and_then(|name| Command::find(name.as_ref())).is_some_and(|command| {
        let id = command.id;
        matches!(id, Id::Auth | Id::Select | Id::Info | Id::Scan | Id::Type | Id::Pttl | Id::Memory)
            || matches!(id, Id::Strlen | Id::Llen | Id::Hlen | Id::Scard | Id::Zcard | Id::Xlen)
            || matches!(id, Id::Getrange | Id::Lrange | Id::Zrange | Id::Xrange)
            || matches!(id, Id::Hscan | Id::Sscan)
    })
}

#[derive(Default)]
struct Replies {
    bytes: Vec<u8>,
    is_too_large: bool,
}

impl Receiver for Replies {
    fn receive(&mut self, reply: &[u8]) {
        if self.may_buffer(self.bytes.len() + reply.len()) {
            self.bytes.extend_from_slice(reply);
        }
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        self.is_too_large |= bytes > MAX_REPLY_BYTES;
        !self.is_too_large
    }
}

/// The route for a port of this kind. Once the node serves that port, `find` returns its front, and
/// the function that creates the backend of a connection.
pub(crate) fn route<B: Backend, Open: FnOnce(Client) -> B + Send + 'static>(
    kind: PortKind,
    find: impl Fn() -> Option<(Arc<Front>, Open)> + Clone + Send + Sync + 'static,
) -> MethodRouter {
    let handler = move |Extension(caller): Extension<Caller>,
                        Extension(context): Extension<RequestContext>,
                        body: Bytes| {
        let found = find();
        async move {
            let Some((front, open)) = found else {
                return refuse(StatusCode::SERVICE_UNAVAILABLE, "the port is not open yet");
            };
            let (own_end, served_end) = match socket_pair() {
                Ok(pair) => pair,
                Err(error) => return refuse(StatusCode::SERVICE_UNAVAILABLE, error),
            };

            // At the port too, the shared password is demanded of everyone who is no user.
            let needs_password =
                matches!(front.passwords, Passwords::Shared { .. }) && caller.name().is_none();
            let origin = Origin::new(caller.address(), caller.is_secure(), None);
            let caller = (!needs_password).then_some(caller);
            front.clone().threads.serve(async move {
                if let Ok(socket) = TcpStream::from_std(served_end) {
                    let client = Client::new(&front, kind, &socket, origin, caller);
                    serve(open(client), socket.into()).await;
                }
            });
            exchange(own_end, &context, &body).await
        }
    };
    post(handler).layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
}

/// Two connected sockets. They have no address, so no other process can take one end. They get the
/// type of a TCP socket, because a connection only reads, writes and closes its socket.
fn socket_pair() -> io::Result<(TcpStream, std::net::TcpStream)> {
    let (own_end, served_end) = UnixStream::pair()?;
    own_end.set_nonblocking(true)?;
    served_end.set_nonblocking(true)?;
    Ok((TcpStream::from_std(OwnedFd::from(own_end).into())?, OwnedFd::from(served_end).into()))
}

async fn exchange(socket: TcpStream, context: &RequestContext, body: &[u8]) -> Response {
    // The read buffer and the collected replies can each reach the limit.
    let _memory = context.buffers().reserve_input(2 * MAX_REPLY_BYTES).await;
    let commands: Vec<Vec<Argument>> = match serde_json::from_slice(body) {
        Ok(commands) => commands,
        Err(error) => return refuse(StatusCode::BAD_REQUEST, error),
    };
    let mut request = Vec::new();
    for args in &commands {
        if !is_offered(args) {
            let why = "this route has only the console's reads; use the port for Redis clients";
            return refuse(StatusCode::BAD_REQUEST, why);
        }
        encode(&mut request, args);
    }

    let mut connection = Connection::from(Stream::from(socket));
    let mut replies = Replies::default();
    let ended = timeout(TIMEOUT, connection.exchange(&request, commands.len(), &mut replies)).await;
    match ended {
        _ if replies.is_too_large => {
            refuse(StatusCode::PAYLOAD_TOO_LARGE, "the replies exceed 2 MiB")
        }
        Ok(Ok(())) => replies.bytes.into_response(),
        Ok(Err(_)) | Err(_) => {
            let why = "the keys cannot be read now: a majority must be up and connected";
            refuse(StatusCode::SERVICE_UNAVAILABLE, why)
        }
    }
}
