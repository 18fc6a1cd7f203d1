//! The sender's settings, results and entry points.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::one_way::OneWayRun;
use super::options::check_stream_name;
use super::port::Port;
use super::send_loop::Run;
use super::source::Source;
use super::{Error, Network, SendOptions};

#[derive(Clone, Debug)]
pub struct Sending {
    /// The files and folders. The last components of their paths must differ.
    pub files: Vec<PathBuf>,
    /// The group that receivers have joined.
    pub place: Network,
    /// Receivers that the group does not reach: each gets a copy of its own. One that does not answer within `wait` is
    /// reported as failed.
    pub to: Vec<SocketAddr>,
    /// The transfer begins once this many receivers have joined. With 0 the number is unknown: the transfer begins with
    /// the first one, and stays open to others for at least a second.
    pub receivers: usize,
    /// Maximum time to wait for receivers to join.
    pub wait: Duration,
    /// A receiver that is silent or gets no data for this long is dropped from the transfer.
    pub receiver_timeout: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// The sender has begun to look for receivers.
    Calls {
        files: usize,
        /// The total size of the files.
        bytes: u64,
    },
    Joined {
        name: String,
        address: SocketAddr,
    },
    /// A periodic report during the transfer.
    Sent {
        /// The share that the slowest receiver has, in thousandths.
        least: u64,
        receivers: usize,
    },
}

/// The result of a transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    pub files: usize,
    /// The total size of the files.
    pub bytes: u64,
    /// Bytes sent in blocks, including retransmissions. A block for several receivers counts once.
    pub sent_bytes: u64,
    /// Time from the joining of the first receiver to the end of the last.
    pub elapsed: Duration,
    /// The result for each receiver.
    pub receivers: Vec<Served>,
}

/// The result of a transfer for one receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Served {
    pub name: String,
    pub address: SocketAddr,
    /// `Ok` if the receiver has all files, otherwise the reason.
    pub outcome: Result<(), String>,
    /// Time from the receiver's joining to its end.
    pub elapsed: Duration,
    /// Bytes that were lost on the way to the receiver and retransmitted.
    pub repeated_bytes: u64,
}

/// Sends files until all receivers have them, or until `stop` completes.
///
/// # Errors
/// [`Error`]: a file cannot be read, too few receivers joined, or the transfer was stopped.
pub async fn send(
    config: &Sending,
    options: &SendOptions,
    stop: impl Future<Output = ()>,
    mut on_event: impl FnMut(Progress),
) -> Result<Summary, Error> {
    options.check(config)?;
    check_stream_name(options.stream_name.as_deref(), false)?;
    let mut port = Port::open(config.place, options)?;
    let block_bytes = port.block_bytes(config);
    let (paths, for_listing) = (config.files.clone(), options.clone());
    let list = move || Source::open(&paths, &for_listing, block_bytes);
    let opened = synod_io::task::spawn_blocking(list).await;
    let mut source = opened.map_err(io::Error::other)??;
    on_event(Progress::Calls { files: source.files.len(), bytes: source.bytes });

    if let Some(one_way) = options.one_way {
        let mut run = OneWayRun::new(config, options, one_way, &mut source, &mut port)?;
        let ended = tokio::select! {
            ended = run.run(&mut on_event) => ended,
            () = stop => Err(Error::Stopped),
        };
        if ended.is_err() {
            run.abort().await;
        }
        return ended;
    }

    let mut run = Run::new(config, options, synod_io::random::u64(), &mut source, &mut port)?;
    let ended = tokio::select! {
        ended = run.run(&mut on_event) => ended,
        () = stop => Err(Error::Stopped),
    };
    run.send_end().await;
    ended.map(|()| run.summary())
}
