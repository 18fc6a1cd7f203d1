//! Builds sort keys whose bytes compare as the values do.
//!
//! No encoded value is a prefix of another. Values can therefore be concatenated, and inverting
//! their bytes reverses their order.

/// Ends a value, and sorts before every byte of a value.
const END: u8 = 0;
const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;

/// Appends a text. The bytes 0 and 1 are escaped.
pub(crate) fn push_text(key: &mut Vec<u8>, mut text: &[u8]) {
    while let Some(at) = memchr::memchr2(0, 1, text) {
        key.extend_from_slice(&text[..at]);
        key.extend_from_slice(&[1, text[at] + 1]);
        text = &text[at + 1..];
    }
    key.extend_from_slice(text);
    key.push(END);
}

/// Reverses the order of encoded values.
pub(crate) fn invert(values: &mut [u8]) {
    values.iter_mut().for_each(|byte| *byte = !*byte);
}

/// A decimal number of any length and precision.
pub(crate) struct Decimal<'a> {
    is_negative: bool,
    integer: &'a [u8],
    fraction: &'a [u8],
    exponent: i64,
}

impl<'a> Decimal<'a> {
    /// The number that `text` starts with: an optional `-`, digits, and an optional fraction. A text
    /// without a number is 0. The second result is the rest of the text.
    pub(crate) fn plain(text: &'a [u8]) -> (Self, &'a [u8]) {
        let is_negative = text.starts_with(b"-");
        let (integer, rest) = split_digits(&text[usize::from(is_negative)..]);
        let (fraction, rest) = rest.strip_prefix(b".").map_or((&[][..], rest), split_digits);
        (Self { is_negative, integer, fraction, exponent: 0 }, rest)
    }

    /// Like [`plain`](Self::plain), but also takes leading white space, `+`, and an exponent.
    pub(crate) fn scientific(text: &'a [u8]) -> (Self, &'a [u8]) {
        let text = text.trim_ascii_start();
        let (number, rest) = Self::plain(text.strip_prefix(b"+").unwrap_or(text));
        let [b'e' | b'E', after @ ..] = rest else { return (number, rest) };
        let (exponent, after) = Self::plain(after.strip_prefix(b"+").unwrap_or(after));
        let size = super::source::number(exponent.integer).min(1 << 62) as i64;
        let rest = if exponent.has_digits() { after } else { rest };
        (Self { exponent: if exponent.is_negative { -size } else { size }, ..number }, rest)
    }

    pub(crate) fn has_digits(&self) -> bool {
        !self.integer.is_empty() || !self.fraction.is_empty()
    }

    /// Appends the sign, the position of the decimal point, and the significant digits.
    pub(crate) fn push(&self, key: &mut Vec<u8>) {
        let digits = || self.integer.iter().chain(self.fraction).map(|digit| digit - b'0');
        let Some(leading_zeros) = digits().position(|digit| digit != 0) else {
            return key.push(ZERO);
        };
        let trailing_zeros = digits().rev().take_while(|digit| *digit == 0).count();
        let end = self.integer.len() + self.fraction.len() - trailing_zeros;
        key.push(if self.is_negative { NEGATIVE } else { POSITIVE });
        let start = key.len();
        // The usual position takes one byte, so that most comparisons end in the first eight.
        match self.exponent + self.integer.len() as i64 - leading_zeros as i64 {
            point @ -127..=126 => key.push((point + 128) as u8),
            point => {
                key.push(if point < 0 { 0 } else { u8::MAX });
                key.extend_from_slice(&point.to_be_bytes());
            }
        }
        let mut significant = digits().take(end).skip(leading_zeros);
        while let Some(digit) = significant.next() {
            key.push(1 + digit * 10 + significant.next().unwrap_or(0));
        }
        key.push(END);
        if self.is_negative {
            invert(&mut key[start..]);
        }
    }
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}
