//! One connection to a port of the cache, on which requests are pipelined.

use std::io;

use futures_util::FutureExt;
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::reply::Scanner;

/// Size of the read buffer between large replies.
const BUFFER_BYTES: usize = 4 << 10;

/// Maximum size of a reply to [`Connection::call`].
const MAX_REPLY_BYTES: usize = 1 << 30;

/// Appends the RESP encoding of a command.
pub fn encode(out: &mut Vec<u8>, args: &[impl AsRef<[u8]>]) {
    write_header(out, b'*', args.len());
    for arg in args {
        write_header(out, b'$', arg.as_ref().len());
        out.extend_from_slice(arg.as_ref());
        out.extend_from_slice(b"\r\n");
    }
}

fn write_header(out: &mut Vec<u8>, kind: u8, count: usize) {
    out.push(kind);
    let start = out.len();
    let mut rest = count;
    while rest > 0 || out.len() == start {
        out.push(b'0' + (rest % 10) as u8);
        rest /= 10;
    }
    out[start..].reverse();
    out.extend_from_slice(b"\r\n");
}

pub trait Receiver {
    /// Takes the next encoded reply.
    fn receive(&mut self, reply: &[u8]);

    /// Whether the read buffer may grow to this size.
    fn may_buffer(&mut self, bytes: usize) -> bool;
}

impl Receiver for Vec<u8> {
    fn receive(&mut self, reply: &[u8]) {
        self.extend_from_slice(reply);
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        bytes <= MAX_REPLY_BYTES
    }
}

/// Keeps replies apart.
struct Replies(Vec<Vec<u8>>);

impl Receiver for Replies {
    fn receive(&mut self, reply: &[u8]) {
        self.0.push(reply.into());
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        bytes <= MAX_REPLY_BYTES
    }
}

/// A connection. Drop it after an exchange has failed or was cancelled.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    buffer: Vec<u8>,
}

impl From<Stream> for Connection {
    fn from(stream: Stream) -> Self {
        Self { stream, buffer: Vec::new() }
    }
}

impl Connection {
    /// Connects to `host:port`, without logging in.
    pub async fn open(connector: &Connector, address: &str) -> io::Result<Self> {
        Ok(connector.connect(address).await?.into())
    }

    /// Whether the server has closed this idle connection. A write that is sent on such a
    /// connection would needlessly have an unknown outcome.
    pub fn is_closed(&mut self) -> bool {
        tokio::task::unconstrained(self.stream.read(&mut [0])).now_or_never().is_some()
    }

    /// Sends one command and returns its encoded reply.
    /// Errors: as [`exchange`](Self::exchange).
    pub async fn call(&mut self, args: &[&[u8]]) -> io::Result<Vec<u8>> {
        let (mut request, mut reply) = (Vec::new(), Vec::new());
        encode(&mut request, args);
        self.exchange(&request, 1, &mut reply).await?;
        Ok(reply)
    }

    /// Sends commands, and returns their encoded replies.
    /// Errors: as [`exchange`](Self::exchange).
    pub async fn pipeline(
        &mut self,
        commands: &[Vec<impl AsRef<[u8]>>],
    ) -> io::Result<Vec<Vec<u8>>> {
        let (mut request, mut replies) = (Vec::new(), Replies(Vec::new()));
        commands.iter().for_each(|args| encode(&mut request, args));
        self.exchange(&request, commands.len(), &mut replies).await?;
        Ok(replies.0)
    }

    /// Sends `count` encoded commands and passes their replies to `receiver`. Reads while it
    /// writes, because a server stops reading from a client that leaves replies unread.
    /// Fails if the connection fails, or the receiver allows no more memory. The commands without a reply
    /// may have run.
    pub async fn exchange(
        &mut self,
        request: &[u8],
        count: usize,
        receiver: &mut impl Receiver,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let buffer = &mut self.buffer;
        let send = async {
            // After a failed write, replies may still be readable. The read then fails too.
            if writer.write_all(request).await.is_ok() {
                writer.flush().await.ok();
            }
            std::future::pending().await
        };
        let receive = async {
            let (mut scanner, mut missing) = (Scanner::default(), count);
            while missing > 0 {
                if buffer.len() == buffer.capacity() {
                    let more = buffer.len().max(BUFFER_BYTES);
                    if !receiver.may_buffer(buffer.len() + more) {
                        return Err(io::ErrorKind::OutOfMemory.into());
                    }
                    buffer.reserve_exact(more);
                }
                if reader.read_buf(buffer).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                let mut used = 0;
                while missing > 0
                    && let Some(length) = scanner.scan(&buffer[used..])?
                {
                    receiver.receive(&buffer[used..used + length]);
                    (used, missing) = (used + length, missing - 1);
                }
                buffer.drain(..used);
            }
            buffer.shrink_to(BUFFER_BYTES);
            Ok(())
        };
        tokio::select! {
            biased;
            never = send => never,
            result = receive => result,
        }
    }
}
