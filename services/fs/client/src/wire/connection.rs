//! Opens a connection, and sends and receives its messages and bulk bytes.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::{check_density, decode, encode, hash};
use synod_engine::FoundingId;
use synod_fs_namespace::Response;
use synod_fs_namespace::inode::SessionId;
use synod_net::hello::{Hello, Version};
use synod_net::http::{self, StatusCode, Timeouts};
use synod_net::{Framed, Outcome, named};
use synod_tls::{Connector, Denial, Stream};
use tokio::io::AsyncReadExt;

use super::{Declined, HELLO, OTHER_FOUNDING, PROTOCOL, ROUTE, Request, Welcome, release_0_1_6};

/// Enough for a full page of the longest paths.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// Maximum bytes of a user's request outside its names and contents.
const MAX_DENSE_BYTES: usize = 256 << 10;
/// The higher limit for [`Command::Inode`], whose only list has the ids of a mount's open files.
const MAX_DENSE_INODE_BYTES: usize = 1 << 20;
const HEAD_BYTES: usize = 12;
const DAMAGED: &str = "bytes were damaged on their way";
/// Replaces the length of a reply to signal a denial. A message follows that names the missing
/// permission.
const DENIAL: u32 = u32::MAX;

/// Either end of a connection. After an error, or a cancelled call, drop it.
pub struct Connection {
    framed: Framed<Stream>,
    version: Version,
}

impl Connection {
    /// Takes over a stream that has been upgraded, with the version that the hellos have agreed on.
    pub fn new(framed: Framed<Stream>, version: Version) -> Self {
        Self { framed, version }
    }

    pub(crate) async fn open(
        client: &http::Client,
        address: &str,
    ) -> io::Result<(Self, Welcome, Option<FoundingId>)> {
        let request = http::Request::get(ROUTE).upgrade(PROTOCOL).hello(HELLO);
        let response = client.send(address, &request).await.map_err(without_address)?;
        let founding = http::founding::read(response.headers()).map(FoundingId);
        let content_type = response.headers().get(http::header::CONTENT_TYPE);
        let is_json = content_type.is_some_and(|value| value == "application/json");
        let why = match response.status() {
            StatusCode::SWITCHING_PROTOCOLS
            | StatusCode::BAD_REQUEST
            | StatusCode::UNAUTHORIZED
            | StatusCode::FORBIDDEN => {
                let hello = Hello::from_headers(response.headers());
                let framed = response.upgrade().await.map_err(without_address)?;
                let mut connection =
                    Self::new(framed, HELLO.agree(hello).map_err(io::Error::other)?);
                let welcome = connection.receive_welcome().await?;
                return Ok((connection, welcome, founding));
            }
            StatusCode::NOT_FOUND => "it hosts no file system; `synod up fs` starts one",
            StatusCode::UPGRADE_REQUIRED => "it speaks another version of the protocol",
            StatusCode::SERVICE_UNAVAILABLE if founding.is_some() => OTHER_FOUNDING,
            // A node gives its reason as JSON, for example that it belongs to another cluster.
            StatusCode::SERVICE_UNAVAILABLE if is_json => {
                return Err(without_address(response.into_error().await));
            }
            StatusCode::SERVICE_UNAVAILABLE => {
                "all its connections are taken, or it has just started"
            }
            _ => "it does not answer like the HTTP port of a node",
        };
        Err(io::Error::other(why))
    }

    pub async fn send_welcome(&mut self, welcome: &Welcome) -> io::Result<()> {
        if self.version == release_0_1_6::VERSION {
            return self.send(&release_0_1_6::Greeting::from(welcome)).await;
        }
        self.send_bytes(&frame_with(|out| named::encode(welcome, out))).await
    }

    pub async fn receive_welcome(&mut self) -> io::Result<Welcome> {
        if self.version == release_0_1_6::VERSION {
            return self.receive::<release_0_1_6::Greeting>().await.map(Welcome::from);
        }
        named::decode(&self.receive_body().await?).map_err(io::Error::other)
    }

    /// Whether the peer has neither closed the connection nor sent unexpected data, as far as is
    /// known.
    pub(crate) fn is_usable(&mut self) -> bool {
        self.framed.is_idle()
    }

    /// The IP address of this end, and whether the other end has the same.
    pub fn local_ip(&self) -> io::Result<(IpAddr, bool)> {
        let socket = self.framed.stream().socket();
        let local = socket.local_addr()?.ip();
        Ok((local, socket.peer_addr()?.ip() == local))
    }

    /// Replies to any request with a denial, because the caller lacks a permission.
    pub async fn deny(&mut self, why: &str) -> io::Result<()> {
        self.send_bytes(&DENIAL.to_le_bytes()).await?;
        self.send(&why).await
    }

    /// Sends a request and receives its reply.
    pub async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> io::Result<T> {
        self.send(request).await?;
        self.receive().await
    }

    /// Like `call`, for a request to the master. A command may belong to a `session`.
    pub(crate) async fn call_master<T: DeserializeOwned>(
        &mut self,
        session: Option<SessionId>,
        request: &Request,
    ) -> io::Result<Result<T, Declined>> {
        if self.version == release_0_1_6::VERSION {
            // The node would not read `InSession`. A cluster with such a node fences no session.
            let reply: Result<T, Declined> = self.call(request).await?;
            return Ok(reply.map_err(release_0_1_6::from_node));
        }
        let Some(session) = session else { return self.call(request).await };
        let frames = [&Request::InSession(session), request].map(Self::frame);
        self.send_bytes(&frames.concat()).await?;
        self.receive().await
    }

    /// Sends the reply to a [`Request::Command`], the only one that can be [`Declined::Denied`].
    pub async fn reply_to_command(
        &mut self,
        mut reply: Result<Response, Declined>,
    ) -> io::Result<()> {
        if self.version == release_0_1_6::VERSION {
            reply = reply.map_err(release_0_1_6::for_client);
        }
        self.send(&reply).await
    }

    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.send_bytes(&Self::frame(message)).await
    }

    /// The bytes that [`send`](Self::send) sends, for a server that counts them.
    pub fn frame(message: &impl Serialize) -> Vec<u8> {
        frame_with(|out| encode(message, out))
    }

    /// Receives a message. After [`deny`](Self::deny) at the other end, the error holds a [`Denial`].
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        decode(&self.receive_body().await?).map_err(io::Error::other)
    }

    async fn receive_body(&mut self) -> io::Result<BytesMut> {
        let (is_denial, body) = self.framed.receive(parse).await?;
        if is_denial {
            let why = decode(&body).map_err(io::Error::other)?;
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, Denial::Rejected(why)));
        }
        Ok(body)
    }

    /// Waits for the start of the next message, and returns an upper bound on its size.
    pub async fn next_bytes(&mut self) -> io::Result<usize> {
        let peek = |buffer: &mut BytesMut| io::Result::Ok(buffer.first_chunk::<4>().copied());
        let length = u32::from_le_bytes(self.framed.receive(peek).await?);
        Ok(MAX_MESSAGE_BYTES.min(length as usize))
    }

    /// Receives a request, unless it would take much more memory than any request of a user.
    pub async fn receive_from_user(&mut self) -> io::Result<Request> {
        let (_, body) = self.framed.receive(parse).await?;
        // The bytes are the variant indexes of `Request::Command` and `Command::Inode`.
        let max_bytes =
            if body.starts_with(&[0, 5]) { MAX_DENSE_INODE_BYTES } else { MAX_DENSE_BYTES };
        check_density::<Request>(&body, max_bytes).map_err(io::Error::other)?;
        decode(&body).map_err(io::Error::other)
    }

    pub async fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.framed.send(bytes).await
    }

    /// Fills `bytes` up to `length`, and checks them.
    pub async fn receive_bytes(
        &mut self,
        mut bytes: Vec<u8>,
        length: usize,
        checksum: u64,
    ) -> io::Result<Vec<u8>> {
        while bytes.len() < length {
            self.receive_some(&mut bytes, length).await?;
        }
        if hash(&bytes) != checksum {
            return Err(io::Error::other(DAMAGED));
        }
        Ok(bytes)
    }

    /// Appends the next bytes that arrive to `bytes`, up to a total of `length`.
    async fn receive_some(&mut self, bytes: &mut Vec<u8>, length: usize) -> io::Result<()> {
        let missing = length - bytes.len();
        self.framed.receive_raw(bytes, missing).await
    }

    /// Receives the next bytes that arrive into the front of `room`, and returns their number.
    pub async fn receive_into(&mut self, room: &mut [u8]) -> io::Result<usize> {
        // The first bytes may have arrived with the message before them.
        let take_buffered = |buffer: &mut BytesMut| {
            let count = buffer.len().min(room.len());
            buffer.copy_to_slice(&mut room[..count]);
            io::Result::Ok(Some(count))
        };
        let mut count = self.framed.receive(take_buffered).await?;
        if count == 0 {
            count = self.framed.stream_mut().read(room).await?;
        }
        if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(count) }
    }
}

/// Returns the welcome of the node at `address`, the local IP address that reaches it, and the
/// node's founding. The caller applies a timeout.
pub async fn greet(address: &str) -> io::Result<(Welcome, IpAddr, Option<FoundingId>)> {
    let client =
        http::Client::new(Connector::current(), Timeouts::new(Duration::MAX, Duration::MAX));
    let (connection, welcome, founding) = Connection::open(&client, address).await?;
    Ok((welcome, connection.local_ip()?.0, founding))
}

/// Puts the length and the checksum before the bytes that `write_body` appends.
pub(crate) fn frame_with(write_body: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = vec![0; HEAD_BYTES];
    write_body(&mut bytes);
    let (mut head, body) = bytes.split_at_mut(HEAD_BYTES);
    head.put_u32_le(body.len() as u32);
    head.put_u64_le(hash(body));
    bytes
}

/// Takes one message from the front of `buffer`. Returns whether it is a denial, and its encoding.
fn parse(buffer: &mut BytesMut) -> Result<Option<(bool, BytesMut)>, &'static str> {
    let denial = buffer.strip_prefix(&DENIAL.to_le_bytes());
    let Some((mut head, rest)) = denial.unwrap_or(buffer).split_at_checked(HEAD_BYTES) else {
        return Ok(None);
    };
    let (length, checksum) = (head.get_u32_le() as usize, head.get_u64_le());
    if length > MAX_MESSAGE_BYTES {
        return Err("a message is too long");
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    if hash(body) != checksum {
        return Err(DAMAGED);
    }
    let (is_denial, start) = (denial.is_some(), buffer.len() - rest.len());
    buffer.advance(start);
    let body = buffer.split_to(length);
    if length > 64 << 10 {
        // An idle connection must not keep the allocation of its largest message.
        *buffer = BytesMut::from(&buffer[..]);
    }
    Ok(Some((is_denial, body)))
}

/// Converts the failure to open a connection. Callers add the address themselves.
fn without_address(error: synod_net::Error) -> io::Error {
    let kind = match error.outcome {
        Outcome::Denied | Outcome::Refused => io::ErrorKind::PermissionDenied,
        Outcome::NotSent | Outcome::Unavailable | Outcome::Unknown => io::ErrorKind::Other,
    };
    match Denial::decode(&error.reason) {
        Some(denial) => io::Error::new(kind, denial),
        None => io::Error::new(kind, error.reason),
    }
}
