//! The Huffman code of header strings (RFC 7541, appendix B).
//!
//! The code is canonical: codes rise with their length, and within one length with their symbol.
//! The lengths therefore define it.

/// The length of each byte's code in bits. The last entry is the end of a string, which is never sent.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
     6, 10, 10, 12, 13,  6,  8, 11, 10, 10,  8, 11,  8,  6,  6,  6,
     5,  5,  5,  6,  6,  6,  6,  6,  6,  6,  7,  8, 15,  6, 12, 10,
    13,  6,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,
     7,  7,  7,  7,  7,  7,  7,  7,  8,  7,  8, 13, 19, 13, 14,  6,
    15,  5,  6,  5,  6,  5,  6,  6,  6,  5,  7,  7,  6,  6,  6,  5,
     6,  7,  6,  5,  5,  6,  7,  7,  7,  7,  7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];
const MIN_BITS: usize = 5;
const MAX_BITS: usize = 30;

struct Code {
    /// The symbols in the order of their codes.
    symbols: [u16; LENGTHS.len()],
    /// The number of codes of each length.
    counts: [u64; MAX_BITS + 1],
}

static CODE: Code = {
    let mut code = Code { symbols: [0; LENGTHS.len()], counts: [0; MAX_BITS + 1] };
    let mut position = 0;
    let mut bits = MIN_BITS;
    while bits <= MAX_BITS {
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == bits {
                code.symbols[position] = symbol as u16;
                code.counts[bits] += 1;
                position += 1;
            }
            symbol += 1;
        }
        bits += 1;
    }
    code
};

/// Appends the decoded `bytes` to `text`. `None` if they are malformed.
pub(super) fn decode(mut bytes: &[u8], text: &mut Vec<u8>) -> Option<()> {
    // The unread bits, starting at the most significant one.
    let mut pending = 0_u64;
    let mut pending_bits = 0;
    loop {
        while pending_bits <= 56
            && let Some(byte) = bytes.split_off_first()
        {
            pending |= u64::from(*byte) << (56 - pending_bits);
            pending_bits += 8;
        }

        let (symbol, bits) = first_symbol(pending);
        if bits > pending_bits {
            // The rest must be padding: fewer than eight bits, all of them set (section 5.2).
            let is_padding = pending_bits < 8 && pending.leading_ones() as usize == pending_bits;
            return is_padding.then_some(());
        }
        text.push(symbol.try_into().ok()?);
        pending <<= bits;
        pending_bits -= bits;
    }
}

/// The symbol whose code starts `pending`, and the length of that code.
fn first_symbol(pending: u64) -> (u16, usize) {
    let mut first_code = 0;
    let mut first_position = 0;
    for (bits, count) in CODE.counts.iter().enumerate().skip(MIN_BITS) {
        let offset = (pending >> (64 - bits)) - first_code;
        if offset < *count {
            return (CODE.symbols[(first_position + offset) as usize], bits);
        }
        first_code = (first_code + count) << 1;
        first_position += count;
    }
    unreachable!("every sequence of {MAX_BITS} bits starts with a code")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_is_short_and_consists_of_ones() {
        // The code of `a` is 00011.
        let mut text = Vec::new();
        assert_eq!((decode(b"\x1f", &mut text), &text[..]), (Some(()), &b"a"[..]));
        for malformed in [&b"\x1e"[..], b"\x1f\xff", b"\xff\xff\xff\xff"] {
            assert_eq!(decode(malformed, &mut text), None, "{malformed:?}");
        }
    }
}
