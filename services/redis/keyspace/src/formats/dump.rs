//! The payloads of `DUMP` and `RESTORE`.
//!
//! A payload is a type byte, one value in the format of Redis's RDB files, the version of that
//! format in 2 bytes, and a CRC-64 of all earlier bytes.
//!
//! | file | contents |
//! |---|---|
//! | `read.rs`, `write.rs` | the types of values |
//! | `input.rs`, `lzf.rs` | lengths, strings, compression, and the limit on decoded data |
//! | `packed.rs` | small collections in one string: ziplist, listpack and intset |
//! | `stream.rs` | the reader of streams |

mod input;
mod lzf;
mod packed;
mod read;
mod stream;
mod write;

use crc::{CRC_64_REDIS, Crc, Table};

/// The RDB version of Redis 7.2 and Valkey 8. Later servers of both projects accept it.
const WRITTEN_VERSION: u16 = 11;
/// The RDB versions of Redis 7.0, and of Redis 5 and 6.
const REDIS_7_0_VERSION: u16 = 10;
const REDIS_5_VERSION: u16 = 9;
/// The newest RDB version of Redis that is read. Versions add types and never change old ones.
const MAX_REDIS_VERSION: u16 = 14;
/// The RDB version of Valkey 9.
const VALKEY_VERSION: u16 = 80;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The type bytes of payloads.
mod kind {
    pub(super) const TEXT: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_SET_TEXT_SCORES: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED_SET: u8 = 5;
    pub(super) const MODULE_1: u8 = 6;
    pub(super) const MODULE_2: u8 = 7;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const QUICKLIST_1: u8 = 14;
    pub(super) const STREAM_1: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const SORTED_SET_LISTPACK: u8 = 17;
    pub(super) const QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    /// Valkey uses only the first type of this range.
    pub(super) const FIRST_FIELD_EXPIRY: u8 = 22;
    pub(super) const LAST_FIELD_EXPIRY: u8 = 25;
    pub(super) const STREAM_4: u8 = 26;
    pub(super) const STREAM_5: u8 = 27;
}

/// The value of one key. Decoded members and fields are distinct, and in the payload's order.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Text(Vec<u8>),
    /// The items of a list, from its head.
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
    SortedSet(Vec<(Vec<u8>, f64)>),
    /// A stream. Unlike other collections, a stream may be empty.
    Stream(Stream),
}

/// A stream with its consumer groups. An id is `milliseconds << 64 | sequence`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stream {
    /// The entries by ascending id. Fields and values alternate.
    pub entries: Vec<(u128, Vec<Vec<u8>>)>,
    /// The largest id that the stream ever had.
    pub last_id: u128,
    /// The largest id that `XDEL` removed, or 0.
    pub max_deleted_id: u128,
    /// The number of entries that the stream ever had.
    pub entries_added: u64,
    pub groups: Vec<Group>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The name, unique in the stream.
    pub name: Vec<u8>,
    /// The id of the last delivered entry.
    pub last_id: u128,
    /// The number of entries up to `last_id`, if known.
    pub entries_read: Option<u64>,
    /// The consumers. An entry is pending for at most one of them.
    pub consumers: Vec<Consumer>,
}

/// A consumer of a group. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// The name, unique in the group.
    pub name: Vec<u8>,
    /// The time of the last attempt to read or claim.
    pub seen_ms: u64,
    /// The time of the last successful read or claim.
    pub active_ms: Option<u64>,
    /// The entries that the consumer has not acknowledged.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    /// The id of the entry. The stream may no longer have the entry.
    pub id: u128,
    /// The time of the last delivery, in milliseconds since 1970.
    pub delivered_ms: u64,
    pub deliveries: u64,
}

/// The reason why a payload was refused. `Display` gives the whole error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The version is unknown, or the checksum does not match.
    #[error("ERR DUMP payload version or checksum are wrong")]
    VersionOrChecksum,
    #[error("ERR Bad data format")]
    BadFormat,
    /// The decoded value would exceed the caller's limit.
    #[error("ERR The value in the DUMP payload is too large")]
    TooLarge,
    #[error("ERR Bad data format: values of modules are not supported")]
    Module,
    #[error("ERR Bad data format: hashes with field expiry are not supported")]
    FieldExpiry,
    #[error("ERR Bad data format: RDB type {0} is not supported")]
    UnknownType(u8),
}

/// The payload for `value`. Redis 7.2 and later and Valkey accept it in `RESTORE`.
pub fn encode(value: &Value) -> Vec<u8> {
    encode_for(value, (7, 2))
}

/// The payload for a server with this major and minor version of Redis, from 5.0 on.
///
/// A stream loses the times at which its consumers were active below 7.2, and its counters below 7.0.
pub fn encode_for(value: &Value, redis_version: (u32, u32)) -> Vec<u8> {
    let (version, stream_kind) = match redis_version {
        (..7, _) => (REDIS_5_VERSION, kind::STREAM_1),
        (7, ..2) => (REDIS_7_0_VERSION, kind::STREAM_2),
        _ => (WRITTEN_VERSION, kind::STREAM_3),
    };
    let mut payload = Vec::new();
    write::value(&mut payload, value, stream_kind);
    payload.extend(version.to_le_bytes());
    payload.extend(CHECKSUM.checksum(&payload).to_le_bytes());
    payload
}

/// Reads a payload of Redis 5 to 8.8 or Valkey 7 to 9.
/// Errors: fails if the payload is damaged or unsupported, or if its value takes more than `max_bytes`.
/// Each element of a collection counts as 32 bytes more than its length.
pub fn decode(payload: &[u8], max_bytes: usize) -> Result<Value, Error> {
    let (checked, checksum) = payload.split_last_chunk().ok_or(Error::VersionOrChecksum)?;
    let (body, version) = checked.split_last_chunk().ok_or(Error::VersionOrChecksum)?;
    if !matches!(u16::from_le_bytes(*version), 0..=MAX_REDIS_VERSION | VALKEY_VERSION)
        || CHECKSUM.checksum(checked) != u64::from_le_bytes(*checksum)
    {
        return Err(Error::VersionOrChecksum);
    }

    // Redis also ignores bytes between the value and the version.
    read::value(&mut input::Input::new(body, max_bytes))
}
