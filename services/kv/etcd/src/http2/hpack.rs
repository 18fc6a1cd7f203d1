//! The compression of headers (RFC 7541). Responses are encoded without a table.

use std::collections::VecDeque;

use super::frame::ErrorCode;
use super::huffman;

/// The instruction that shrinks the sender's table to nothing.
pub(super) const EMPTY_TABLE: u8 = 0x20;
/// The default limit of the dynamic table, which the server keeps.
const MAX_TABLE_BYTES: usize = 4_096;
/// The size that a field counts beside its name and value.
const FIELD_OVERHEAD_BYTES: usize = 32;
const MALFORMED: ErrorCode = ErrorCode::Compression;

/// The names of the static table (appendix A), from index 1.
#[rustfmt::skip]
const STATIC_NAMES: [&str; 61] = [
    ":authority", ":method", ":method", ":path", ":path", ":scheme", ":scheme", ":status",
    ":status", ":status", ":status", ":status", ":status", ":status", "accept-charset",
    "accept-encoding", "accept-language", "accept-ranges", "accept", "access-control-allow-origin",
    "age", "allow", "authorization", "cache-control", "content-disposition", "content-encoding",
    "content-language", "content-length", "content-location", "content-range", "content-type",
    "cookie", "date", "etag", "expect", "expires", "from", "host", "if-match", "if-modified-since",
    "if-none-match", "if-range", "if-unmodified-since", "last-modified", "link", "location",
    "max-forwards", "proxy-authenticate", "proxy-authorization", "range", "referer", "refresh",
    "retry-after", "server", "set-cookie", "strict-transport-security", "transfer-encoding",
    "user-agent", "vary", "via", "www-authenticate",
];

/// The values of the first entries of the static table. The others are empty.
#[rustfmt::skip]
const STATIC_VALUES: [&str; 16] = [
    "", "GET", "POST", "/", "/index.html", "http", "https", "200", "204", "206", "304", "400",
    "404", "500", "", "gzip, deflate",
];

/// The headers of one request, including pseudo-headers such as `:path`.
#[derive(Default)]
pub(crate) struct Fields {
    /// All names and values, one after the other.
    text: Vec<u8>,
    /// The start of each name, the start of its value, and the end of that.
    bounds: Vec<[usize; 3]>,
}

impl Fields {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let text = &self.text;
        self.bounds.iter().map(|[name, value, end]| (&text[*name..*value], &text[*value..*end]))
    }

    /// The first value with this name.
    #[inline]
    pub(crate) fn get(&self, wanted: &str) -> Option<&[u8]> {
        self.iter().find(|(name, _)| *name == wanted.as_bytes()).map(|(_, value)| value)
    }

    pub(super) fn capacity_bytes(&self) -> usize {
        self.text.capacity() + self.bounds.capacity() * size_of::<[usize; 3]>()
    }

    /// The size as the protocol counts it.
    pub(super) fn size_bytes(&self) -> usize {
        self.text.len() + FIELD_OVERHEAD_BYTES * self.bounds.len()
    }
}

pub(super) struct Decoder {
    /// The dynamic table, newest first: a name with its value, and the length of the name.
    table: VecDeque<(Box<[u8]>, usize)>,
    table_bytes: usize,
    limit_bytes: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { table: VecDeque::new(), table_bytes: 0, limit_bytes: MAX_TABLE_BYTES }
    }
}

impl Decoder {
    /// Replaces `fields` with those of `block`, or with none if they exceed `max_bytes`.
    pub(super) fn decode(
        &mut self,
        mut block: &[u8],
        fields: &mut Fields,
        max_bytes: usize,
    ) -> Result<(), ErrorCode> {
        fields.text.clear();
        fields.bounds.clear();
        let mut is_too_large = false;
        while let Some(&first) = block.first() {
            // The leading bits name the representation (section 6).
            let bounds = match first {
                // One byte can stand for a whole entry, so an excess is not even copied.
                0x80.. if is_too_large => {
                    take_integer(&mut block, 7)?;
                    continue;
                }
                0x80.. => {
                    let (name, value) = self.entry(take_integer(&mut block, 7)?)?;
                    let start = fields.text.len();
                    fields.text.extend_from_slice(name);
                    fields.text.extend_from_slice(value);
                    [start, start + name.len(), fields.text.len()]
                }
                0x40.. => {
                    let [name, value, end] = self.literal(&mut block, 6, &mut fields.text)?;
                    self.table.push_front((fields.text[name..end].into(), value - name));
                    self.table_bytes += end - name + FIELD_OVERHEAD_BYTES;
                    self.evict();
                    [name, value, end]
                }
                0x20.. => {
                    self.limit_bytes = take_integer(&mut block, 5)?;
                    if self.limit_bytes > MAX_TABLE_BYTES || !fields.bounds.is_empty() {
                        return Err(MALFORMED);
                    }
                    self.evict();
                    continue;
                }
                _ => self.literal(&mut block, 4, &mut fields.text)?,
            };

            // The rest of a block that is too large still changes the table.
            fields.bounds.push(bounds);
            is_too_large |= fields.size_bytes() > max_bytes;
            if is_too_large {
                *fields = Fields::default();
            }
        }
        Ok(())
    }

    /// Appends a field with a literal value to `text`. Index 0 announces a literal name.
    fn literal(
        &self,
        block: &mut &[u8],
        index_bits: u32,
        text: &mut Vec<u8>,
    ) -> Result<[usize; 3], ErrorCode> {
        let name = text.len();
        match take_integer(block, index_bits)? {
            0 => take_string(block, text)?,
            index => text.extend_from_slice(self.entry(index)?.0),
        }
        let value = text.len();
        take_string(block, text)?;
        Ok([name, value, text.len()])
    }

    fn entry(&self, index: usize) -> Result<(&[u8], &[u8]), ErrorCode> {
        let position = index.checked_sub(1).ok_or(MALFORMED)?;
        if let Some(name) = STATIC_NAMES.get(position) {
            return Ok((name.as_bytes(), STATIC_VALUES.get(position).unwrap_or(&"").as_bytes()));
        }
        let (text, name_bytes) = self.table.get(position - STATIC_NAMES.len()).ok_or(MALFORMED)?;
        Ok(text.split_at(*name_bytes))
    }

    /// Drops the oldest entries. An entry above the limit empties the table (section 4.4).
    fn evict(&mut self) {
        while self.table_bytes > self.limit_bytes {
            let (text, _) = self.table.pop_back().expect("the size is that of the entries");
            self.table_bytes -= text.len() + FIELD_OVERHEAD_BYTES;
        }
    }
}

/// Takes an integer that starts in the low `prefix_bits` of the first byte (section 5.1).
fn take_integer(block: &mut &[u8], prefix_bits: u32) -> Result<usize, ErrorCode> {
    let mask = (1 << prefix_bits) - 1;
    let mut number = usize::from(*block.split_off_first().ok_or(MALFORMED)?) & mask;
    if number < mask {
        return Ok(number);
    }

    // Four more bytes hold any length or index that the limits allow.
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first().ok_or(MALFORMED)?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(MALFORMED)
}

fn take_string(block: &mut &[u8], text: &mut Vec<u8>) -> Result<(), ErrorCode> {
    let is_compressed = block.first().is_some_and(|first| *first >= 0x80);
    let length = take_integer(block, 7)?;
    let bytes = block.split_off(..length).ok_or(MALFORMED)?;
    if is_compressed {
        return huffman::decode(bytes, text).ok_or(MALFORMED);
    }
    text.extend_from_slice(bytes);
    Ok(())
}

/// Appends a field as a literal that changes no table.
pub(crate) fn put_field(name: &[u8], value: &[u8], block: &mut Vec<u8>) {
    block.push(0);
    for string in [name, value] {
        block.push(string.len().min(0x7f) as u8);
        if let Some(rest) = string.len().checked_sub(0x7f) {
            // The rest of an integer has the format of Protocol Buffers.
            prost::encoding::encode_varint(rest as u64, block);
        }
        block.extend_from_slice(string);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<String>, ErrorCode> {
        let mut fields = Fields::default();
        decoder.decode(block, &mut fields, 16 << 10)?;
        let line = |(name, value)| String::from_utf8([name, &b"="[..], value].concat()).unwrap();
        Ok(fields.iter().map(line).collect())
    }

    #[test]
    fn a_field_of_any_length_survives_its_encoding() {
        for length in [0, 126, 127, 128, 254, 255, 5_000] {
            let (value, mut block) = ("v".repeat(length), Vec::new());
            put_field(b"name", value.as_bytes(), &mut block);
            assert_eq!(decoded(&mut Decoder::default(), &block), Ok(vec![format!("name={value}")]));
        }
    }

    #[test]
    fn the_table_drops_its_oldest_entries() {
        let mut decoder = Decoder::default();
        // A limit of 70 bytes holds two of these three entries.
        decoded(&mut decoder, b"\x3f\x27\x40\x01a\x011\x40\x01b\x012\x7e\x013").unwrap();
        assert_eq!(decoded(&mut decoder, b"\xbe\xbf\x83").unwrap(), ["b=3", "b=2", ":method=POST"]);
        assert_eq!(decoded(&mut decoder, b"\xc0"), Err(MALFORMED));
    }

    #[test]
    fn malformed_and_inflating_blocks_are_refused() {
        let endless_integer = &b"\xff\x80\x80\x80\x80\x80\x01"[..];
        for block in [b"\x80", endless_integer, b"\x00\x05a", b"\x3f\xe2\x1f", b"\x82\x20"] {
            assert_eq!(decoded(&mut Decoder::default(), block), Err(MALFORMED), "{block:?}");
        }
        let repeated = [&b"\x41\x7e"[..], &[b'a'; 126], &[0xbe; 200]].concat();
        let mut decoder = Decoder::default();
        assert_eq!(decoded(&mut decoder, &[&repeated[..], b"\x40\x01b\x012"].concat()), Ok(vec![]));
        assert_eq!(decoded(&mut decoder, b"\xbe").unwrap(), ["b=2"]);
    }
}
