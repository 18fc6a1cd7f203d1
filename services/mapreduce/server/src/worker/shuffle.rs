//! Serves the output of this worker's maps, and fetches that of others.
//!
//! A connection carries any number of exchanges. The request is a [`Fetch`] after its length in one
//! byte. The response is the segment after its length as a `u64`, or [`MISSING`] alone. With TLS,
//! both ends must have a node's certificate.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::sync::lock;
use synod_mapreduce_client::step::Scratch;
use synod_mapreduce_core::cluster::{Fetch, FetchError, SILENCE_MS};
use synod_runtime::DiskReserve;
use synod_tls::{Certificate, Connector, Mode, Stream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

const MISSING: u64 = u64::MAX;
/// Size of the pieces in which a segment is read and written.
const PIECE_BYTES: u64 = 512 << 10;
const MAX_CONNECTIONS: usize = 256;
/// Maximum number of idle connections that a worker keeps to all others together.
const MAX_IDLE: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for one piece, and for the next request on a connection.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Time for which a fetch is repeated. The leader then has declared a silent holder dead.
const RETRY_TIME: Duration = Duration::from_millis(SILENCE_MS);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Listens at the host's address, or on all addresses if the host is not one of this machine.
pub(super) async fn listen(host: &str, port: u16) -> io::Result<TcpListener> {
    match TcpListener::bind(format!("{host}:{port}")).await {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            TcpListener::bind((if host.contains(':') { "::" } else { "0.0.0.0" }, port)).await
        }
        bound => bound,
    }
}

/// Serves segments. Never returns.
pub(super) async fn serve(listener: TcpListener, tls: Option<Tls>, scratch: Scratch) {
    let serve = move |socket| {
        let (tls, scratch) = (tls.clone(), scratch.clone());
        async move { serve_connection(socket, tls.as_ref(), &scratch).await }
    };
    synod_net::serve(listener, MAX_CONNECTIONS, serve).await;
}

async fn serve_connection(
    socket: TcpStream,
    tls: Option<&Tls>,
    scratch: &Scratch,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let accepted = timeout(CONNECT_TIMEOUT, synod_tls::accept(tls, socket)).await?;
    let mut stream = accepted.map_err(|_| ErrorKind::PermissionDenied)?;
    if !is_trusted(&stream, tls) {
        tracing::warn!(target: "audit", "denied: map output is only for a node's certificate");
        return Err(ErrorKind::PermissionDenied.into());
    }
    loop {
        let mut request = vec![0; timeout(TIMEOUT, stream.read_u8()).await??.into()];
        timeout(TIMEOUT, stream.read_exact(&mut request)).await??;
        let fetch = synod_codec::decode(&request).map_err(io::Error::other)?;
        let found = scratch.own(fetch).and_then(|(path, range)| Ok((File::open(path)?, range)));
        let length =
            found.as_ref().map_or(MISSING, |(_, range)| range.end.saturating_sub(range.start));
        timeout(TIMEOUT, stream.write_u64(length)).await??;
        if let Ok((mut file, range)) = found {
            let mut piece = Vec::new();
            for offset in range.clone().step_by(PIECE_BYTES as usize) {
                piece.resize((range.end - offset).min(PIECE_BYTES) as usize, 0);
                let read = move || file.read_exact_at(&mut piece, offset).map(|()| (file, piece));
                (file, piece) = spawn_blocking(read).await??;
                timeout(TIMEOUT, stream.write_all(&piece)).await??;
            }
        }
        timeout(TIMEOUT, stream.flush()).await??;
    }
}

fn is_trusted(stream: &Stream, tls: Option<&Tls>) -> bool {
    tls.is_none_or(|tls| tls.mode() == Mode::Accept)
        || stream.certificate().is_some_and(Certificate::is_node)
}

/// Fetches segments into the scratch folder.
#[derive(Clone)]
pub(super) struct Fetcher {
    scratch: Scratch,
    reserve: DiskReserve,
    idle: Arc<Mutex<BTreeMap<String, Vec<Stream>>>>,
}

impl Fetcher {
    pub(super) fn new(scratch: Scratch, reserve: DiskReserve) -> Self {
        Self { scratch, reserve, idle: Arc::default() }
    }

    /// Fetches a segment from the worker at `address`.
    pub(super) fn fetch(
        &self,
        fetch: Fetch,
        address: String,
    ) -> impl Future<Output = Result<(), FetchError>> + use<> {
        // Create the file now: later, the job's folder may have been discarded.
        let (fetcher, path) = (self.clone(), self.scratch.fetched(fetch));
        let file =
            fs::create_dir_all(self.scratch.job(fetch.job)).and_then(|()| File::create(&path));
        async move {
            let local =
                |error| FetchError::Local(format!("cannot write {}: {error}", path.display()));
            let (file, deadline) = (Arc::new(file.map_err(local)?), Instant::now() + RETRY_TIME);
            loop {
                let error = match fetcher.copy(fetch, &address, &file).await {
                    Ok(stored) => return stored.map_err(local),
                    Err(error) => error,
                };
                // A holder that lacks the segment, or whose process is gone, will not recover it.
                let is_final =
                    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
                if is_final || Instant::now() > deadline {
                    tracing::info!(%error, address, map = %fetch.map, "cannot fetch a map's output");
                    return Err(FetchError::Remote);
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Copies a segment into `file`. The outer error is the network's, and the inner the disk's.
    async fn copy(
        &self,
        fetch: Fetch,
        address: &str,
        file: &Arc<File>,
    ) -> io::Result<io::Result<()>> {
        let (mut stream, length) = self.request(fetch, address).await?;
        if let Err(error) = self.reserve.check(self.scratch.root(), length) {
            return Ok(Err(error));
        }
        let mut piece = Vec::new();
        for offset in (0..length).step_by(PIECE_BYTES as usize) {
            piece.resize((length - offset).min(PIECE_BYTES) as usize, 0);
            timeout(TIMEOUT, stream.read_exact(&mut piece)).await??;
            let file = file.clone();
            piece = match spawn_blocking(move || file.write_all_at(&piece, offset).map(|()| piece))
                .await?
            {
                Ok(piece) => piece,
                Err(error) => return Ok(Err(error)),
            };
        }
        let mut idle = lock(&self.idle);
        if idle.values().map(Vec::len).sum::<usize>() >= MAX_IDLE {
            idle.clear();
        }
        idle.entry(address.into()).or_default().push(stream);
        Ok(Ok(()))
    }

    /// Returns a connection on which the segment follows, and its length.
    async fn request(&self, fetch: Fetch, address: &str) -> io::Result<(Stream, u64)> {
        let idle = lock(&self.idle).get_mut(address).and_then(Vec::pop);
        // The other end closes idle connections, so a failure on one proves nothing.
        if let Some(stream) = idle
            && let Ok(Ok(response)) = timeout(CONNECT_TIMEOUT, ask(stream, fetch)).await
        {
            return Ok(response);
        }
        let connector = Connector::current();
        let stream = timeout(CONNECT_TIMEOUT, connector.connect(address)).await??;
        if !is_trusted(&stream, connector.tls()) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        timeout(TIMEOUT, ask(stream, fetch)).await?
    }
}

async fn ask(mut stream: Stream, fetch: Fetch) -> io::Result<(Stream, u64)> {
    let mut request = vec![0];
    synod_codec::encode(&fetch, &mut request);
    request[0] = (request.len() - 1) as u8;
    stream.write_all(&request).await?;
    stream.flush().await?;
    match stream.read_u64().await? {
        MISSING => Err(io::Error::new(ErrorKind::NotFound, "the worker does not have it")),
        length => Ok((stream, length)),
    }
}

#[cfg(test)]
mod tests {
    use synod_mapreduce_core::cluster::JobId;
    use synod_mapreduce_core::{Attempt, Phase, Task};
    use synod_runtime::FreeSpace;

    use super::*;

    #[tokio::test]
    async fn a_segment_is_copied_unless_it_is_missing_or_the_disk_is_full() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [holder, reducer] = [0, 1].map(|at| Scratch::new(dirs[at].path().into()));
        let map = Attempt { task: Task { phase: Phase::Map, number: 0 }, epoch: 1, nth: 1 };
        let fetch = |partition| Fetch { job: JobId(1), partition, map };
        let bytes: Vec<u8> = (0..2 * PIECE_BYTES).map(|at| (at % 251) as u8).collect();
        fs::create_dir_all(holder.attempt(JobId(1), map)).unwrap();
        let index = [0, 3, 2 * PIECE_BYTES].map(u64::to_le_bytes);
        fs::write(holder.index(JobId(1), map), index.as_flattened()).unwrap();
        fs::write(holder.own(fetch(0)).unwrap().0, &bytes).unwrap();
        let listener = listen("127.0.0.1", 0).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(serve(listener, None, holder));

        let with_room = |room| {
            Fetcher::new(reducer.clone(), DiskReserve::new(FreeSpace::of(move |_| Ok(room)), 0))
        };
        let fetcher = with_room(u64::MAX);
        for (partition, expected) in [(0, &bytes[..3]), (1, &bytes[3..])] {
            assert_eq!(fetcher.fetch(fetch(partition), address.clone()).await, Ok(()));
            assert!(fs::read(reducer.fetched(fetch(partition))).unwrap() == expected);
        }
        assert_eq!(fetcher.fetch(fetch(2), address.clone()).await, Err(FetchError::Remote));
        let full = with_room(100).fetch(fetch(1), address).await;
        assert!(matches!(full, Err(FetchError::Local(_))), "{full:?}");
    }
}
