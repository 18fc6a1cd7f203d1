//! Cuts a file into pieces, and sends those that the cluster lacks.
//!
//! The cuts depend on the contents (a gear hash), so an insertion changes only the pieces around it.
//! Versions of a jar therefore share most of their pieces.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use futures_util::stream::{StreamExt, iter};
use serde::de::DeserializeOwned;
use synod_cli::exit::{Exit, Failure, Result};
use synod_net::http::{Client, Request, StatusCode, Timeouts};
use synod_net::{Failover, Outcome, Retry};
use synod_tasks_client::api::{DeclareFile, Done, MissingPieces, to_json};
use synod_tasks_client::files::{
    DECLARE_ROUTE, Hasher, MAX_PIECE_BYTES, MIN_PIECE_BYTES, PIECE_ROUTE,
};
use synod_tasks_core::{Digest, PieceId};
use synod_tls::Connector;

use super::source::check_size;
use crate::master::parse;

/// A cut follows a byte at which the hash has this many leading ones: once in 128 KiB.
const CUT_BITS: u32 = 17;
const PIECES_IN_FLIGHT: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the master waits for the body of a piece.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// Maximum rounds of sending. One is enough, unless the cluster drops a stalled upload.
const MAX_ROUNDS: usize = 3;

pub(super) struct Upload {
    file: File,
    pub(super) digest: Digest,
    /// Each piece with its offset.
    pieces: Vec<(u64, PieceId)>,
}

impl Upload {
    pub(super) fn new(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let (mut whole, mut pieces, mut offset) = (Hasher::default(), Vec::new(), 0);
        let mut buffer = Vec::with_capacity(MAX_PIECE_BYTES);
        loop {
            (&file).take((MAX_PIECE_BYTES - buffer.len()) as u64).read_to_end(&mut buffer)?;
            if buffer.is_empty() {
                return Ok(Self { file, digest: whole.finish(), pieces });
            }
            let length = first_cut(&buffer);
            whole.update(&buffer[..length]);
            let digest = Hasher::digest(&buffer[..length]);
            pieces.push((offset, PieceId { digest, bytes: length as u32 }));
            buffer.drain(..length);
            offset += length as u64;
            check_size(offset)?;
        }
    }

    fn read(&self, offset: u64, piece: PieceId) -> Result<Vec<u8>> {
        let mut contents = vec![0; piece.bytes as usize];
        let read = self.file.read_exact_at(&mut contents, offset);
        if read.is_err() || Hasher::digest(&contents) != piece.digest {
            return Err(Failure::new(Exit::NotDone, "it changed during the upload"));
        }
        Ok(contents)
    }
}

/// The length of the first piece of `bytes`.
fn first_cut(bytes: &[u8]) -> usize {
    let mut hash = 0_u64;
    for (at, byte) in bytes.iter().enumerate().skip(MIN_PIECE_BYTES) {
        let mixed = (u64::from(*byte) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash << 1).wrapping_add(mixed ^ (mixed >> 29));
        if hash.leading_ones() >= CUT_BITS {
            return at + 1;
        }
    }
    bytes.len()
}

/// A connection to the master, for uploads. Every request may be repeated.
pub(super) struct Uploader {
    client: Client,
    nodes: Failover,
    timeout: Duration,
}

impl Uploader {
    pub(super) fn new(nodes: &[String], timeout: Duration) -> Self {
        let timeouts = Timeouts::new(CONNECT_TIMEOUT, RESPONSE_TIMEOUT).keep_idle(IDLE_TIMEOUT);
        let client = Client::new(Connector::current(), timeouts);
        Self { client, nodes: Failover::new(nodes.to_vec()), timeout }
    }

    /// Returns once the cluster has the whole file.
    pub(super) async fn send(&self, upload: &Upload) -> Result<()> {
        let pieces = upload.pieces.iter().map(|(_, piece)| (piece.digest.to_string(), piece.bytes));
        let file = DeclareFile { sha256: upload.digest.to_string(), pieces: pieces.collect() };
        let declaration = Request::post_json(DECLARE_ROUTE, to_json(&file).to_string());
        let route = &format!("{PIECE_ROUTE}/{}", upload.digest);
        for _ in 0..MAX_ROUNDS {
            let MissingPieces { missing } = self.request(&declaration).await?;
            let mut missing: BTreeSet<Digest> =
                missing.iter().filter_map(|digest| digest.parse().ok()).collect();
            if missing.is_empty() {
                return Ok(());
            }
            let pieces = upload.pieces.iter().filter(|(_, piece)| missing.remove(&piece.digest));
            let requests = iter(pieces).map(|(offset, piece)| async move {
                self.request::<Done>(&Request::post(route, upload.read(*offset, *piece)?)).await
            });
            let mut responses = requests.buffer_unordered(PIECES_IN_FLIGHT);
            while responses.next().await.transpose()?.is_some() {}
        }
        Err(Failure::new(Exit::NotDone, "the cluster keeps dropping the upload; try again"))
    }

    async fn request<T: DeserializeOwned>(&self, request: &Request) -> Result<T> {
        let attempt = |address: String| async move {
            let response = self.client.send(&address, request).await?;
            if response.status() == StatusCode::NOT_FOUND {
                let why = "the node runs no tasks, or a release that cannot deliver files";
                return Err(synod_net::Error::new(Outcome::Refused, &address, why));
            }
            response.success().await?.bytes(MAX_RESPONSE_BYTES).await
        };
        let retry = Retry::within(self.timeout, RETRY_PAUSE).repeatable(true);
        let body = self.nodes.run(retry, attempt).await.map_err(|error| {
            let is_unreachable = error.outcome == Outcome::NotSent;
            Failure::new(if is_unreachable { Exit::Unreachable } else { Exit::NotDone }, error)
        })?;
        parse(&body)
    }
}
