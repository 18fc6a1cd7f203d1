//! Fetches the output of other workers' maps, in batches, by the protocol of [`shuffle`].
//!
//! All fetched segments of a job share one file, because a file for each would cost more than a
//! small segment does.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::SmallMap;
use synod_io::sync::lock;
use synod_mapreduce_client::step::Scratch;
use synod_mapreduce_core::Work;
use synod_mapreduce_core::cluster::{Fetch, FetchError, JobId, SILENCE_MS};
use synod_runtime::DiskReserve;
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::shuffle::{self, CONNECT_TIMEOUT, MISSING, PIECE_BYTES, TIMEOUT};

/// Maximum number of idle connections that a worker keeps to all others together.
const MAX_IDLE: usize = 32;
/// Time for which a fetch is repeated. The leader then has declared a silent holder dead.
const RETRY_TIME: Duration = Duration::from_millis(SILENCE_MS);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type Connection = BufReader<Stream>;
type Idle = Mutex<BTreeMap<String, Vec<Connection>>>;
type Results = Vec<(Fetch, Result<(), FetchError>)>;

/// Fetches segments into the scratch folder.
pub(super) struct Fetcher {
    scratch: Scratch,
    reserve: DiskReserve,
    idle: Arc<Idle>,
    stores: SmallMap<JobId, Arc<Store>>,
}

/// The fetched segments of one job.
struct Store {
    file: File,
    /// The offset for the next segment. A fetch that fails leaves a gap.
    end: AtomicU64,
    ranges: Mutex<BTreeMap<Fetch, Range<u64>>>,
}

enum CopyError {
    Network(io::Error),
    Disk(io::Error),
}

impl<E: Into<io::Error>> From<E> for CopyError {
    fn from(error: E) -> Self {
        Self::Network(error.into())
    }
}

impl Fetcher {
    pub(super) fn new(scratch: Scratch, reserve: DiskReserve) -> Self {
        Self { scratch, reserve, idle: Arc::default(), stores: SmallMap::new() }
    }

    /// For each source of a reduce, the range of its segment if that was fetched.
    pub(super) fn ranges(&self, job: JobId, work: &Work) -> Vec<Option<Range<u64>>> {
        let ranges = self.stores.get(&job).map(|store| lock(&store.ranges));
        let fetch = |map| Fetch { job, partition: work.attempt.task.number, map };
        let sources = work.sources.iter();
        sources.map(|source| ranges.as_ref()?.get(&fetch(source.attempt)).cloned()).collect()
    }

    pub(super) fn forget(&mut self, job: JobId) {
        self.stores.remove(&job);
    }

    /// Fetches segments of `job` from the worker at `address`. The results have the same order.
    pub(super) fn fetch(
        &mut self,
        job: JobId,
        fetches: Vec<Fetch>,
        address: String,
    ) -> impl Future<Output = Results> + use<> {
        // Create the file now: later, the job's folder may have been discarded.
        let store = self.store(job);
        let (reserve, idle) = (self.reserve.clone(), self.idle.clone());
        let (folder, path) = (self.scratch.root().to_owned(), self.scratch.fetched_segments(job));
        async move {
            let (mut pending, mut results) = (VecDeque::from(fetches), Vec::new());
            let copied = match store {
                Ok(store) => {
                    let (pending, results) = (&mut pending, &mut results);
                    Batch { store, reserve, folder, pending, results }.run(&idle, &address).await
                }
                Err(error) => Err(CopyError::Disk(error)),
            };
            let error = match copied {
                Ok(()) => return results,
                Err(CopyError::Disk(error)) => {
                    FetchError::Local(format!("cannot write {}: {error}", path.display()))
                }
                Err(CopyError::Network(error)) => {
                    tracing::info!(%error, address, "cannot fetch the output of maps");
                    FetchError::Remote
                }
            };
            results.extend(pending.into_iter().map(|fetch| (fetch, Err(error.clone()))));
            results
        }
    }

    fn store(&mut self, job: JobId) -> io::Result<Arc<Store>> {
        if let Some(store) = self.stores.get(&job) {
            return Ok(store.clone());
        }
        fs::create_dir_all(self.scratch.job(job))?;
        let file = File::create(self.scratch.fetched_segments(job))?;
        let store = Arc::new(Store { file, end: AtomicU64::new(0), ranges: Mutex::default() });
        self.stores.insert(job, store.clone());
        Ok(store)
    }
}

/// Fetches from one holder. Each moves from `pending` to `results` once its bytes are in the file.
struct Batch<'a> {
    store: Arc<Store>,
    reserve: DiskReserve,
    /// A folder on the disk of the store.
    folder: PathBuf,
    pending: &'a mut VecDeque<Fetch>,
    results: &'a mut Results,
}

/// Responses that are not in the file yet.
#[derive(Default)]
struct Received {
    /// Pieces of segments, each with its offset in the file.
    pieces: Vec<(u64, Vec<u8>)>,
    bytes: u64,
    /// The range of each complete segment, or `None` if the holder lacks it.
    segments: Vec<Option<Range<u64>>>,
}

impl Batch<'_> {
    async fn run(mut self, idle: &Idle, address: &str) -> Result<(), CopyError> {
        let mut deadline = Instant::now() + RETRY_TIME;
        let mut reused = lock(idle).get_mut(address).and_then(Vec::pop);
        let connection = loop {
            let (was_idle, count) = (reused.is_some(), self.pending.len());
            let error = match self.copy(reused.take(), address).await {
                Ok(connection) => break connection,
                Err(CopyError::Network(error)) => error,
                Err(error) => return Err(error),
            };
            if self.pending.len() < count {
                deadline = Instant::now() + RETRY_TIME;
            }
            // The other end closes idle connections, so a failure on one proves nothing.
            if was_idle {
                continue;
            }
            // A holder whose process is gone will not recover its segments.
            if error.kind() == ErrorKind::ConnectionRefused || Instant::now() > deadline {
                return Err(CopyError::Network(error));
            }
            sleep(RETRY_PAUSE).await;
        };

        let mut idle = lock(idle);
        if idle.values().map(Vec::len).sum::<usize>() >= MAX_IDLE {
            idle.clear();
        }
        idle.entry(address.into()).or_default().push(connection);
        Ok(())
    }

    /// Requests all pending segments at once, and stores the responses.
    async fn copy(
        &mut self,
        reused: Option<Connection>,
        address: &str,
    ) -> Result<Connection, CopyError> {
        let mut connection = match reused {
            Some(connection) => connection,
            None => connect(address).await?,
        };
        // The requests are a few kilobytes at most, so the write needs no reader at the other end.
        let mut requests = Vec::new();
        for fetch in &*self.pending {
            let start = requests.len();
            requests.push(0);
            synod_codec::encode(fetch, &mut requests);
            requests[start] = (requests.len() - start - 1) as u8;
        }
        timeout(TIMEOUT, connection.write_all(&requests)).await??;
        timeout(TIMEOUT, connection.flush()).await??;

        let mut received = Received::default();
        for _ in 0..self.pending.len() {
            let length = timeout(TIMEOUT, connection.read_u64()).await??;
            if length == MISSING {
                received.segments.push(None);
                continue;
            }
            if length > PIECE_BYTES {
                self.reserve.check(&self.folder, length).map_err(CopyError::Disk)?;
            }
            let start = self.store.end.fetch_add(length, Ordering::Relaxed);
            for offset in (0..length).step_by(PIECE_BYTES as usize) {
                let mut piece = vec![0; (length - offset).min(PIECE_BYTES) as usize];
                timeout(TIMEOUT, connection.read_exact(&mut piece)).await??;
                received.bytes += piece.len() as u64;
                received.pieces.push((start + offset, piece));
                if received.bytes >= PIECE_BYTES {
                    self.write(std::mem::take(&mut received)).await.map_err(CopyError::Disk)?;
                }
            }
            received.segments.push(Some(start..start + length));
        }
        self.write(received).await.map_err(CopyError::Disk)?;
        Ok(connection)
    }

    async fn write(&mut self, received: Received) -> io::Result<()> {
        let Received { pieces, bytes, segments } = received;
        self.reserve.check(&self.folder, bytes)?;
        let store = self.store.clone();
        let write =
            move || pieces.iter().try_for_each(|(at, piece)| store.file.write_all_at(piece, *at));
        spawn_blocking(write).await??;

        let mut ranges = lock(&self.store.ranges);
        for range in segments {
            let fetch = self.pending.pop_front().expect("each response has a request");
            self.results.push((fetch, range.as_ref().map(drop).ok_or(FetchError::Remote)));
            ranges.extend(range.map(|range| (fetch, range)));
        }
        Ok(())
    }
}

async fn connect(address: &str) -> io::Result<Connection> {
    let connector = Connector::current();
    let stream = timeout(CONNECT_TIMEOUT, connector.connect(address)).await??;
    if !shuffle::is_trusted(&stream, &connector) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    Ok(BufReader::new(stream))
}

#[cfg(test)]
mod tests {
    use synod_mapreduce_core::{Attempt, Phase, Task};
    use synod_runtime::FreeSpace;

    use super::*;

    #[tokio::test]
    async fn a_batch_is_copied_except_for_missing_segments_and_unless_the_disk_is_full() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [holder, reducer] = [0, 1].map(|at| Scratch::new(dirs[at].path().into()));
        let (job, task) = (JobId(1), Task { phase: Phase::Map, number: 0 });
        let map = Attempt { task, epoch: 1, nth: 1 };
        let fetch = |partition| Fetch { job, partition, map };
        let bytes: Vec<u8> = (0..3 * PIECE_BYTES).map(|at| (at % 251) as u8).collect();
        let offsets = [0, 3, 3, 3 * PIECE_BYTES - 9, 3 * PIECE_BYTES];
        fs::create_dir_all(holder.attempt(job, map)).unwrap();
        fs::write(holder.index(job, map), offsets.map(u64::to_le_bytes).as_flattened()).unwrap();
        fs::write(holder.own(fetch(0)).unwrap().0, &bytes).unwrap();
        let listener = shuffle::listen("127.0.0.1", 0, None).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let gate = shuffle::Gate::new(None, synod_tls::PlainAccess::default(), &[]);
        tokio::spawn(shuffle::serve(listener, gate, holder));

        let with_room = |room| {
            Fetcher::new(reducer.clone(), DiskReserve::new(FreeSpace::of(move |_| Ok(room)), 0))
        };
        let mut fetcher = with_room(u64::MAX);
        let batch = [3, 9, 2, 1, 0].map(fetch);
        let results = fetcher.fetch(job, batch.into(), address.clone()).await;
        let outcome =
            |fetch: Fetch| if fetch.partition == 9 { Err(FetchError::Remote) } else { Ok(()) };
        assert_eq!(results, batch.map(|fetch| (fetch, outcome(fetch))));
        let stored = fs::read(reducer.fetched_segments(job)).unwrap();
        for (partition, ends) in (0..).zip(offsets.windows(2)) {
            let range = lock(&fetcher.stores[&job].ranges)[&fetch(partition)].clone();
            let expected = &bytes[ends[0] as usize..ends[1] as usize];
            assert!(stored[range.start as usize..range.end as usize] == *expected, "{partition}");
        }

        let full = with_room(100).fetch(job, vec![fetch(2)], address).await;
        assert!(matches!(full[..], [(_, Err(FetchError::Local(_)))]), "{full:?}");
    }
}
