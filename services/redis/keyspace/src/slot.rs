//! The hash slots of Redis Cluster.

/// Number of hash slots.
pub const SLOTS: usize = 16_384;

/// Bytes that the checksum consumes per step.
const STRIDE: usize = 4;

/// CRC-16/XMODEM of each byte, followed by zero to three zero bytes.
static CRC: [[u16; 256]; STRIDE] = {
    let mut tables = [[0; 256]; STRIDE];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * STRIDE {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// The slot of `key`. If the key has a non-empty `{tag}`, only the tag is hashed.
pub fn key_slot(key: &[u8]) -> u16 {
    let (chunks, rest) = hash_tag(key).unwrap_or(key).as_chunks::<STRIDE>();
    let mut crc = 0u16;
    for chunk in chunks {
        let [high, low] = crc.to_be_bytes();
        crc = CRC[3][usize::from(chunk[0] ^ high)]
            ^ CRC[2][usize::from(chunk[1] ^ low)]
            ^ CRC[1][usize::from(chunk[2])]
            ^ CRC[0][usize::from(chunk[3])];
    }
    for byte in rest {
        crc = (crc << 8) ^ CRC[0][usize::from((crc >> 8) as u8 ^ byte)];
    }
    crc % SLOTS as u16
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|&byte| byte == b'{')? + 1..];
    let length = rest.iter().position(|&byte| byte == b'}')?;
    (length > 0).then(|| &rest[..length])
}

pub(crate) struct SlotSet(Box<[u64; SLOTS / 64]>);

impl Default for SlotSet {
    fn default() -> Self {
        Self(Box::new([0; SLOTS / 64]))
    }
}

impl SlotSet {
    pub(crate) fn set(&mut self, slot: u16, is_member: bool) {
        let word = &mut self.0[usize::from(slot / 64)];
        *word = *word & !(1 << (slot % 64)) | u64::from(is_member) << (slot % 64);
    }

    pub(crate) fn contains(&self, slot: u16) -> bool {
        self.0[usize::from(slot / 64)] >> (slot % 64) & 1 == 1
    }

    /// The lowest member that is at least `from` and not in `except`.
    pub(crate) fn next(&self, from: u16, except: Option<&Self>) -> Option<u16> {
        let mut mask = u64::MAX << (from % 64);
        for index in usize::from(from / 64)..SLOTS / 64 {
            let word = self.0[index] & mask & !except.map_or(0, |except| except.0[index]);
            if word != 0 {
                return Some(index as u16 * 64 + word.trailing_zeros() as u16);
            }
            mask = u64::MAX;
        }
        None
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u16> {
        std::iter::successors(self.next(0, None), |slot| self.next(slot + 1, None))
    }
}
