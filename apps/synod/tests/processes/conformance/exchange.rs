//! Sends a request in any protocol, and presents the response as text.

use std::error::Error;
use std::fmt::{self, Debug};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use synod_client::wire::{FromServer, HELLO};
use synod_fs_client::Chunk;
use synod_fs_client::wire::{self as fs, Declined};
use synod_fs_namespace::{Answer, Error as FsError, Response};
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthenticateRequest, PutRequest, RangeRequest, RequestOp, Rpc, SnapshotRequest, TxnRequest,
    WatchAction, WatchCreateRequest, WatchRequest,
};
use synod_tls::{Connector, Credential, Stream};
use synod_zookeeper_core::jute::Reader;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::endpoints::{Endpoint, OK};
use super::node::{ACCESS_KEYS, SECRET};
use super::payloads::{self, ELEMENTS, split};

/// Shorter than the idle timeout of an agent's link, which would pass for a revocation.
const TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a request is repeated if it is neither served nor denied.
const RETRY_TIME: Duration = Duration::from_secs(20);

/// The ways in which the protocols refuse a caller.
const DENIALS: [&str; 7] = [
    "permission denied",
    "user name is empty",
    "invalid auth token",
    "NOAUTH",
    "WRONGPASS",
    "HTTP/1.1 401",
    "HTTP/1.1 403",
];

/// The ways in which a server gives up on a request, and keeps the connection.
const FAILURES: [&str; 4] = ["HTTP/1.1 503", "HTTP/1.1 504", "CLUSTERDOWN", "TRYAGAIN"];

/// A protocol. In `Files`, `Redis`, `Shuffle` and `ZooKeeper`, `poll REQUEST` repeats a request on one connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wire {
    /// The bytes of a question about a route. The answer is shown as a list of numbers.
    Confirm,
    /// `METHOD PATH BODY`.
    Http,
    /// The key-value store's own protocol: `VERB KEY`.
    Native,
    /// etcd's gRPC: `VERB KEY`.
    Grpc,
    /// The file system's own protocol: `VERB PATH`, or `read LENGTH`.
    Files,
    /// An inline command.
    Redis,
    /// Like `Http`, signed with the access key that goes with the token.
    S3,
    /// The transfer of map output: `PARTITION`.
    Shuffle,
    /// `get PATH` or `set PATH DATA`.
    ZooKeeper,
}

impl Wire {
    /// The texts that show that a request was served.
    pub(super) fn successes(self) -> &'static [&'static str] {
        match self {
            Self::Http => &[OK, "HTTP/1.1 101"],
            Self::S3 => &[OK],
            Self::Native => &["outcome: Read", "outcome: Written"],
            Self::Grpc => &["Response {"],
            Self::Files => &["Ok("],
            Self::Confirm | Self::Redis | Self::Shuffle | Self::ZooKeeper => &["served"],
        }
    }
}

/// An endpoint at one address.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) endpoint: &'static Endpoint,
    pub(super) port: &'static str,
    pub(super) address: String,
    pub(super) connector: Connector,
    /// The user of the machine that connects, without TLS, if it is not the test's own.
    pub(super) uid: Option<u32>,
    /// The chunk that the file system's protocol reads.
    pub(super) chunk: Chunk,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} over {:?} at the port {}",
            self.endpoint.service, self.endpoint.wire, self.port
        )
    }
}

impl Target {
    /// Sends a request `count` times on a new connection.
    pub(super) fn send(&self, token: Option<&str>, request: &str, count: usize) -> Exchange {
        let (output, received) = mpsc::channel(1);
        let call = Call {
            target: self.clone(),
            token: token.map(Into::into),
            request: payloads::expand(request),
            count,
            output,
        };
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = call.run().await {
                call.emit(format!("closed: {error}")).await;
            }
        });
        Exchange { received, text: String::new(), _task: task }
    }

    async fn connect(&self) -> std::io::Result<Stream> {
        let Some(uid) = self.uid else { return self.connector.connect(&self.address).await };
        // A socket belongs to the user of the thread that creates it.
        let create = std::thread::spawn(move || {
            #[cfg(target_os = "linux")]
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(uid)).unwrap();
            assert_eq!(rustix::process::geteuid().as_raw(), uid, "only Linux has users per thread");
            TcpSocket::new_v4()
        });
        let socket = create.join().unwrap()?;
        Ok(socket.connect(self.address.parse().unwrap()).await?.into())
    }

    /// Sends a request until it is served or denied.
    pub(super) async fn ask(&self, token: Option<&str>, request: &str) -> (Outcome, Exchange) {
        self.ask_for(token, request, self.endpoint.wire.successes()).await
    }

    /// Like `ask`, with the texts that show success.
    pub(super) async fn ask_for(
        &self,
        token: Option<&str>,
        request: &str,
        awaited: &[&str],
    ) -> (Outcome, Exchange) {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            let mut exchange = self.send(token, request, 1);
            let outcome = exchange.read_until(awaited).await;
            // On a busy machine a handshake or a request can time out, which answers no question.
            if outcome != Outcome::Closed || Instant::now() > deadline {
                return (outcome, exchange);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a request, and reads until it is served, is denied or fails.
    pub(super) async fn ask_once(&self, token: Option<&str>, request: &str) -> (Outcome, Exchange) {
        let mut exchange = self.send(token, request, 1);
        (exchange.read_until(self.endpoint.wire.successes()).await, exchange)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// The awaited text has arrived.
    Found,
    Denied,
    /// The connection has ended, or the server has given up on the request.
    Closed,
    StillOpen,
}

/// An open connection, which receives only while it is read. Dropping this closes it.
pub(super) struct Exchange {
    received: mpsc::Receiver<String>,
    /// The end of the response so far.
    pub(super) text: String,
    _task: JoinSet<()>,
}

impl Exchange {
    pub(super) async fn read_until(&mut self, awaited: &[&str]) -> Outcome {
        let read = async {
            loop {
                let is_found = awaited.iter().any(|words| self.text.contains(words));
                let is_denied = DENIALS.iter().any(|words| self.text.contains(words));
                let has_failed = FAILURES.iter().any(|words| self.text.contains(words));
                self.text.drain(..self.text.len().saturating_sub(400));
                if is_found || is_denied {
                    return if is_found { Outcome::Found } else { Outcome::Denied };
                }
                if has_failed {
                    return Outcome::Closed;
                }
                let Some(text) = self.received.recv().await else { return Outcome::Closed };
                // Only ASCII is kept, so that the text can be cut anywhere.
                self.text.extend(text.chars().filter(char::is_ascii));
            }
        };
        timeout(TIMEOUT, read).await.unwrap_or(Outcome::StillOpen)
    }

    pub(super) fn is_closed(&mut self) -> bool {
        while self.received.try_recv().is_ok() {}
        self.received.is_closed()
    }
}

type Ended = Result<(), Box<dyn Error + Send + Sync>>;

struct Call {
    target: Target,
    token: Option<String>,
    request: String,
    count: usize,
    output: mpsc::Sender<String>,
}

impl Call {
    async fn emit(&self, text: String) {
        self.output.send(text).await.ok();
    }

    async fn run(&self) -> Ended {
        let token = self.token.as_deref();
        match self.target.endpoint.wire {
            Wire::Http => {
                self.raw(b"", payloads::http(&self.request, token).as_bytes(), text).await
            }
            Wire::S3 => {
                let keys = token.map(|token| synod_io::sync::lock(&ACCESS_KEYS)[token].clone());
                self.raw(b"", &crate::s3::sign(&self.request, &[], keys.as_ref()), text).await
            }
            Wire::Native => {
                let mut login = Vec::new();
                if let Some(token) = token {
                    Credential::Token(token.into()).write(&mut login);
                }
                HELLO.write_frame(&mut login);
                let show =
                    |input: &mut BytesMut| Some(format!("{:?}", FromServer::read(input).unwrap()?));
                self.raw(&login, &payloads::native(&self.request), show).await
            }
            Wire::Redis => {
                let login = token.map(|token| format!("AUTH {token}\r\n")).unwrap_or_default();
                let command = format!("{}\r\n", self.request.trim_start_matches("poll "));
                // Replies to a login and to a write look alike, so they are told apart by position.
                let mut is_login = token.is_some();
                let show = move |input: &mut BytesMut| {
                    let end = input.iter().position(|byte| *byte == b'\n')?;
                    let line = text(&mut input.split_to(end + 1))?;
                    let is_served = !std::mem::take(&mut is_login) && !line.starts_with('-');
                    Some(if is_served { format!("served {line}") } else { line })
                };
                self.raw(login.as_bytes(), command.as_bytes(), show).await
            }
            Wire::Shuffle => {
                self.raw(b"", &payloads::shuffle(self.request.trim_start_matches("poll ")), text)
                    .await
            }
            Wire::ZooKeeper => {
                let request = self.request.trim_start_matches("poll ");
                let (login, request) = payloads::zookeeper(request, token);
                self.raw(&login, &request, zookeeper_frame).await
            }
            Wire::Confirm => {
                let show = |input: &mut BytesMut| {
                    (input.len() >= 48).then(|| format!("{:?} signed", &input.split()[..]))
                };
                self.raw(b"", self.request.as_bytes(), show).await
            }
            Wire::Grpc => self.grpc().await,
            Wire::Files => self.files().await,
        }
    }

    /// Writes and reads at once, because a server may refuse a request before its end.
    async fn raw(
        &self,
        login: &[u8],
        request: &[u8],
        mut show: impl FnMut(&mut BytesMut) -> Option<String>,
    ) -> Ended {
        let stream = self.target.connect().await?;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let write = async {
            writer.write_all(&[login, &request.repeat(self.count)].concat()).await.ok();
            while writer.flush().await.is_ok() && self.request.starts_with("poll ") {
                sleep(POLL_INTERVAL).await;
                writer.write_all(request).await.ok();
            }
            std::future::pending::<Ended>().await
        };
        let read = async {
            let mut input = BytesMut::with_capacity(64 << 10);
            while reader.read_buf(&mut input).await? > 0 {
                while let Some(text) = show(&mut input) {
                    self.emit(text).await;
                }
            }
            Ended::Ok(())
        };
        tokio::select! {
            ended = write => ended,
            ended = read => ended,
        }
    }

    async fn grpc(&self) -> Ended {
        let client = Client::connect_with(&self.target.connector, &self.target.address).await?;
        let client = client.with_metadata("token", self.token.as_deref().unwrap_or_default())?;
        // Building a large request can outlast the node's wait for the first bytes of a connection.
        client.call(&RangeRequest::default()).await.ok();
        let (verb, name) = split(&self.request);
        let key = name.to_owned().into();
        match verb {
            "get" => self.rpc(&client, RangeRequest { key, ..Default::default() }).await?,
            "put" => self.rpc(&client, PutRequest { key, ..Default::default() }).await?,
            "log-in" => {
                self.rpc(
                    &client,
                    AuthenticateRequest { name: name.into(), password: String::new() },
                )
                .await?;
            }
            "dense" => {
                let success = vec![RequestOp::default(); ELEMENTS];
                self.rpc(&client, TxnRequest { success, ..Default::default() }).await?;
            }
            "watch" => {
                let create = WatchAction::Create(WatchCreateRequest { key, ..Default::default() });
                self.rpc(&client, WatchRequest { request_union: Some(create) }).await?;
            }
            "snapshot" => {
                self.rpc(&client, SnapshotRequest {}).await?;
                // A complete snapshot reveals everything.
                self.emit(SECRET.into()).await;
            }
            _ => unreachable!("{verb}"),
        }

        // This client learns that the node has closed its connection only when it starts a call.
        while verb != "get" || client.stream::<RangeRequest>().await.is_ok() {
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    async fn rpc<Q: Rpc<Response: Debug>>(&self, client: &Client, request: Q) -> Ended {
        let mut receivers = Vec::new();
        for _ in 0..self.count {
            let (mut sender, receiver) = client.stream::<Q>().await?;
            sender.send(&request)?;
            sender.finish();
            receivers.push(receiver);
        }
        for mut receiver in receivers {
            while let Some(response) = receiver.next().await? {
                self.emit(format!("{response:?}")).await;
            }
        }
        Ok(())
    }

    async fn files(&self) -> Ended {
        let mut stream = self.target.connect().await?;
        let upgrade = payloads::http("GET /fs/connect", self.token.as_deref());
        stream.write_all(upgrade.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        if !head.starts_with("HTTP/1.1 101") {
            return Err(head.into());
        }

        let mut connection = fs::Connection::new(synod_net::Framed::new(stream), fs::HELLO.newest);
        connection.receive_welcome().await?;
        let request = payloads::files(self.request.trim_start_matches("poll "), &self.target.chunk);
        for _ in 0..self.count {
            connection.send(&request).await?;
        }
        loop {
            let reply = match request {
                fs::Request::Query(_) => format!(
                    "{:?}",
                    connection.receive::<Result<Result<Answer, FsError>, Declined>>().await?
                ),
                // The error of a chunk server does not decode as `()`, and ends the exchange.
                fs::Request::Push(_) => {
                    format!("{:?}", connection.receive::<Result<(), ()>>().await?)
                }
                fs::Request::Within(..) => {
                    let reply: Result<u64, ()> = connection.receive().await?;
                    let checksum = reply.map_err(|()| "the read has failed")?;
                    let length = self.request.rsplit(' ').next().unwrap().parse()?;
                    connection.receive_bytes(Vec::new(), length, checksum).await?;
                    format!("{reply:?}")
                }
                _ => format!("{:?}", connection.receive::<Result<Response, Declined>>().await?),
            };
            self.emit(reply).await;
            if self.request.starts_with("poll ") {
                sleep(POLL_INTERVAL).await;
                connection.send(&request).await?;
            }
        }
    }
}

/// Shows the answer to the request or to the login. That to the handshake starts with a zero.
fn zookeeper_frame(input: &mut BytesMut) -> Option<String> {
    let length = Reader(input).bytes().ok()?.len();
    let frame = input.split_to(4 + length);
    let mut body = Reader(&frame[4..]);
    Some(match (body.int().unwrap(), body.long().unwrap(), body.int().unwrap()) {
        (1, _, 0) => format!("served {}", String::from_utf8_lossy(body.0)),
        (0, ..) | (.., 0) => String::new(),
        (.., code) => synod_zookeeper_core::Error::of(code).to_string(),
    })
}

fn text(input: &mut BytesMut) -> Option<String> {
    (!input.is_empty()).then(|| String::from_utf8_lossy(&input.split()).into_owned())
}
