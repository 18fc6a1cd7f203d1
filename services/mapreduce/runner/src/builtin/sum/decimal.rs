//! Exact decimal numbers of any length, for sums that exceed 128 bits.

use std::cmp::Ordering;

/// Maximum number of digits in the input, and maximum size of an exponent. Every `f64` fits.
const MAX_DIGITS: usize = 1_100;
/// A mean has at least this many significant digits.
pub(super) const MEAN_DIGITS: usize = 15;

/// The number `digits / 10^scale`. It has no leading zeros, and no trailing zeros after the point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// ASCII digits, the most significant first. Zero has none.
    digits: Vec<u8>,
    scale: usize,
}

impl Decimal {
    /// The number `units / 10^scale`.
    pub(crate) fn new(units: i128, scale: u32) -> Self {
        // Printing 64 bits is faster.
        let size = units.unsigned_abs();
        let digits = u64::try_from(size).map_or_else(|_| size.to_string(), |size| size.to_string());
        Self::trimmed(units < 0, digits.into_bytes(), scale as usize)
    }

    fn trimmed(is_negative: bool, mut digits: Vec<u8>, mut scale: usize) -> Self {
        digits.drain(..digits.iter().take_while(|digit| **digit == b'0').count());
        while scale > 0 && digits.pop_if(|digit| *digit == b'0').is_some() {
            scale -= 1;
        }
        let is_zero = digits.is_empty();
        Self {
            is_negative: is_negative && !is_zero,
            digits,
            scale: if is_zero { 0 } else { scale },
        }
    }

    /// Parses a number such as `-1234.5`, `+.5` or `1e3`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent: isize = exponent.parse().ok()?;
        let mut digits = [integer.as_bytes(), fraction.as_bytes()].concat();
        if !(1..=MAX_DIGITS).contains(&digits.len())
            || exponent.unsigned_abs() > MAX_DIGITS
            || !digits.iter().all(u8::is_ascii_digit)
        {
            return None;
        }
        let scale = fraction.len() as isize - exponent;
        digits.resize(digits.len() + scale.min(0).unsigned_abs(), b'0');
        Some(Self::trimmed(text.starts_with('-'), digits, scale.max(0) as usize))
    }

    /// The number as units and scale, if the units fit into 128 bits.
    pub(super) fn to_fixed(&self) -> Option<(i128, u32)> {
        let push =
            |units: i128, digit: &u8| units.checked_mul(10)?.checked_add((digit - b'0').into());
        let units = self.digits.iter().try_fold(0, push)?;
        Some((if self.is_negative { -units } else { units }, self.scale as u32))
    }

    /// The number without an exponent.
    pub(crate) fn text(&self) -> Vec<u8> {
        let (integer, fraction) =
            self.digits.split_at(self.digits.len().saturating_sub(self.scale));
        let mut text = Vec::with_capacity(self.digits.len().max(self.scale) + 3);
        text.extend(self.is_negative.then_some(b'-'));
        text.extend_from_slice(if integer.is_empty() { b"0" } else { integer });
        if self.scale > 0 {
            text.push(b'.');
            text.resize(text.len() + self.scale - fraction.len(), b'0');
            text.extend_from_slice(fraction);
        }
        text
    }

    /// The inverse of [`text`](Self::text), without the limits of [`parse`](Self::parse).
    pub(super) fn from_text(text: &[u8]) -> Self {
        let scale = memchr::memchr(b'.', text).map_or(0, |point| text.len() - point - 1);
        let digits = text.iter().copied().filter(u8::is_ascii_digit).collect();
        Self::trimmed(text.starts_with(b"-"), digits, scale)
    }

    /// The digits of both numbers at the same scale and length, with room for a carry.
    fn aligned(&self, other: &Self) -> ([Vec<u8>; 2], usize) {
        let scale = self.scale.max(other.scale);
        let length = |number: &Self| number.digits.len() + scale - number.scale;
        let total = length(self).max(length(other)) + 1;
        let padded = |number: &Self| {
            let mut digits = vec![b'0'; total];
            digits[total - length(number)..][..number.digits.len()].copy_from_slice(&number.digits);
            digits
        };
        ([padded(self), padded(other)], scale)
    }

    pub(super) fn plus(&self, other: &Self) -> Self {
        let ([one, two], scale) = self.aligned(other);
        let (is_negative, mut digits, smaller) =
            if one >= two { (self.is_negative, one, two) } else { (other.is_negative, two, one) };
        let sign = if self.is_negative == other.is_negative { 1 } else { -1 };
        let mut carry = 0_i8;
        for (digit, other) in digits.iter_mut().zip(smaller).rev() {
            let sum = (*digit - b'0') as i8 + sign * (other - b'0') as i8 + carry;
            (*digit, carry) = (b'0' + sum.rem_euclid(10) as u8, sum.div_euclid(10));
        }
        Self::trimmed(is_negative, digits, scale)
    }

    /// The quotient, rounded half away from zero. It has [`MEAN_DIGITS`] significant digits, and at
    /// least the decimal places of this number.
    pub(super) fn divided_by(&self, divisor: u64) -> Self {
        assert!((1..=u64::MAX / 10).contains(&divisor), "the divisor is a count of records");
        // The leading zero takes the carry of rounding.
        let mut quotient = Vec::with_capacity(self.digits.len() + MEAN_DIGITS + 1);
        quotient.push(b'0');
        let (mut rest, mut significant, mut steps) = (0, 0, 0);
        while steps < self.digits.len() || (rest > 0 && significant < MEAN_DIGITS) {
            rest = rest * 10 + self.digits.get(steps).map_or(0, |digit| u64::from(digit - b'0'));
            significant += usize::from(significant > 0 || rest >= divisor);
            quotient.push(b'0' + (rest / divisor) as u8);
            (rest, steps) = (rest % divisor, steps + 1);
        }
        if rest * 2 >= divisor {
            let last = quotient.iter().rposition(|digit| *digit != b'9').unwrap_or(0);
            quotient[last] += 1;
            quotient[last + 1..].fill(b'0');
        }
        Self::trimmed(self.is_negative, quotient, self.scale + steps - self.digits.len())
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let ([one, two], _) = self.aligned(other);
        let by_size = if self.is_negative { two.cmp(&one) } else { one.cmp(&two) };
        other.is_negative.cmp(&self.is_negative).then(by_size)
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Decimal {
        Decimal::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn sums_and_comparisons_agree_with_integers() {
        let units = [-100_001, -1_000, -999, -10, -1, 0, 1, 9, 990, 1_000, 99_999];
        for (one, other) in units.into_iter().flat_map(|one| units.map(|other| (one, other))) {
            let (left, right) = (Decimal::new(one, 1), Decimal::new(other, 4));
            assert_eq!(left.plus(&right), Decimal::new(one * 1_000 + other, 4));
            assert_eq!(left.cmp(&right), (one * 1_000).cmp(&other));
            assert_eq!(Decimal::from_text(&right.text()), right);
        }
    }

    #[test]
    fn means_are_rounded_to_fifteen_digits() {
        for (sum, count, mean) in [
            ("2", 3, "0.666666666666667"),
            ("-1", 8, "-0.125"),
            ("0", 5, "0"),
            ("1", 3_000_000, "0.000000333333333333333"),
            ("99999999999999999999", 100, "1000000000000000000"),
        ] {
            assert_eq!(number(sum).divided_by(count).text(), mean.as_bytes());
        }
    }

    #[test]
    fn only_whole_numbers_of_bounded_size_are_parsed() {
        assert_eq!(number("+1.50E2"), number("150."));
        assert_eq!(number("-0.0").text(), b"0");
        for text in ["", "-", ".", "1e", "e1", "--1", "1.2.3", "1 ", "NaN", "0x10", "1e9999"] {
            assert_eq!(Decimal::parse(text.as_bytes()), None, "{text}");
        }
    }
}
