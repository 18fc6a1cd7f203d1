//! A small gRPC client for etcd and synod. It uses one connection, and never retries.
//!
//! ```text
//! let client = Client::connect("http://127.0.0.1:2379").await?;
//! let response = client.call(&PutRequest { key, value, ..PutRequest::default() }).await?;
//! ```

use std::io;
use std::marker::PhantomData;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::header::{CONTENT_TYPE, HeaderValue, TE};
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{HeaderMap, Request, Uri};
use synod_tls::Connector;

use crate::grpc::coalescing::Coalescing;
use crate::grpc::framing::{Deframer, decode, frame};
use crate::grpc::headers;
use crate::limits::STREAM_WINDOW_BYTES;
use crate::messages::{Message, Rpc};
use crate::{Code, Status};

/// The window of the connection. Its size keeps unread streams from blocking the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

#[derive(Clone, Debug)]
pub struct Client {
    connection: SendRequest<Bytes>,
    scheme: Scheme,
    authority: Authority,
    metadata: HeaderMap,
}

impl Client {
    /// Connects to `host:port` or `http://host:port`, without TLS.
    pub async fn connect(endpoint: &str) -> io::Result<Self> {
        Self::connect_with(&Connector::default(), endpoint).await
    }

    /// Connects with the certificates of `connector`.
    pub async fn connect_with(connector: &Connector, endpoint: &str) -> io::Result<Self> {
        let authority = connector.host_and_port(endpoint)?.parse().map_err(io::Error::other)?;
        let stream = connector.connect_http2(endpoint).await?;
        let scheme = if stream.is_secure() { Scheme::HTTPS } else { Scheme::HTTP };
        let handshake = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_local_error_reset_streams(None)
            .enable_push(false)
            .handshake(Coalescing::new(stream));
        let (connection, driver) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(driver);
        let metadata = [(CONTENT_TYPE, headers::GRPC), (TE, HeaderValue::from_static("trailers"))];
        Ok(Self { connection, scheme, authority, metadata: HeaderMap::from_iter(metadata) })
    }

    /// Sends this metadata with every call, such as `token`, `hasleader` or `grpc-timeout`.
    /// Fails if `value` is not valid in a header.
    pub fn with_metadata(mut self, name: &'static str, value: &str) -> io::Result<Self> {
        self.metadata.insert(name, value.parse().map_err(io::Error::other)?);
        Ok(self)
    }

    /// Calls the unary method to which `request` belongs.
    /// Errors: the server's error, or [`Code::Unavailable`] if the connection has failed.
    pub async fn call<Q: Rpc>(&self, request: &Q) -> Result<Q::Response, Status> {
        let (mut sender, mut receiver) = self.stream::<Q>().await?;
        // If the server has ended the call already, the response tells why.
        sender.stream.send_data(frame(request), true).ok();
        let response = receiver.next().await?;
        match (response, receiver.next().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(Status::new(Code::Internal, "grpc: expected one response message")),
        }
    }

    /// Opens a call of the streaming method to which `Q` belongs. Dropping both halves cancels it.
    /// Fails with [`Code::Unavailable`] if the connection has failed.
    pub async fn stream<Q: Rpc>(&self) -> Result<(Sender<Q>, Receiver<Q::Response>), Status> {
        self.stream_at(Q::PATH).await
    }

    /// Like [`stream`](Self::stream), for the method at `path`.
    /// Fails with [`Code::Unavailable`] if the connection has failed.
    pub async fn stream_at<Q: Rpc>(
        &self,
        path: &'static str,
    ) -> Result<(Sender<Q>, Receiver<Q::Response>), Status> {
        let uri = Uri::builder().scheme(self.scheme.clone()).authority(self.authority.clone());
        let uri = uri.path_and_query(PathAndQuery::from_static(path)).build();
        let mut request = Request::new(());
        *request.method_mut() = hyper::Method::POST;
        *request.uri_mut() = uri.expect("the URI has all its parts");
        *request.headers_mut() = self.metadata.clone();
        let mut connection = self.connection.clone().ready().await?;
        let (response, stream) = connection.send_request(request, false)?;
        let (state, deframer) = (State::Waiting(response), Deframer::new(usize::MAX));
        Ok((
            Sender { stream, message: PhantomData },
            Receiver { state, deframer, message: PhantomData },
        ))
    }
}

impl From<h2::Error> for Status {
    fn from(error: h2::Error) -> Self {
        Self::new(Code::Unavailable, error.to_string())
    }
}

#[derive(Debug)]
pub struct Sender<M> {
    stream: SendStream<Bytes>,
    message: PhantomData<fn(M)>,
}

impl<M: Message> Sender<M> {
    /// Queues a request.
    /// Fails if the call has ended.
    pub fn send(&mut self, request: &M) -> Result<(), Status> {
        Ok(self.stream.send_data(frame(request), false)?)
    }

    /// Tells the server that no requests follow.
    pub fn finish(mut self) {
        self.stream.send_data(Bytes::new(), true).ok();
    }
}

/// The receiving half of a streaming call. The server can send at most 1 MiB ahead of the reader.
#[derive(Debug)]
pub struct Receiver<M> {
    state: State,
    deframer: Deframer,
    message: PhantomData<fn() -> M>,
}

#[derive(Debug)]
enum State {
    Waiting(ResponseFuture),
    Receiving(RecvStream),
    Ended(Result<(), Status>),
}

impl<M: Message> Receiver<M> {
    /// The next response, or `None` if the call has ended without an error. Cancel safe.
    /// Errors: the server's error, or [`Code::Unavailable`] if the connection has failed.
    pub async fn next(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.deframer.next()? {
                return decode(message).map(Some);
            }
            if let State::Ended(outcome) = &self.state {
                return outcome.clone().map(|()| None);
            }
            if let Err(status) = self.receive().await {
                self.state = State::Ended(Err(status));
            }
        }
    }

    async fn receive(&mut self) -> Result<(), Status> {
        match &mut self.state {
            State::Waiting(response) => {
                let (head, body) = response.await?.into_parts();
                let outcome = headers::outcome(&head.headers);
                self.state = outcome.map_or(State::Receiving(body), State::Ended);
            }
            State::Receiving(body) => match body.data().await.transpose()? {
                Some(chunk) => {
                    body.flow_control().release_capacity(chunk.len())?;
                    self.deframer.push(chunk);
                }
                None => {
                    let outcome = body.trailers().await?.as_ref().and_then(headers::outcome);
                    let missing = Status::new(Code::Unknown, "the server does not speak gRPC");
                    self.state = State::Ended(outcome.ok_or(missing)?);
                }
            },
            State::Ended(_) => {}
        }
        Ok(())
    }
}
