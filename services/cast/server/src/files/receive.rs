//! The receiver: stores incoming files in one folder until it is stopped.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tokio::sync::mpsc;

use super::inlet::Inlet;
use super::options::check_stream_name;
use super::receiver::Receiver;
use super::{Error, Network, ReceiveOptions, message, parts};

#[derive(Clone, Debug)]
pub struct Receiving {
    /// The destination folder, created if missing.
    pub dir: PathBuf,
    /// The multicast group and interface to listen on.
    pub place: Network,
    /// The unicast address, for senders that do not reach the group. `None` takes any free port.
    pub listen: Option<SocketAddr>,
    pub name: String,
    /// Whether to stop after the first transfer.
    pub is_once: bool,
    /// Whether to sync each file to disk before it gets its final name.
    pub is_synced: bool,
    /// Incoming datagrams per million to drop on purpose, for testing.
    pub drop_per_million: u32,
}

/// An event of a receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Arrival {
    Begun {
        files: usize,
        /// The total size of the files.
        bytes: u64,
        from: SocketAddr,
    },
    /// The share of the transfer received so far, in thousandths.
    Progress(u64),
    /// A file is complete and has its final name.
    Whole {
        /// The file's path below the folder.
        name: String,
        bytes: u64,
    },
    /// A file, folder or link could not be received.
    Failed {
        /// The path below the folder, or `transfer` if the whole transfer is refused.
        name: String,
        why: String,
    },
    /// The transfer has ended: every file is complete or has failed.
    Ended { whole: usize, failed: usize },
    /// The sender went away before the transfer was complete. A later transfer can resume it.
    /// A one-way transfer first reports each missing file as `Failed`, and then `Ended`.
    Broken,
}

/// Receives files until `stop` completes or, with `is_once`, until one transfer has ended.
/// Fails with [`Error`], if the receiver cannot listen or cannot write to its folder.
pub async fn receive<T>(
    config: &Receiving,
    options: &ReceiveOptions,
    stop: impl Future<Output = T>,
    mut on_event: impl FnMut(Arrival),
) -> Result<Option<T>, Error> {
    check_stream_name(options.stream_name.as_deref(), false)?;
    let (finished, results) = mpsc::unbounded_channel();
    let mut inlet = Inlet::open(config, options, results)?;

    let io = |error| Error::Folder { path: config.dir.clone(), error };
    std::fs::create_dir_all(&config.dir).map_err(io)?;
    parts::sweep(&config.dir, &BTreeSet::new(), &BTreeSet::new());

    let me = message::receiver_id(folder_hash(&config.dir).map_err(io)?, synod_io::random::u64());
    let mut receiver = Receiver::new(config, options, me, inlet.room(), finished);
    tokio::pin!(stop);
    loop {
        tokio::select! {
            how = &mut stop => {
                receiver.close_all();
                return Ok(Some(how));
            }
            turned = inlet.turn(&mut receiver) => turned?,
        }
        receiver.events.drain(..).for_each(&mut on_event);
        if config.is_once && receiver.has_ended {
            receiver.close_all();
            return Ok(None);
        }
    }
}

/// Identifies a folder among those of one machine.
fn folder_hash(dir: &Path) -> io::Result<u64> {
    let metadata = std::fs::metadata(dir)?;
    let identity =
        format!("{} {} {}", metadata.dev(), metadata.ino(), dir.canonicalize()?.display());
    Ok(synod_codec::hash(identity.as_bytes()))
}
