//! Serves the output of this worker's maps.
//!
//! A connection carries any number of exchanges. The request is a [`Fetch`] after its length in one
//! byte. The response is the segment after its length as a `u64`, or [`MISSING`] alone. A client may
//! send requests before it has the earlier responses. With TLS, both ends must have a node's
//! certificate. Without it, a [`Gate`] decides.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use synod_error::{ErrorMessage, bail};
use synod_fs_client::wire::{Action, Authorization, Inquiry, Presented, Request};
use synod_fs_client::{Client, Options};
use synod_io::panic::tolerate_future;
use synod_mapreduce_client::step::Scratch;
use synod_mapreduce_core::cluster::Fetch;
use synod_tls::{Certificate, Connector, Mode, PlainAccess, Relation, Source, Stream, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

pub(super) const MISSING: u64 = u64::MAX;
/// Size of the pieces in which segments are read and written.
pub(super) const PIECE_BYTES: u64 = 512 << 10;
const MAX_CONNECTIONS: usize = 256;
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for one piece, and for the next request on a connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);

/// Listens at the host's address, or on all addresses if the host is not one of this machine.
pub(super) async fn listen(host: &str, port: u16, tls: Option<&Tls>) -> io::Result<TcpListener> {
    let listener = match TcpListener::bind(format!("{host}:{port}")).await {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            TcpListener::bind((if host.contains(':') { "::" } else { "0.0.0.0" }, port)).await?
        }
        bound => bound?,
    };
    if allows_plain(tls) {
        let safe_way = "give the worker a node's certificate in SYNOD_CERT";
        let checked = PlainAccess::current().check_listen(listener.local_addr()?, safe_way);
        let refused = |why| format!("{why}; nothing was changed");
        checked.map_err(|why| io::Error::new(ErrorKind::InvalidInput, refused(why)))?;
    }
    Ok(listener)
}

/// Decides which callers get map output.
pub(super) struct Gate {
    tls: Option<Tls>,
    access: PlainAccess,
    files: Client,
}

impl Gate {
    /// `nodes` has addresses of members, which are asked about strangers.
    pub(super) fn new(tls: Option<Tls>, access: PlainAccess, nodes: &[String]) -> Self {
        Self { tls, access, files: Client::new(nodes, Options::default()) }
    }

    async fn admit(&self, stream: &Stream) -> Result<(), ErrorMessage> {
        if has_node_certificate(stream) {
            return Ok(());
        }
        if !allows_plain(self.tls.as_ref()) {
            bail!("map output is only for a node's certificate");
        }
        let source = stream.source();
        let relation = self.access.relation(source).await;
        if relation != Relation::Stranger {
            return Ok(());
        }
        if !self.access.admits_as_node(relation) {
            bail!("map output is only for workers, and the caller is {source}");
        }

        // Map output has the contents of files. Only the members know whether a login guards those.
        let caller = Presented::anonymous(source, relation);
        let inquiry = Inquiry { caller, revoked: 0, action: Action::Connect };
        let request = Request::Authorize(Box::new(inquiry));
        match self.files.links().master(&request, CONNECT_TIMEOUT).await {
            Ok(Authorization::Unrestricted) => Ok(()),
            Ok(_) => {
                bail!("map output is only for callers who may read all files, unlike {source}")
            }
            Err(error) => bail!("no member can identify the caller: {error}"),
        }
    }
}

/// Serves segments. Never returns.
pub(super) async fn serve(listener: TcpListener, gate: Gate, scratch: Scratch) {
    let gate = Arc::new(gate);
    let serve = move |socket| {
        let (gate, scratch) = (gate.clone(), scratch.clone());
        let connection = async move { serve_connection(socket, &gate, &scratch).await };
        tolerate_future(Box::pin(connection))
    };
    synod_net::serve(listener, MAX_CONNECTIONS, serve).await;
}

async fn serve_connection(socket: TcpStream, gate: &Gate, scratch: &Scratch) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let accepted = timeout(CONNECT_TIMEOUT, synod_tls::accept(gate.tls.as_ref(), socket)).await?;
    let stream = accepted.map_err(|_| ErrorKind::PermissionDenied)?;
    if let Err(why) = gate.admit(&stream).await {
        // A probe of the port, as by `synod doctor`, has closed its socket by now.
        if stream.is_secure() || stream.source() != Source::Unknown {
            tracing::warn!(target: "audit", "denied: {why}");
        }
        return Err(ErrorKind::PermissionDenied.into());
    }
    let (mut stream, mut requests) = (BufReader::new(stream), VecDeque::new());
    loop {
        // The requests that have arrived together share one call to the disk and one write.
        while requests.is_empty() || has_request(stream.buffer()) {
            let mut request = vec![0; timeout(TIMEOUT, stream.read_u8()).await??.into()];
            timeout(TIMEOUT, stream.read_exact(&mut request)).await??;
            requests.push_back(synod_codec::decode(&request).map_err(io::Error::other)?);
        }
        while !requests.is_empty() {
            let scratch = scratch.clone();
            let gathered = spawn_blocking(move || (gather(&scratch, &mut requests), requests));
            let (responses, rest) = gathered.await?;
            requests = rest;
            send(stream.get_mut(), responses?).await?;
        }
        timeout(TIMEOUT, stream.flush()).await??;
    }
}

fn has_request(buffer: &[u8]) -> bool {
    buffer.split_first().is_some_and(|(length, rest)| rest.len() >= usize::from(*length))
}

struct Responses {
    bytes: Vec<u8>,
    /// The last segment, if it did not fit into `bytes`.
    large: Option<(File, Range<u64>)>,
}

/// Takes requests until their responses fill a piece.
fn gather(scratch: &Scratch, requests: &mut VecDeque<Fetch>) -> io::Result<Responses> {
    let mut bytes = Vec::new();
    while let Some(fetch) = requests.pop_front() {
        let found = scratch.own(fetch).and_then(|(path, range)| Ok((File::open(path)?, range)));
        let Ok((file, range)) = found else {
            bytes.extend(MISSING.to_be_bytes());
            continue;
        };
        let length = range.end.saturating_sub(range.start);
        bytes.extend(length.to_be_bytes());
        let start = bytes.len();
        if length > PIECE_BYTES.saturating_sub(start as u64) {
            return Ok(Responses { bytes, large: Some((file, range)) });
        }
        bytes.resize(start + length as usize, 0);
        file.read_exact_at(&mut bytes[start..], range.start)?;
    }
    Ok(Responses { bytes, large: None })
}

async fn send(stream: &mut Stream, responses: Responses) -> io::Result<()> {
    let mut piece = responses.bytes;
    timeout(TIMEOUT, stream.write_all(&piece)).await??;
    let Some((mut file, range)) = responses.large else { return Ok(()) };
    for offset in range.clone().step_by(PIECE_BYTES as usize) {
        piece.resize((range.end - offset).min(PIECE_BYTES) as usize, 0);
        let read = move || file.read_exact_at(&mut piece, offset).map(|()| (file, piece));
        (file, piece) = spawn_blocking(read).await??;
        timeout(TIMEOUT, stream.write_all(&piece)).await??;
    }
    Ok(())
}

fn allows_plain(tls: Option<&Tls>) -> bool {
    tls.is_none_or(|tls| tls.mode() == Mode::Accept)
}

fn has_node_certificate(stream: &Stream) -> bool {
    stream.certificate().is_some_and(Certificate::is_node)
}

/// Whether the holder at the other end of `stream` may supply map output.
pub(super) fn is_trusted(stream: &Stream, connector: &Connector) -> bool {
    has_node_certificate(stream)
        || allows_plain(connector.tls()) && connector.plain_access().admit_server(stream).is_ok()
}
