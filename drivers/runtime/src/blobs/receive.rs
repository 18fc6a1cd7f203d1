//! Receives a blob from a peer and delivers its message once every byte is durable.
//!
//! Bytes received before a connection broke are kept and not requested again.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use bytes::BytesMut;
use synod_codec::Hash;
use synod_consensus::Snapshot;
use synod_engine::{Blob, GroupId, Incarnation, NodeId};
use tracing::{debug, error, info};

use super::stream::{CHUNK_BYTES, Stream};
use super::{BlobPin, Direction, SYNC_EVERY_BYTES, Transfer, call};
use crate::compare;
use crate::core::inbox::{Arrived, Control};
use crate::resources::disk::FloorLoan;
use crate::transport::handshake::Purpose;
use crate::transport::{NO_GROUP, Net, kind};

/// Serves an incoming blob connection on a new thread.
pub(crate) fn accept(
    net: &Arc<Net>,
    from: NodeId,
    incarnation: Incarnation,
    stream: synod_tls::Stream,
    buffer: BytesMut,
) {
    begin(net, from, move |net, transfer| {
        let socket = stream.into_blocking()?;
        call::prepare(net, transfer, socket.socket())?;
        Ok((Stream::new(socket, buffer, GroupId(NO_GROUP)), incarnation))
    });
}

/// Dials a peer to fetch the blob that it has announced, on a new thread.
pub(crate) fn fetch(net: &Arc<Net>, from: NodeId) {
    begin(net, from, move |net, transfer| {
        call::dial(net, transfer, from, Purpose::Fetch, GroupId(NO_GROUP))
    });
}

/// Receives a blob over the connection that `connect` opens. `connect` also returns the peer's
/// incarnation.
fn begin(
    net: &Arc<Net>,
    from: NodeId,
    connect: impl FnOnce(&Net, &Transfer) -> io::Result<(Stream, Incarnation)> + Send + 'static,
) {
    // Only one incoming transfer at a time: two senders of the same blob would write the same file.
    let Some(transfer) = net.transfers.begin(Direction::In, net.me) else {
        debug!(%from, "blob not received: another transfer is running");
        return;
    };
    let net = net.clone();
    let serve = move |transfer: &Transfer| {
        let (mut stream, incarnation) = connect(&net, transfer)?;
        serve(&net, from, incarnation, &mut stream)
    };
    let receive = move || match serve(&transfer) {
        Ok(blob) => info!(%from, %blob, "received"),
        Err(error) => info!(%from, "a blob was not received: {error}"),
    };
    if let Err(error) = thread::Builder::new().name("synod-blob-in".into()).spawn(receive) {
        error!("no thread to receive a blob: {error}");
    }
}

fn serve(
    net: &Net,
    from: NodeId,
    incarnation: Incarnation,
    stream: &mut Stream,
) -> io::Result<Blob> {
    match receive(net, from, incarnation, stream) {
        Ok(blob) => {
            stream.send(kind::DONE, |_| {})?;
            Ok(blob)
        }
        Err(error) => {
            let sent = stream.send(kind::FAILED, |out| {
                out.extend(error.to_string().bytes().take(256));
            });
            // If this fails, the sender sees a broken connection.
            drop(sent);
            Err(error)
        }
    }
}

/// Receives a blob, and passes it to the core.
fn receive(
    net: &Net,
    from: NodeId,
    incarnation: Incarnation,
    stream: &mut Stream,
) -> io::Result<Blob> {
    let offer = stream.next(net.limits.max_message_bytes)?;
    if !matches!(offer.kind, kind::OFFER | kind::DISPUTED_OFFER | kind::STATE) {
        return Err(io::Error::other(format!("a frame of kind {} comes first", offer.kind)));
    }
    stream.group = GroupId(offer.group);
    let unknown = || io::Error::other(format!("{} is not hosted here", GroupId(offer.group)));
    let slot = net.groups.slot(GroupId(offer.group)).ok_or_else(unknown)?;
    if offer.kind == kind::STATE {
        let snapshot: Snapshot = synod_codec::decode(&offer.payload).map_err(io::Error::other)?;
        let claim = receive_bytes(net, snapshot.blob, stream)?;
        net.inbox.control(Control::Compare(compare::Input::State { slot, from, snapshot, claim }));
        return Ok(snapshot.blob);
    }

    let message = net.decoders[slot.0].message(&offer.payload).map_err(io::Error::other)?;
    let first = net.known_peers.first(from);
    if message.counts && !net.admissions.counts(slot, from, incarnation, first) {
        return Err(io::Error::other(
            "the group's membership names another incarnation of the sender",
        ));
    }
    let blob = message.attachment.ok_or_else(|| io::Error::other("nothing is attached"))?;
    let claim = Some(receive_bytes(net, blob, stream)?);
    let arrived = Box::new(Arrived { slot, from, session: None, message, claim });
    let is_source_disputed = offer.kind == kind::DISPUTED_OFFER;
    net.inbox.control(Control::Compare(compare::Input::Snapshot { arrived, is_source_disputed }));
    Ok(blob)
}

/// Makes the bytes of `blob` durable in the store.
fn receive_bytes(net: &Net, blob: Blob, stream: &mut Stream) -> io::Result<BlobPin> {
    if blob.size_bytes > net.limits.max_blob_bytes {
        let max = net.limits.max_blob_bytes;
        return Err(io::Error::other(format!("{blob} where at most {max} bytes are taken")));
    }
    if let Some(claim) = net.store.whole(blob.id) {
        if fs::metadata(claim.path())?.len() != blob.size_bytes {
            return Err(io::Error::other("another blob has the same id"));
        }
        resume(stream, blob.size_bytes)?;
        return Ok(claim);
    }
    let busy = || io::Error::other("an earlier copy of the blob is still being removed");
    let claim = net.store.part(blob.id).ok_or_else(busy)?;
    let there = fs::metadata(claim.part_path()).map_or(0, |part| part.len());
    claim.has_room(blob.size_bytes.saturating_sub(there), FloorLoan::NONE)?;
    let mut part = PartialBlob::open(&claim, blob)?;
    resume(stream, part.size)?;
    while part.size < blob.size_bytes {
        if net.stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("the node stops"));
        }
        let frame = stream.next(CHUNK_BYTES)?;
        if frame.kind != kind::CHUNK || frame.payload.is_empty() {
            return Err(io::Error::other(format!("a frame of kind {}", frame.kind)));
        }
        net.metrics.bytes_in.inc_by(frame.payload.len() as u64);
        part.write(&frame.payload)?;
        claim.has_room(blob.size_bytes - part.size, FloorLoan::NONE)?;
    }
    part.finish(blob)?;
    Ok(claim)
}

fn resume(stream: &mut Stream, offset: u64) -> io::Result<()> {
    stream.send(kind::RESUME, |out| synod_codec::encode(&offset, out))
}

/// A blob whose first `size` bytes are written.
///
/// A part is not resumed after a write error. A failed sync is reported only once, and the lost
/// pages look clean afterwards.
struct PartialBlob<'a, F = File> {
    claim: &'a BlobPin,
    file: F,
    hash: Hash,
    size: u64,
    unsynced: usize,
}

trait Durable: Write {
    fn sync(&mut self) -> io::Result<()>;
}

impl Durable for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

impl<'a> PartialBlob<'a> {
    /// Opens the part, keeping any bytes from an earlier connection.
    fn open(claim: &'a BlobPin, blob: Blob) -> io::Result<Self> {
        let path = claim.part_path();
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut part =
            Self { claim, file: file.try_clone()?, hash: Hash::default(), size: 0, unsynced: 0 };
        let mut piece = vec![0; CHUNK_BYTES];
        loop {
            match file.read(&mut piece)? {
                0 => break,
                read => {
                    part.hash.update(&piece[..read]);
                    part.size += read as u64;
                }
            }
        }
        if part.size > blob.size_bytes {
            part.file.set_len(0)?;
            io::Seek::rewind(&mut part.file)?;
            part = Self { hash: Hash::default(), size: 0, ..part };
        }
        Ok(part)
    }
}

impl<F: Durable> PartialBlob<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let written = self.file.write_all(bytes);
        self.keep_or_discard(written)?;
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        self.unsynced += bytes.len();
        if self.unsynced >= SYNC_EVERY_BYTES {
            let synced = self.file.sync();
            self.keep_or_discard(synced)?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Verifies the size and checksum, then makes the part a complete blob.
    fn finish(mut self, blob: Blob) -> io::Result<()> {
        if (self.size, self.hash.finish()) != (blob.size_bytes, blob.checksum) {
            self.claim.discard()?;
            return Err(io::Error::other("the blob's size or checksum is wrong"));
        }
        let synced = self.file.sync();
        self.keep_or_discard(synced)?;
        self.claim.finish()
    }

    fn keep_or_discard(&self, result: io::Result<()>) -> io::Result<()> {
        result.map_err(|error| self.claim.discard().err().unwrap_or(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::Store;
    use crate::resources::disk::Room;

    /// A file whose syncs fail after `sound` successful ones.
    struct Broken {
        file: File,
        sound: usize,
    }

    impl Write for Broken {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.file.write(bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            self.file.flush()
        }
    }

    impl Durable for Broken {
        fn sync(&mut self) -> io::Result<()> {
            self.sound = self.sound.checked_sub(1).ok_or(io::ErrorKind::InvalidData)?;
            self.file.sync()
        }
    }

    #[test]
    fn a_part_whose_sync_failed_is_not_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Room::default(), |_| false).unwrap();
        for sound in [0, 1] {
            let claim = store.part(1).unwrap();
            let file = File::create(claim.part_path()).unwrap();
            let file = Broken { file, sound };
            let mut part =
                PartialBlob { claim: &claim, file, hash: Hash::default(), size: 0, unsynced: 0 };
            let bytes = vec![7; SYNC_EVERY_BYTES];
            let mut hash = Hash::default();
            hash.update(&bytes);
            let blob = Blob { id: 1, size_bytes: bytes.len() as u64, checksum: hash.finish() };
            let failed = part.write(&bytes).and_then(|()| part.finish(blob));
            assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "sound {sound}");
        }
    }
}
