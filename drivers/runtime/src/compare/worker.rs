//! The thread that hashes frozen states, and that sends them to peers whose replicas are rejected.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use synod_codec::Hash;
use synod_consensus::Snapshot;
use synod_engine::NodeId;
use tracing::{info, warn};

use super::Input;
use super::message::{Digest, RoundId};
use crate::Frozen;
use crate::api::groups::GroupSlot;
use crate::blobs::{Direction, file, send};
use crate::core::inbox::Control;
use crate::transport::{Net, kind};

/// A digest pauses after working for this time. Requests that need the same lock get their turn then.
const SLICE: Duration = Duration::from_millis(1);
/// The pause as a multiple of the work, so that a digest takes at most a quarter of a core.
const PAUSE_FACTOR: u32 = 3;
/// A slice that has taken longer than this has mostly waited for a processor or a lock.
const MAX_SLICE: Duration = Duration::from_millis(10);
/// Number of attempts to send a state, and the pause between them. A node receives one blob at a time.
const SEND_ATTEMPTS: usize = 5;
const SEND_PAUSE: Duration = Duration::from_millis(100);

/// Passes all chunks of a state to the digester. `None` if the digest is abandoned.
type Feed = Box<dyn FnOnce(&mut Digester<'_>) -> Option<()> + Send>;

/// A job of the worker. Each group has at most one digest that is wanted, and one supply per peer.
pub(crate) enum Job {
    Digest { slot: GroupSlot, round: RoundId, version: u64, wanted: Weak<()>, feed: Feed },
    Supply { slot: GroupSlot, to: NodeId, frozen: Frozen, _token: Arc<()> },
    Stop,
}

pub(crate) struct Worker {
    net: Arc<Net>,
    jobs: mpsc::Receiver<Job>,
}

/// Hashes bytes at a bounded rate.
pub(crate) struct Digester<'a> {
    hash: Hash,
    slice_began: Instant,
    is_wanted: &'a dyn Fn() -> bool,
}

impl Digester<'_> {
    /// Returns `None` if the digest is no longer wanted.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Option<()> {
        self.hash.update(bytes);
        let worked = self.slice_began.elapsed();
        if worked >= SLICE {
            thread::sleep(PAUSE_FACTOR * worked.min(MAX_SLICE));
            self.slice_began = Instant::now();
        }
        (self.is_wanted)().then_some(())
    }
}

impl Worker {
    pub(crate) fn new(net: Arc<Net>) -> (mpsc::Sender<Job>, Self) {
        let (sender, jobs) = mpsc::channel();
        (sender, Self { net, jobs })
    }

    pub(crate) fn run(self) {
        for job in &self.jobs {
            match job {
                Job::Digest { slot, round, version, wanted, feed } => {
                    let began = Instant::now();
                    let digest = self.hash(&wanted, feed).map(|hash| Digest { version, hash });
                    let input = Input::Digested { slot, round, digest, took: began.elapsed() };
                    self.net.inbox.control(Control::Compare(input));
                }
                Job::Supply { slot, to, frozen, _token } => {
                    let group = self.net.groups.name(slot);
                    match self.supply(slot, to, frozen) {
                        Ok(()) => info!(%group, %to, "sent the state for a rejected replica"),
                        Err(error) => warn!(%group, %to, "the state was not sent: {error}"),
                    }
                }
                Job::Stop => return,
            }
        }
    }

    fn hash(&self, wanted: &Weak<()>, feed: Feed) -> Option<u64> {
        let is_wanted = || wanted.strong_count() > 0 && !self.net.stopped.load(Relaxed);
        let mut digester =
            Digester { hash: Hash::default(), slice_began: Instant::now(), is_wanted: &is_wanted };
        digester.add(&[])?;

        // A state machine may panic while it is asked for its chunks, as it may for a snapshot.
        let fed = synod_io::panic::tolerate(AssertUnwindSafe(|| feed(&mut digester)));
        fed.inspect_err(|_| warn!("no digest: the state machine panicked, which is a bug"))
            .ok()??;
        Some(digester.hash.finish())
    }

    /// Writes the state to a blob, and sends it. The snapshot on disk would not do: no round has
    /// checked it, and the peer has applied later entries.
    fn supply(&self, slot: GroupSlot, to: NodeId, frozen: Frozen) -> io::Result<()> {
        let net = &self.net;
        let (blob, claim) = file::write(&net.store, &frozen, &net.stopped)?;
        let offer =
            synod_codec::to_vec(&Snapshot { index: frozen.index, epoch: frozen.epoch, blob });
        drop(frozen);

        let group = net.groups.name(slot);
        let attempt = || {
            let busy = || io::Error::other("another transfer is running");
            let transfer = net.transfers.begin(Direction::Out, to).ok_or_else(busy)?;
            send::stream(net, &transfer, group, to, (kind::STATE, &offer), blob, &claim)
        };
        for _ in 1..SEND_ATTEMPTS {
            match attempt() {
                Err(_) if !net.stopped.load(Relaxed) => thread::sleep(SEND_PAUSE),
                result => return result,
            }
        }
        attempt()
    }
}
