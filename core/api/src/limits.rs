//! The limits of the store.
//!
//! The limits are part of the semantics of replicated commands: nodes with different limits would
//! diverge. They are therefore constants of the format, never configuration, and changing one
//! requires a new version of the commands. Only the limits on answers ([`MAX_RANGE_ENTRIES`],
//! [`MAX_RANGE_BYTES`]) are local to a node.
//!
//! The number of keys is limited only by the memory quota, which servers check before they propose.

use core::ops::RangeInclusive;

/// Maximum key length in bytes. The minimum is 1. [`MAX_PAIR_BYTES`] applies to the requests in
/// [`mvcc`](crate::mvcc) instead of this limit and the next.
pub const MAX_KEY_BYTES: usize = 4 << 10;

/// Longest value in bytes, also of one that grew by appending.
pub const MAX_VALUE_BYTES: usize = 1 << 20;

/// Longest encoded command in bytes: a compare-and-swap of two longest values still fits.
pub const MAX_COMMAND_BYTES: usize = 2 * MAX_VALUE_BYTES + MAX_KEY_BYTES + 256;

/// Maximum number of open sessions. A client that acknowledges its responses costs about 200 bytes.
/// If unacknowledged responses take too much memory, the leader closes the sessions with the most.
pub const MAX_SESSIONS: usize = 16_384;

/// Number of sessions above which the longest-idle ones are evicted, so that a quarter stays free
/// for new clients. The leader evicts by proposing commands, so this limit does not affect how the
/// log is applied.
pub const CROWDED_SESSIONS: usize = MAX_SESSIONS / 4 * 3;

/// Minimum idle time before a session can be evicted, in milliseconds of replicated time. Longer
/// than the longest tick, so a session used since the last tick survives the next one.
pub const MIN_IDLE_MS: u64 = 5_000;

/// Maximum distance of a command's number from the lowest unanswered number of its session.
///
/// This limits numbers, not the count of cached responses. The lowest unanswered command is always
/// accepted, so a full window always reopens.
pub const MAX_UNANSWERED: u64 = 2_048;

/// Maximum advance of replicated time per tick, in milliseconds. A paused host or a clock jump ages
/// sessions by no more than this.
pub const MAX_TICK_MS: u64 = 4_000;

/// Shortest lease in milliseconds of replicated time. Longer than two maximal ticks, so a session
/// used since the last tick survives the next two.
pub const MIN_LEASE_MS: u64 = 10_000;

/// Longest lease in milliseconds of replicated time: one day.
pub const MAX_LEASE_MS: u64 = 86_400_000;

/// Most entries in one answer to a range query.
pub const MAX_RANGE_ENTRIES: usize = 1_000;

/// Most bytes of keys and values in one answer to a range query; the first entry always fits.
pub const MAX_RANGE_BYTES: usize = 1 << 20;

/// Most comparisons of a transaction, and most actions in each of its branches, as etcd allows by
/// default.
pub const MAX_TXN_ACTIONS: usize = 128;

/// Most actions of a [transaction](crate::mvcc::Txn) without nested ones, from feature level 4 on. The
/// etcd API allows more than [`MAX_TXN_ACTIONS`] only if its operator asks for it.
pub const MAX_FLAT_TXN_ACTIONS: usize = 16_384;

/// Maximum number of keys that the comparisons of a transaction may examine. A node proposes no
/// transaction above it, because other writes would wait (some milliseconds at the limit). The
/// check is local and does not apply to commands in the log.
pub const MAX_COMPARED_KEYS: usize = 100_000;

/// Maximum number of keys that one write may delete, because other writes wait for it. An expiry
/// cannot be refused, so this also limits the keys of a lease. The check is local and does not apply
/// to commands in the log.
pub const MAX_DELETED_KEYS: usize = 2_000_000;

/// Maximum bytes that one write changes: keys, new values and old values. Any single put fits; a
/// large deletion may have to be split. The events of one revision therefore always fit into one
/// message.
pub const MAX_CHANGE_BYTES: usize = 4 << 20;

/// Maximum bytes of keys and values in the response to one transaction.
pub const MAX_TXN_ANSWER_BYTES: usize = 2 << 20;

/// Bytes of cached responses above which a session accepts only its lowest unanswered command. With
/// that response, the last one and the small ones, a session holds about 8 MiB.
pub const MAX_KEPT_BYTES: usize = 4 << 20;

/// Default maximum bytes of retained events, including previous values. At 1,000 writes of 256 bytes per
/// second, this is two minutes. Events share most of their memory with the keys.
pub const MAX_HISTORY_BYTES: usize = 64 << 20;

/// Default maximum bytes of retained events once the etcd API is enabled. Kubernetes compacts by
/// itself and needs up to ten minutes, which this holds at 40 writes of 5 KiB per second.
pub const ETCD_HISTORY_BYTES: u64 = 256 << 20;

/// The values that the limit on retained events may be set to, in bytes.
pub const HISTORY_LIMIT_RANGE: RangeInclusive<u64> = 1 << 20..=64 << 30;

/// Maximum bytes of a key and its value in a [`Put`](crate::mvcc::Put). Above the 1.5 MiB to which
/// etcd limits a request.
pub const MAX_PAIR_BYTES: usize = 2 << 20;

/// Maximum [size](crate::mvcc::Output::size_bytes) of an answer in a session or in the native
/// protocol. Any one key fits.
pub const MAX_ANSWER_BYTES: usize = 3 << 20;

/// Shortest time to live of a key's lease in seconds, as in etcd with its default timeouts.
pub const MIN_TTL_S: u64 = 2;

/// Longest time to live of a key's lease in seconds, as in etcd.
pub const MAX_TTL_S: u64 = 9_000_000_000;

/// Maximum number of alarms, and of metadata entries.
pub const MAX_SETTINGS_ENTRIES: usize = 1_024;

/// Maximum bytes of the name and the value of a metadata entry.
pub const MAX_METADATA_BYTES: usize = 4 << 10;

/// Maximum number of events that one query for changes scans.
pub const MAX_CHANGES_LOOKED_AT: usize = 10_000;

const _: () = assert!(MIN_LEASE_MS > 2 * MAX_TICK_MS);
const _: () = assert!(MIN_IDLE_MS > MAX_TICK_MS && MIN_IDLE_MS < MIN_LEASE_MS);
const _: () = assert!(MAX_CHANGE_BYTES > 2 * MAX_VALUE_BYTES + MAX_KEY_BYTES + 1_024);
const _: () = assert!(MAX_TXN_ANSWER_BYTES > MAX_VALUE_BYTES + MAX_KEY_BYTES + 1_024);
