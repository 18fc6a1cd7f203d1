//! Encodes keys straight from the store's records. A prost message would need a copy of a whole
//! response, where these functions let it be sent in chunks.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use synod_kv_core::mvcc::KeyValue;

/// The size of a field with `length` bytes of content. All field numbers here fit into one byte.
pub(crate) fn field_bytes(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Starts a field that has `length` bytes of content.
pub(crate) fn put_field_start(tag: u32, length: usize, out: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

/// Appends an integer or boolean field, unless it is zero.
pub(crate) fn put_number(tag: u32, number: u64, out: &mut Vec<u8>) {
    if number != 0 {
        encode_key(tag, WireType::Varint, out);
        encode_varint(number, out);
    }
}

/// The fields of a `KeyValue` message.
pub(crate) struct KeyFields<'a> {
    /// The key and the value.
    bytes: [(u32, &'a [u8]); 2],
    /// The two revisions, the version and the lease.
    numbers: [(u32, u64); 4],
}

impl<'a> KeyFields<'a> {
    pub(crate) fn of(key: &'a KeyValue) -> Self {
        Self {
            bytes: [(1, key.key()), (5, key.value())],
            numbers: [
                (2, key.create_revision()),
                (3, key.mod_revision()),
                (4, key.version()),
                (6, key.lease() as u64),
            ],
        }
    }

    /// The key as the event of its deletion shows it.
    pub(crate) fn deleted(key: &'a [u8], revision: u64) -> Self {
        Self { bytes: [(1, key), (5, &[])], numbers: [(2, 0), (3, revision), (4, 0), (6, 0)] }
    }

    fn content_bytes(&self) -> usize {
        let bytes = self.bytes.iter().filter(|(_, bytes)| !bytes.is_empty());
        let numbers = self.numbers.iter().filter(|(_, number)| *number != 0);
        bytes.map(|(_, bytes)| field_bytes(bytes.len())).sum::<usize>()
            + numbers.map(|(_, number)| 1 + encoded_len_varint(*number)).sum::<usize>()
    }

    /// The number of bytes that [`put`](Self::put) appends.
    pub(crate) fn size_bytes(&self) -> usize {
        field_bytes(self.content_bytes())
    }

    /// Like [`put`](Self::put), except for the bytes of the value, which must follow.
    pub(crate) fn put_up_to_value(&self, tag: u32, out: &mut Vec<u8>) {
        let [(key_tag, key), (value_tag, value)] = self.bytes;
        assert!(!key.is_empty() && !value.is_empty(), "the size counts no empty field");
        put_field_start(tag, self.content_bytes(), out);
        put_field_start(key_tag, key.len(), out);
        out.extend_from_slice(key);
        self.numbers.iter().for_each(|(tag, number)| put_number(*tag, *number, out));
        put_field_start(value_tag, value.len(), out);
    }

    /// Appends the message as a field of another one.
    pub(crate) fn put(&self, tag: u32, out: &mut Vec<u8>) {
        put_field_start(tag, self.content_bytes(), out);
        for (tag, bytes) in self.bytes.iter().filter(|(_, bytes)| !bytes.is_empty()) {
            put_field_start(*tag, bytes.len(), out);
            out.extend_from_slice(bytes);
        }
        self.numbers.iter().for_each(|(tag, number)| put_number(*tag, *number, out));
    }
}
