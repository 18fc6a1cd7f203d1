//! Classifies encoded commands by their first bytes, so that a server decodes only a few in full.

use alloc::vec::Vec;

use synod_codec::{decode, encode};
use synod_lifecycle::ClusterCommand;

#[cfg(doc)]
use crate::message::Command;
use crate::mvcc::Write;

/// The continuation bit of a varint. No variant index needs a second byte.
const LONG: u8 = 0x80;

/// The variant indexes of [`Command::Apply`], [`Command::Once`] and [`Command::Expiry`].
const APPLY: u8 = 5;
const ONCE: u8 = 6;
const EXPIRY: u8 = 7;

/// The prefix of an encoded [`ClusterCommand`]. No [`Command`] starts with its first byte.
const CLUSTER: &[u8] = b"\x7fcluster";

/// Encodes a change of the cluster's state for the store's log.
pub fn encode_cluster_command(command: &ClusterCommand) -> Vec<u8> {
    let mut bytes = CLUSTER.to_vec();
    encode(command, &mut bytes);
    bytes
}

/// Encodes [`Command::Apply`] of `write`.
pub fn encode_write(write: &Write) -> Vec<u8> {
    /// Upper bound on the bytes of a put besides its key and value.
    const OVERHEAD_BYTES: usize = 24;
    let content_bytes = match write {
        Write::Put(put) => put.key.len() + put.value.as_ref().map_or(0, bytes::Bytes::len),
        _ => 0,
    };
    let mut bytes = Vec::with_capacity(OVERHEAD_BYTES + content_bytes);
    bytes.push(APPLY);
    encode(write, &mut bytes);
    bytes
}

/// Whether an encoded command is [`Command::Apply`] or [`Command::Once`].
pub fn is_mvcc_write(command: &[u8]) -> bool {
    matches!(command.first(), Some(&(APPLY | ONCE)))
}

/// Whether an encoded command is a [`Write::Compact`].
pub fn is_compaction(command: &[u8]) -> bool {
    /// The variant index of [`Write::Compact`].
    const COMPACT: u8 = 6;
    matches!(command, [APPLY, COMPACT, ..]) || op_of(ONCE, command) == Some(COMPACT)
}

/// Decodes a change of the cluster's state. `None` for any other command.
#[inline]
pub fn decode_cluster_command(command: &[u8]) -> Option<ClusterCommand> {
    decode(command.strip_prefix(CLUSTER)?).ok()
}

/// Whether only the leader itself may propose an encoded command: a tick, an expiry of leases, or a
/// change of the cluster's state.
pub fn is_for_hosts(command: &[u8]) -> bool {
    /// The variant index of [`Command::Tick`].
    const TICK: u8 = 4;
    command.first().is_some_and(|first| matches!(*first, TICK | EXPIRY | LONG..))
        || command.starts_with(CLUSTER)
}

/// Whether an encoded [`Command`] is a put, delete, compare-and-swap or renewal of a lease. Appends
/// are excluded because they copy the existing value.
#[inline]
pub fn is_write_of_one_key(command: &[u8]) -> bool {
    /// The variant indexes of `Put`, `Delete` and `Cas`.
    const OF_ONE_KEY: [u8; 3] = [0, 2, 3];
    // In a `Write`, 0 and 1 are the variant indexes of `Put` and `KeepAlive`.
    matches!(command, [APPLY, 0 | 1, ..])
        || op_of_write(command).is_some_and(|op| OF_ONE_KEY.contains(&op))
}

/// The variant index of the operation in an encoded [`Command::Write`].
#[inline]
pub fn op_of_write(command: &[u8]) -> Option<u8> {
    /// The variant index of [`Command::Write`].
    const WRITE: u8 = 3;
    op_of(WRITE, command)
}

/// The variant index of the operation in a session's command of the variant `variant`.
fn op_of(variant: u8, command: &[u8]) -> Option<u8> {
    let mut rest = command.strip_prefix(&[variant])?;
    // Skip the varints `session`, `number` and `answered_below`.
    for _ in 0..3 {
        let last = rest.iter().position(|byte| *byte < LONG)?;
        rest = &rest[last + 1..];
    }
    rest.first().copied()
}
