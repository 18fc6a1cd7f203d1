//! The bytes of a backup.
//!
//! ```text
//!  "synodbak" version:u32 │ manifest │ chunk │ chunk │ … │ end │
//! ```
//!
//! After the first twelve bytes, the file consists of [frames](synod_codec::frame), each with its
//! own checksum. The manifest is JSON. A chunk comes from a state machine or is a part of a copy.
//! Its group is the index of its service in the manifest. The last frame holds a hash of all
//! earlier frames, which detects missing, duplicated and reordered frames.
//!
//! An incomplete backup has one more frame for each item that could not be read. Readers that do not know that
//! frame refuse the file, so none of them takes a part of a file for the whole.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use synod_codec::Hash;
use synod_codec::frame::{self, Frame};
use synod_error::{ErrorMessage, bail};

/// The first bytes of every backup.
pub const MAGIC: &[u8; 8] = b"synodbak";
/// The format written; the only one read.
const VERSION: u32 = 1;
const PREFIX_BYTES: usize = 12;

const MANIFEST: u8 = 0;
const CHUNK: u8 = 1;
const END: u8 = 2;
const MISSING: u8 = 3;

const MAX_MANIFEST_BYTES: usize = 1 << 20;
/// As in a snapshot.
const MAX_CHUNK_BYTES: usize = 64 << 20;
/// Limit on indexes and epochs. No real log reaches it, and it prevents overflows.
const MAX_INDEX: u64 = 1 << 60;
/// The end of the year 9999.
const MAX_TIME_MS: u64 = 253_402_300_799_000;

/// The description of a backup. Readers ignore unknown keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster, in hexadecimal digits.
    pub cluster: String,
    pub node: u64,
    /// The time of the backup by that node's clock, in milliseconds since 1970.
    pub taken_ms: u64,
    /// The version of that node's program.
    pub version: String,
    /// The replicated log of the cluster.
    pub engine: String,
    /// The number of voters in the cluster.
    pub voters: u64,
    /// The services in the backup, in the order of their chunks.
    pub services: Vec<Held>,
    /// Services whose data lies outside the log, as their clients saw it. Their chunks follow, in this order.
    #[serde(default)]
    pub copied: Vec<String>,
    /// The cluster's services that the backup leaves out.
    pub left_out: Vec<LeftOut>,
    /// The settings of the nodes that answered. Older programs saved none.
    #[serde(default)]
    pub settings: Vec<NodeSettings>,
    /// Whether the backup is of a stopped or isolated node, which may lack acknowledged writes.
    #[serde(default)]
    pub is_from_stopped_node: bool,
    /// The incarnations of some members' directories, and the founding's id. Two foundings of a
    /// cluster have none in common, even under one cluster id. Empty if they are unknown.
    #[serde(default)]
    pub incarnations: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeSettings {
    pub node: u64,
    /// The services that the node's file names. Empty if that file was not available.
    pub services: Vec<String>,
    /// The sections of the node's file, as TOML.
    pub sections: String,
    /// The text of each `SERVICE.toml` in the node's directory, by service.
    pub files: BTreeMap<String, String>,
}

/// A service in a backup.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Held {
    pub name: String,
    /// The last log entry that the saved state includes.
    pub index: u64,
    /// The leaders of a restored cluster must be of later epochs.
    pub epoch: u64,
    /// A human-readable summary of the state.
    pub facts: Map<String, Value>,
}

/// A service whose data lies outside its log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeftOut {
    pub name: String,
    /// Advice on how to save it instead.
    pub instead: String,
}

/// An item that could not be read in full when the backup was taken.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Missing {
    pub service: String,
    /// The file or keyspace.
    pub name: String,
    /// The error that reading it gave.
    pub why: String,
}

impl Missing {
    pub fn new(service: &str, name: &str, why: &str) -> Self {
        Self { service: service.into(), name: name.into(), why: why.into() }
    }
}

/// Writes a backup, piece by piece.
pub struct Encoder(Hash);

impl Encoder {
    /// Starts a backup. Also returns its first bytes.
    pub fn new(manifest: &Manifest) -> (Self, Vec<u8>) {
        let mut encoder = Self(Hash::default());
        let json = serde_json::to_vec(manifest).expect("a manifest is JSON");
        let head = [MAGIC, &VERSION.to_le_bytes()[..], &encoder.frame(MANIFEST, 0, &json)].concat();
        (encoder, head)
    }

    /// Encodes a chunk. `service` is the service's index in the manifest.
    pub fn chunk(&mut self, service: u32, chunk: &[u8]) -> Vec<u8> {
        self.frame(CHUNK, service, chunk)
    }

    pub fn missing(&mut self, missing: &Missing) -> Vec<u8> {
        self.frame(MISSING, 0, &serde_json::to_vec(missing).expect("three strings are JSON"))
    }

    /// Returns the last bytes of the backup.
    pub fn end(mut self) -> Vec<u8> {
        self.frame(END, 0, &self.0.finish().to_le_bytes())
    }

    fn frame(&mut self, kind: u8, group: u32, payload: &[u8]) -> Vec<u8> {
        sum_up(&mut self.0, group, payload);
        let mut out = Vec::with_capacity(payload.len() + frame::OVERHEAD_BYTES);
        frame::write(kind, group, &mut out, |out| out.extend_from_slice(payload));
        out
    }
}

fn sum_up(hash: &mut Hash, group: u32, payload: &[u8]) {
    hash.update(&group.to_le_bytes());
    hash.update(payload);
}

/// A defect in the bytes of a backup.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Flaw {
    /// The magic is missing.
    #[error("the file is not a synod backup (is it compressed or encrypted?)")]
    Foreign,
    /// The format has this unsupported version.
    #[error(
        "the backup has format {0}, and this version reads format {VERSION}: it is damaged, or a \
         newer version wrote it"
    )]
    Version(u32),
    /// The data from this offset on is damaged, for this reason.
    #[error("the backup is damaged from byte {0} on: {1}")]
    Damaged(u64, String),
    /// The data ends early, after this many bytes.
    #[error("the backup is cut short: its {0} bytes lack the end")]
    CutShort(u64),
}

/// Reads a backup as its bytes come, and keeps one frame of it.
#[derive(Default)]
pub struct Decoder {
    buffer: BytesMut,
    /// Bytes that were fed.
    size: u64,
    hash: Hash,
    manifest: Option<Manifest>,
    missing: Vec<Missing>,
    /// The service whose chunks are being read.
    service: u32,
    has_begun: bool,
    has_ended: bool,
}

impl Decoder {
    /// Appends input to the buffer. Read [all chunks](Self::chunk) before feeding more bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        self.buffer.extend_from_slice(bytes);
    }

    pub fn size_bytes(&self) -> u64 {
        self.size
    }

    /// The manifest, once [`chunk`](Self::chunk) has come past it.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// The items that the frames so far mark as missing.
    pub fn missing(&self) -> &[Missing] {
        &self.missing
    }

    /// The next chunk, with the index of its service in the manifest. `None` if the bytes fed so
    /// far hold no further chunk.
    /// Fails with [`Flaw`]; nothing more can be read.
    pub fn chunk(&mut self) -> Result<Option<(usize, Bytes)>, Flaw> {
        while self.begin()? && !self.buffer.is_empty() {
            let at = self.size - self.buffer.len() as u64;
            if self.has_ended {
                return Err(Flaw::Damaged(
                    at,
                    "there are bytes after the end of the backup".into(),
                ));
            }
            let max = if self.manifest.is_some() { MAX_CHUNK_BYTES } else { MAX_MANIFEST_BYTES };
            let frame = frame::read(&mut self.buffer, max);
            let frame = frame.map_err(|error| Flaw::Damaged(at, error.to_string()))?;
            let Some(frame) = frame else { break };
            if let Some(chunk) = self.take(frame).map_err(|why| Flaw::Damaged(at, why.into()))? {
                return Ok(Some((self.service as usize, chunk)));
            }
        }
        Ok(None)
    }

    /// No more bytes come, and all chunks were taken out: the manifest, if the backup was whole.
    /// Fails with [`Flaw::CutShort`]
    pub fn end(&self) -> Result<&Manifest, Flaw> {
        self.manifest.as_ref().filter(|_| self.has_ended).ok_or(Flaw::CutShort(self.size))
    }

    /// Whether what comes before the frames has been read.
    fn begin(&mut self) -> Result<bool, Flaw> {
        if self.has_begun {
            return Ok(true);
        }
        if self.buffer.iter().zip(MAGIC).any(|(found, expected)| found != expected) {
            return Err(Flaw::Foreign);
        }
        if self.buffer.len() >= PREFIX_BYTES {
            self.buffer.advance(MAGIC.len());
            match self.buffer.get_u32_le() {
                VERSION => self.has_begun = true,
                other => return Err(Flaw::Version(other)),
            }
        }
        Ok(self.has_begun)
    }

    fn take(
        &mut self,
        Frame { kind, group, payload }: Frame,
    ) -> Result<Option<Bytes>, ErrorMessage> {
        match (kind, &self.manifest) {
            (MANIFEST, None) => self.manifest = Some(Manifest::read(&payload)?),
            (CHUNK, Some(manifest)) if group >= self.service && manifest.has(group) => {
                self.service = group;
            }
            (MISSING, Some(_)) => {
                self.missing.push(serde_json::from_slice(&payload).map_err(ErrorMessage::new)?);
            }
            (END, Some(_)) if payload[..] == self.hash.finish().to_le_bytes() => {
                self.has_ended = true;
                return Ok(None);
            }
            (END, Some(_)) => {
                bail!("frames before the end are missing or out of place");
            }
            _ => bail!("a frame is out of place"),
        }
        sum_up(&mut self.hash, group, &payload);
        Ok((kind == CHUNK).then_some(payload))
    }
}

impl Manifest {
    fn has(&self, service: u32) -> bool {
        (service as usize) < self.services.len() + self.copied.len()
    }

    fn read(json: &[u8]) -> Result<Self, ErrorMessage> {
        let read: Self = serde_json::from_slice(json).map_err(ErrorMessage::new)?;
        let held = read.services.iter().map(|held| &held.name).chain(&read.copied);
        let others = read.left_out.iter().flat_map(|service| [&service.name, &service.instead]);
        let texts = held.chain(others).chain([&read.cluster, &read.version, &read.engine]);
        // The texts are printed, and control characters would affect the terminal.
        let is_plain = !texts.flat_map(|text| text.chars()).any(char::is_control);
        let is_possible = is_plain
            && read.taken_ms <= MAX_TIME_MS
            && read.services.iter().all(|held| held.index.max(held.epoch) < MAX_INDEX);
        if is_possible { Ok(read) } else { Err("the manifest is invalid".into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNKS: [(usize, &[u8]); 3] = [(0, b"one"), (0, b"two"), (2, b"three")];

    /// A backup, frame by frame. The second of its services has no chunk.
    fn frames() -> Vec<Vec<u8>> {
        let manifest = Manifest { services: vec![Held::default(); 3], ..Manifest::default() };
        let (mut encoder, head) = Encoder::new(&manifest);
        let mut frames = vec![head];
        frames.extend(CHUNKS.map(|(service, chunk)| encoder.chunk(service as u32, chunk)));
        frames.push(encoder.end());
        frames
    }

    fn read(bytes: &[u8], at_a_time: usize) -> Result<Vec<(usize, Bytes)>, Flaw> {
        let (mut decoder, mut chunks) = (Decoder::default(), Vec::new());
        for piece in bytes.chunks(at_a_time) {
            decoder.feed(piece);
            while let Some(chunk) = decoder.chunk()? {
                chunks.push(chunk);
            }
        }
        decoder.end().map(|_| chunks)
    }

    #[test]
    fn chunks_come_back_however_the_bytes_arrive() {
        let chunks = CHUNKS.map(|(service, chunk)| (service, Bytes::from_static(chunk)));
        for at_a_time in [1, 7, 1_000] {
            assert_eq!(read(&frames().concat(), at_a_time).unwrap(), chunks);
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_refused() {
        let good = frames().concat();
        for index in 0..good.len() {
            assert_eq!(read(&good[..index], 64), Err(Flaw::CutShort(index as u64)));
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[index] ^= 1 << bit;
                assert!(read(&bad, 64).is_err(), "bit {bit} of byte {index} went unnoticed");
            }
        }
    }

    #[test]
    fn whole_frames_that_are_missing_doubled_swapped_or_added_are_refused() {
        let frames = frames();
        let orders: [&[usize]; 4] =
            [&[0, 1, 3, 4], &[0, 1, 1, 2, 3, 4], &[0, 2, 1, 3, 4], &[0, 1, 2, 3, 4, 4]];
        for order in orders {
            let bytes: Vec<u8> = order.iter().flat_map(|index| frames[*index].clone()).collect();
            assert!(matches!(read(&bytes, 64), Err(Flaw::Damaged(..))), "{order:?}");
        }
    }
}
