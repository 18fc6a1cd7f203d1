//! The HTTP server.

use std::convert::Infallible;
use std::error::Error;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Either;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use synod_tls::{PlainAccess, Source, Stream};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tower_service::Service;

use super::link;

/// The method, URI and headers of a request.
pub use hyper::http::request::Parts as RequestHead;

/// Size of a connection's buffers. Also limits the head of a request.
const MAX_BUFFER_BYTES: usize = 64 << 10;

const BACKGROUND_MAX_CONNECTIONS: usize = 64;
const BACKGROUND_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a server's connections, for a server that manages its connections itself. A
/// connection is closed if no request head arrives within `idle_timeout`.
pub fn connection_builder(idle_timeout: Option<Duration>) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(idle_timeout);
    builder.max_buf_size(MAX_BUFFER_BYTES);
    builder
}

/// Serves plain HTTP with `service`, such as an axum `Router`, to the callers that the process's
/// [rule](PlainAccess::admit) admits, or that come by a [`link`]. Others get 403. Never returns.
/// The limits are those of [`crate::serve`] and [`connection_builder`].
pub async fn serve<S, B>(
    listener: TcpListener,
    max_connections: usize,
    idle_timeout: Option<Duration>,
    service: S,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let access = PlainAccess::current();
    let admit = move |source| ready(access.admit(|| source).map_err(|why| why.to_string()));
    serve_admitting(listener, max_connections, idle_timeout, admit, service).await;
}

/// Like [`serve`], with another rule. `admit` gets the source of each request, and returns the text
/// of the refusal.
pub async fn serve_admitting<A, S, B>(
    listener: TcpListener,
    max_connections: usize,
    idle_timeout: Option<Duration>,
    admit: impl Fn(Source) -> A + Clone + Send + 'static,
    service: S,
) where
    A: Future<Output = Result<(), String>> + Send + 'static,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let builder = connection_builder(idle_timeout);
    crate::serve(listener, max_connections, move |socket| {
        // The call fails only if the client has already disconnected.
        socket.set_nodelay(true).ok();
        let source = Source::of(&socket);
        let admit = admit.clone();
        let service = TowerToHyperService::new(service.clone());
        let answer = service_fn(move |mut request: Request<Incoming>| {
            let redirect = link::open(&request, source);
            let source = link::enter(&mut request).unwrap_or(source);
            let verdict = admit(source.of_request(|name| request.headers().contains_key(name)));
            let service = service.clone();
            async move {
                if let Some(redirect) = redirect {
                    return Ok(redirect.map(Either::Right));
                }
                if let Err(why) = verdict.await {
                    return Ok(forbidden(why).map(Either::Right));
                }
                let response = hyper::service::Service::call(&service, request);
                response.await.map(|response| response.map(Either::Left))
            }
        });
        builder.serve_connection(TokioIo::new(Stream::from(socket)), answer).with_upgrades()
    })
    .await;
}

fn forbidden(why: String) -> Response<String> {
    let content_type = "text/plain; charset=utf-8";
    Page { status: StatusCode::FORBIDDEN, content_type, body: why + "\n" }.into_response()
}

/// A response of a [`BackgroundServer`].
#[derive(Clone, Debug)]
pub struct Page {
    pub status: StatusCode,
    /// The value of `Content-Type`, in visible ASCII.
    pub content_type: &'static str,
    pub body: String,
}

impl Page {
    fn into_response(self) -> Response<String> {
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        response
    }
}

/// A small HTTP server on its own thread, for a program without an async runtime. It admits the same
/// callers as [`serve`]. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct BackgroundServer {
    address: SocketAddr,
    /// Dropping the sender stops the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl BackgroundServer {
    /// Listens on `address` and answers requests with `handler`, one at a time. Request bodies are
    /// not read.
    ///
    /// # Errors
    /// If the address cannot be bound, or the thread cannot be started.
    pub fn start(
        address: SocketAddr,
        handler: impl Fn(&RequestHead) -> Page + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Self::spawn(address, Pages(Arc::new(handler)))
    }

    /// The part of `start` that is not generic, so that hyper's server is compiled only here.
    fn spawn(address: SocketAddr, pages: Pages) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name("http".into()).spawn(move || {
            let idle_timeout = Some(BACKGROUND_IDLE_TIMEOUT);
            runtime.spawn(serve(listener, BACKGROUND_MAX_CONNECTIONS, idle_timeout, pages));
            runtime.block_on(stopped).ok();
        })?;
        Ok(Self { address, running: Some((stop, thread)) })
    }

    /// The bound address, with the actual port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for BackgroundServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

/// The handler of a [`BackgroundServer`] as a service.
#[derive(Clone)]
struct Pages(Arc<dyn Fn(&RequestHead) -> Page + Send + Sync>);

impl Service<Request<Incoming>> for Pages {
    type Response = Response<String>;
    type Error = Infallible;
    type Future = Ready<Result<Response<String>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Incoming>) -> Self::Future {
        ready(Ok((self.0)(&request.into_parts().0).into_response()))
    }
}
