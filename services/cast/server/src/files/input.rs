//! Reads a stream ahead of the network, on a thread of its own, and cuts it into segments.

use std::io::{self, Read};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use synod_codec::Hash;
use synod_io::sync::{lock, wait};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::manifest::MAX_SEGMENT_BYTES;

/// Maximum size of one read.
const READ_BYTES: usize = 256 << 10;

/// A slow input is collected for this long, because each segment costs several round trips.
const COLLECT_TIME: Duration = Duration::from_millis(50);

/// An idle input yields an empty segment after this long, so that both sides notice a failure.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// A stream that is being read. Dropping this value ends the thread after its current read.
pub(crate) struct Input(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_room: Condvar,
    is_full: Notify,
}

/// The next segment, as far as it has been read.
#[derive(Default)]
struct State {
    bytes: Vec<u8>,
    hash: Hash,
    /// The result of the last read, once the stream has ended.
    end: Option<io::Result<()>>,
    is_dropped: bool,
}

/// A piece of the stream.
pub(crate) struct Cut {
    pub(crate) bytes: Vec<u8>,
    pub(crate) checksum: u64,
    pub(crate) is_last: bool,
}

impl State {
    fn is_full(&self) -> bool {
        self.bytes.len() + READ_BYTES > MAX_SEGMENT_BYTES || self.end.is_some()
    }
}

impl Input {
    pub(crate) fn start(reader: Box<dyn Read + Send>) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        lock(&shared.state).bytes.reserve_exact(MAX_SEGMENT_BYTES);
        let for_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("synod-cast-in".into());
        thread.spawn(move || for_thread.fill(reader))?;
        Ok(Self(shared))
    }

    /// Takes the next segment, which may be empty. The one after it is read into `spare`.
    pub(crate) async fn next(&self, mut spare: Vec<u8>) -> io::Result<Cut> {
        let began = Instant::now();
        loop {
            let (is_full, is_empty) = {
                let state = lock(&self.0.state);
                (state.is_full(), state.bytes.is_empty())
            };
            if is_full || began.elapsed() >= if is_empty { IDLE_TIME } else { COLLECT_TIME } {
                break;
            }
            // The state is checked again after a timeout too.
            timeout_at(Instant::now() + COLLECT_TIME, self.0.is_full.notified()).await.ok();
        }

        spare.clear();
        spare.reserve_exact(MAX_SEGMENT_BYTES);
        let mut state = lock(&self.0.state);
        let is_last = state.end.take().transpose()?.is_some();
        let bytes = std::mem::replace(&mut state.bytes, spare);
        let checksum = std::mem::take(&mut state.hash).finish();
        self.0.has_room.notify_one();
        Ok(Cut { bytes, checksum, is_last })
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        lock(&self.0.state).is_dropped = true;
        self.0.has_room.notify_one();
    }
}

impl Shared {
    /// Reads until the stream ends, and waits whenever the next segment is full.
    fn fill(&self, mut reader: Box<dyn Read + Send>) {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let read = reader.read(&mut buffer);
            let mut state = lock(&self.state);
            match read {
                Ok(0) => state.end = Some(Ok(())),
                Ok(length) => {
                    state.bytes.extend_from_slice(&buffer[..length]);
                    state.hash.update(&buffer[..length]);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => state.end = Some(Err(error)),
            }
            if state.is_full() {
                self.is_full.notify_one();
            }
            if state.end.is_some() {
                return;
            }

            while state.is_full() && !state.is_dropped {
                state = wait(&self.has_room, state);
            }
            if state.is_dropped {
                return;
            }
        }
    }
}
