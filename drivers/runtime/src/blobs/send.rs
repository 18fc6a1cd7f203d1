//! Streams a blob and its message to a peer, starting at the offset that the peer already has.
//!
//! Each transfer has its own thread and connection. A failed transfer is not retried here: the
//! engine sends the message again, and the peer keeps the bytes it received.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use synod_engine::{Blob, GroupId, NodeId};
use tracing::{debug, error, info};

use super::stream::{CHUNK_BYTES, Stream};
use super::{BlobPin, Direction, Transfer, call};
use crate::core::inbox::Control;
use crate::transport::{Net, kind};

/// Has the whole state of `group` written in place of its empty snapshot. The engine then sends that.
pub(crate) fn prepare(net: &Arc<Net>, group: GroupId, to: NodeId) {
    // A peer that is away may stay so for long, and one that receives a state needs no second.
    let is_connected = net.peers.get(to).is_some_and(|peer| peer.outbox.version().is_some());
    if is_connected && net.transfers.begin(Direction::Out, to).is_some() {
        net.inbox.control(Control::RewriteSnapshot { group });
    }
}

/// Sends the message of `group` that `write` appends, with its attachment `blob`, unless another
/// blob is being sent to this peer. `offer` is the kind of the first frame.
pub(crate) fn send(
    net: &Arc<Net>,
    group: GroupId,
    to: NodeId,
    offer: u8,
    write: &mut dyn FnMut(&mut Vec<u8>),
    blob: Blob,
) {
    if net.peers.get(to).is_none() {
        return;
    }
    let Some(claim) = net.store.whole(blob.id) else {
        debug!(%to, %blob, "blob not sent: it was removed");
        return;
    };
    let Some(transfer) = net.transfers.begin(Direction::Out, to) else {
        debug!(%to, %blob, "blob not sent: another transfer is running");
        return;
    };
    let mut encoded = Vec::new();
    write(&mut encoded);
    let net = net.clone();
    let send = move || match stream(&net, &transfer, group, to, (offer, &encoded), blob, &claim) {
        Ok(()) => info!(%to, %blob, "sent"),
        Err(error) => info!(%to, %blob, "not sent: {error}"),
    };
    if let Err(error) = thread::Builder::new().name("synod-blob-out".into()).spawn(send) {
        error!("no thread to send {blob}: {error}");
    }
}

/// Sends `offer`, which is the kind and the payload of the first frame, and then the blob.
pub(crate) fn stream(
    net: &Net,
    transfer: &Transfer,
    group: GroupId,
    to: NodeId,
    offer: (u8, &[u8]),
    blob: Blob,
    claim: &BlobPin,
) -> io::Result<()> {
    // Sending a damaged file again cannot help, so the scrub must look at it.
    let suspect = |_: &io::Error| net.scrub.state().is_suspicious = true;
    let mut file = File::open(claim.path()).inspect_err(suspect)?;
    let mut stream = call::reach(net, transfer, to, group)?;
    let (offer_kind, payload) = offer;
    stream.send(offer_kind, |out| out.extend_from_slice(payload))?;
    let resume = expect(&mut stream, kind::RESUME)?;
    let offset: u64 = synod_codec::decode(&resume).map_err(io::Error::other)?;
    if offset > blob.size_bytes {
        return Err(io::Error::other("the peer resumes beyond the end of the blob"));
    }
    file.seek(SeekFrom::Start(offset))?;
    let mut left = blob.size_bytes - offset;
    let mut chunk = vec![0; CHUNK_BYTES];
    while left > 0 {
        if net.stopped.load(Ordering::Relaxed) {
            return Err(io::Error::other("the node stops"));
        }
        let length = left.min(CHUNK_BYTES as u64) as usize;
        file.read_exact(&mut chunk[..length]).inspect_err(suspect)?;
        stream.send(kind::CHUNK, |out| out.extend_from_slice(&chunk[..length]))?;
        net.metrics.bytes_out.inc_by(length as u64);
        if let Some(slot) = net.groups.slot(group) {
            net.metrics.group_sent(slot, length);
        }
        left -= length as u64;
    }
    expect(&mut stream, kind::DONE).inspect_err(suspect).map(drop)
}

/// Waits for a frame of this kind. Returns the peer's error if it reports one.
fn expect(stream: &mut Stream, kind: u8) -> io::Result<bytes::Bytes> {
    let frame = stream.next(1 << 10)?;
    match frame.kind {
        got if got == kind => Ok(frame.payload),
        kind::FAILED => Err(io::Error::other(String::from_utf8_lossy(&frame.payload).into_owned())),
        other => Err(io::Error::other(format!("the peer answered with a frame of kind {other}"))),
    }
}
