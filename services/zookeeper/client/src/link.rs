//! The task that keeps a session connected.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_io::sync::lock;
use synod_tls::{Connector, Stream};
use synod_zookeeper_core::Error;
use synod_zookeeper_core::client::Received;
use synod_zookeeper_core::jute::Reader;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::{ATTEMPT_TIMEOUT, Answer, Session, Shared};

/// Pause before the next server is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const READ_BYTES: usize = 64 << 10;
/// The longest answer that is accepted.
const MAX_FRAME_BYTES: usize = 256 << 20;

/// The reason why a connection has ended.
enum End {
    Lost(io::Error),
    /// No other connection can help.
    Final(Error),
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> Self {
        Self::Lost(error)
    }
}

pub(crate) async fn run(shared: Arc<Shared>, servers: Vec<String>, connector: Connector) {
    for server in servers.iter().cycle() {
        let opened = timeout(ATTEMPT_TIMEOUT, open(&shared, server, &connector)).await;
        let Err(end) = match opened.unwrap_or_else(|elapsed| Err(End::Lost(elapsed.into()))) {
            Ok(stream) => exchange(&shared, stream).await,
            Err(end) => Err(end),
        };

        {
            let mut session = lock(&shared.session);
            let state = match end {
                End::Lost(error) => {
                    session.failure = format!("{server}: {error}");
                    Ok(false)
                }
                End::Final(error) => Err(error),
            };
            session.has_gap |= shared.is_connected.send_replace(state) == Ok(true);
            session.protocol.abandon().for_each(drop);
            session.output.clear();
            shared.has_news.notify_one();
            if state.is_err() {
                return;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn closed() -> End {
    End::Lost(io::Error::other(
        "the server has closed the connection, as it does without a majority or with a full disk",
    ))
}

async fn open(shared: &Shared, server: &str, connector: &Connector) -> Result<Stream, End> {
    let mut stream = connector.connect(server).await?;
    let mut frame = Vec::new();
    lock(&shared.session).protocol.handshake().write(&mut frame);
    stream.write_all(&frame).await?;

    let length = stream.read_u32().await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => closed(),
        _ => error.into(),
    })?;
    if length > 1_024 {
        return Err(io::Error::other("this is no port for ZooKeeper's clients").into());
    }
    frame.resize(length as usize, 0);
    stream.read_exact(&mut frame).await?;

    let Session { protocol, output, .. } = &mut *lock(&shared.session);
    protocol.open(&frame, output).map_err(End::Final)?;
    shared.is_connected.send_modify(|state| *state = Ok(true));
    shared.has_news.notify_one();
    Ok(stream)
}

async fn exchange(shared: &Shared, stream: Stream) -> Result<std::convert::Infallible, End> {
    let timeout_ms = lock(&shared.session).protocol.handshake().timeout_ms;
    let third = Duration::from_millis(timeout_ms.unsigned_abs().into()) / 3;
    let (reader, writer) = tokio::io::split(stream);

    // ZooKeeper's own client has the same intervals. They leave a third of the timeout for a move.
    tokio::select! {
        end = write(shared, writer, third) => end,
        end = read(shared, reader, 2 * third) => end,
    }
}

async fn write(
    shared: &Shared,
    mut writer: impl AsyncWrite + Unpin,
    ping_interval: Duration,
) -> Result<std::convert::Infallible, End> {
    let mut bytes = Vec::new();
    loop {
        bytes.clear();
        std::mem::swap(&mut bytes, &mut lock(&shared.session).output);
        writer.write_all(&bytes).await?;
        writer.flush().await?;
        if timeout(ping_interval, shared.has_output.notified()).await.is_err() {
            let Session { protocol, output, .. } = &mut *lock(&shared.session);
            protocol.ping(output);
        }
    }
}

async fn read(
    shared: &Shared,
    mut reader: impl AsyncRead + Unpin,
    max_silence: Duration,
) -> Result<std::convert::Infallible, End> {
    let mut input = Vec::new();
    loop {
        input.reserve(READ_BYTES);
        let count = timeout(max_silence, reader.read_buf(&mut input)).await;
        if count.map_err(io::Error::from)?? == 0 || input.len() > MAX_FRAME_BYTES {
            return Err(closed());
        }

        let mut session = lock(&shared.session);
        let mut rest = Reader(&input);
        let mut used = 0;
        while let Ok(frame) = rest.bytes() {
            used += 4 + frame.len();
            match session.protocol.receive(frame).map_err(End::Final)? {
                Received::Answer(sender, zxid, result) => {
                    let events = session.events.drain(..).collect();
                    // The caller may have given up.
                    sender.send(Answer { zxid, events, result }).ok();
                }
                Received::Event(event) => {
                    session.events.push_back(event);
                    shared.has_news.notify_one();
                }
                Received::Other => {}
            }
        }
        drop(session);
        input.drain(..used);
    }
}
