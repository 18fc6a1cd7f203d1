//! What an encoded command is, as far as its first bytes tell: so that a server knows which few it must
//! look into.

use alloc::vec::Vec;

use synod_codec::{decode, encode};
use synod_lifecycle::ClusterCommand;

use crate::message::{Action, Command, Op, Span, Txn};

/// A longer spelling of a number has the top bit set; no command needs one.
const LONG: u8 = 0x80;

/// The prefix of an encoded [`ClusterCommand`]. No [`Command`] starts with its first byte.
const CLUSTER: &[u8] = b"\x7fcluster";

/// Encodes a change of the cluster's state for the store's log.
#[must_use]
pub fn encode_cluster_command(command: &ClusterCommand) -> Vec<u8> {
    let mut bytes = CLUSTER.to_vec();
    encode(command, &mut bytes);
    bytes
}

pub(crate) fn decode_cluster_command(command: &[u8]) -> Option<ClusterCommand> {
    decode(command.strip_prefix(CLUSTER)?).ok()
}

/// Whether only the leader itself may propose an encoded command: a tick, or a change of the
/// cluster's state.
#[must_use]
pub fn is_for_hosts(command: &[u8]) -> bool {
    /// The place of [`Command::Tick`] among the commands.
    const TICK: u8 = 4;
    command.first().is_some_and(|first| *first == TICK || *first >= LONG)
        || command.starts_with(CLUSTER)
}

/// The transaction in an encoded [`Command`], if it is one that compares, reads or deletes ranges: what it
/// costs depends on the keys.
#[must_use]
pub fn txn_of_ranges(command: &[u8]) -> Option<Txn> {
    /// The place of `Txn` among the writes.
    const TXN: u8 = 4;
    op_of_write(command).filter(|op| *op == TXN || *op >= LONG)?;
    let Ok(Command::Write { op: Op::Txn(txn), .. }) = decode(command) else { return None };
    let is_range = |keys: &Span| matches!(keys, Span::Range { .. });
    let acts_on_range = |action: &Action| match action {
        Action::Put { .. } => false,
        Action::Get { keys, .. } | Action::Delete { keys, .. } => is_range(keys),
    };
    let compares_range = txn.compares.iter().any(|compare| is_range(&compare.keys));
    let is_of_ranges = compares_range || txn.success.iter().chain(&txn.failure).any(acts_on_range);
    is_of_ranges.then_some(txn)
}

/// Whether an encoded [`Command`] sets, deletes or compares and swaps one key. No append, which copies what
/// is there.
pub(crate) fn is_write_of_one_key(command: &[u8]) -> bool {
    /// The places of `Put`, `Delete` and `Cas` among the writes.
    const OF_ONE_KEY: [u8; 3] = [0, 2, 3];
    op_of_write(command).is_some_and(|op| OF_ONE_KEY.contains(&op))
}

/// The place among the writes of what an encoded [`Command::Write`] does.
fn op_of_write(command: &[u8]) -> Option<u8> {
    /// The place of [`Command::Write`] among the commands.
    const WRITE: u8 = 3;
    let (&WRITE, mut rest) = command.split_first()? else { return None };
    // Session, number, and what is answered: each ends with the first byte whose top bit is not set.
    for _ in 0..3 {
        let last = rest.iter().position(|byte| *byte < LONG)?;
        rest = &rest[last + 1..];
    }
    rest.first().copied()
}
