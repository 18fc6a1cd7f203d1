//! Streams of unknown length: [`send_stream`] and [`receive_stream`].
//!
//! ```text
//!   reader ─▶ input ─▶ segment 0, 1, … last ═══▶ chain ─▶ output ─▶ writer
//! ```
//!
//! A stream is cut into segments of at most 16 MiB, and each is an ordinary transfer in memory. The
//! next one begins when all receivers have verified this one. Each side holds two segments: one on
//! the network, and one that is being read or written.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::mpsc;

use super::chain::Chain;
use super::inlet::Inlet;
use super::input::Input;
use super::options::check_stream_name;
use super::output::Output;
use super::port::Port;
use super::receiver::Receiver;
use super::stream_loop::StreamRun;
use super::{Error, ReceiveOptions, Receiving, SendOptions, Sending, Summary};

/// Maximum time that a failed receiver waits for its output to take the confirmed segments.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// An event of the sender of a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StreamProgress {
    Joined {
        name: String,
        address: SocketAddr,
    },
    /// A segment has been confirmed.
    Sent {
        /// The length of the stream so far.
        bytes: u64,
        /// The number of receivers that have not failed.
        receivers: usize,
    },
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// An error that a transfer of files can have too.
    #[error(transparent)]
    Transfer(#[from] Error),
    /// This setting does not apply to streams. Nothing was sent.
    #[error("a stream cannot be combined with {0}")]
    Unsupported(&'static str),
    /// The stream ended early. Everything before that point is verified and in order.
    #[error("the stream is incomplete after {bytes} bytes: {why}")]
    Incomplete {
        /// The number of bytes that a receiver has written, or that were confirmed to a sender.
        bytes: u64,
        why: String,
    },
}

/// Sends everything that `input` yields, at the pace of the slowest receiver's output.
///
/// `config.files` must be empty. A receiver that fails, or joins after the first segment, is listed
/// as failed, and the others continue. `input` is read on a thread, which may outlive this call by
/// one read.
/// Fails with [`StreamError`]: too few receivers joined, `input` failed, or `stop` completed.
pub async fn send_stream(
    config: &Sending,
    options: &SendOptions,
    input: impl Read + Send + 'static,
    stop: impl Future<Output = ()>,
    mut on_event: impl FnMut(StreamProgress),
) -> Result<Summary, StreamError> {
    if !config.files.is_empty() {
        return Err(StreamError::Unsupported("files"));
    }
    if options.preserves_attributes {
        return Err(StreamError::Unsupported("permissions and times"));
    }
    if options.one_way.is_some() {
        return Err(StreamError::Unsupported("a one-way transfer"));
    }
    options.check(config).map_err(Error::Io)?;
    check_stream_name(options.stream_name.as_deref(), true).map_err(Error::Io)?;

    let mut run = StreamRun::new(config, options, Port::open(config.place, options)?);
    let input = Input::start(Box::new(input)).map_err(Error::Io)?;
    let ended = tokio::select! {
        ended = run.run(&input, &mut on_event) => ended,
        () = stop => Err(run.incomplete("the sender was stopped".into())),
    };
    if ended.is_err() {
        run.abort().await;
    }
    ended.map(|()| run.summary())
}

/// Receives one stream, writes it to `output`, and returns its length. `on_progress` gets the length
/// so far.
///
/// `config.dir` must be empty, `is_once` true and `is_synced` false. `output` is written on a thread,
/// which may outlive a failed call by two segments.
/// Fails with [`StreamError`]: the receiver cannot listen, or did not get and write the whole stream.
pub async fn receive_stream(
    config: &Receiving,
    options: &ReceiveOptions,
    output: impl Write + Send + 'static,
    stop: impl Future<Output = ()>,
    mut on_progress: impl FnMut(u64),
) -> Result<u64, StreamError> {
    let unsupported = [
        (!config.dir.as_os_str().is_empty(), "a folder"),
        (!config.is_once, "receiving more than once"),
        (config.is_synced, "syncing to disk"),
        (options.is_silent, "a silent receiver"),
    ];
    if let Some((_, setting)) = unsupported.into_iter().find(|(is_set, _)| *is_set) {
        return Err(StreamError::Unsupported(setting));
    }
    check_stream_name(options.stream_name.as_deref(), true).map_err(Error::Io)?;

    let (finished, results) = mpsc::unbounded_channel();
    let mut inlet = Inlet::open(config, options, results)?;
    let output = Output::start(Box::new(output), finished.clone()).map_err(Error::Io)?;
    // A restarted receiver cannot continue a stream, so no part of its id is stable.
    let me = synod_io::random::u64();
    let mut receiver = Receiver::new(config, options, me, inlet.room(), finished);
    receiver.chain = Some(Chain::new(output, options.stream_name.clone()));

    let follow = async {
        let mut reported = 0;
        loop {
            inlet.turn(&mut receiver).await?;
            receiver.events.clear();
            let chain = receiver.chain.as_ref().expect("it was set above");
            if chain.bytes > reported {
                reported = chain.bytes;
                on_progress(reported);
            }
            if chain.outcome.is_some() && !chain.lingers.is_some_and(|id| receiver.is_open(id)) {
                return io::Result::Ok(());
            }
        }
    };
    tokio::select! {
        followed = follow => followed.map_err(Error::Io)?,
        () = stop => {}
    }

    let Chain { outcome, bytes, output, .. } = receiver.chain.expect("it was set above");
    let outcome = outcome.unwrap_or_else(|| Err("the receiver was stopped".into()));
    let Err(why) = outcome else { return Ok(bytes) };

    // A segment is confirmed before it is written, so only the output knows the true count.
    Err(StreamError::Incomplete { bytes: output.close(DRAIN_TIMEOUT).await, why: why.into() })
}
