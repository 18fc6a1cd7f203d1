//! Totals in 128-bit fixed-point arithmetic.

use super::decimal::MEAN_DIGITS;

/// The powers of ten that fit into an `i128`.
static POWERS: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// The totals of some numbers, in units of `10^-scale`. An operation that would overflow returns
/// `None` and changes nothing.
#[derive(Clone, Copy, Default)]
#[repr(align(64))]
pub(super) struct Fixed {
    pub(super) count: u64,
    pub(super) scale: u32,
    pub(super) sum: i128,
    pub(super) min: i128,
    pub(super) max: i128,
}

impl Fixed {
    /// Adds the number `units / 10^scale`.
    #[inline]
    pub(super) fn add(&mut self, units: i128, scale: u32) -> Option<()> {
        if self.count == 0 || scale > self.scale {
            return self.merge(&Self { count: 1, scale, sum: units, min: units, max: units });
        }
        let units = scaled(units, self.scale - scale)?;
        self.sum = self.sum.checked_add(units)?;
        (self.count, self.min, self.max) =
            (self.count + 1, self.min.min(units), self.max.max(units));
        Some(())
    }

    pub(super) fn merge(&mut self, other: &Self) -> Option<()> {
        if self.count == 0 {
            *self = *other;
        } else if other.count > 0 {
            let scale = self.scale.max(other.scale);
            let (one, other) = (self.at_scale(scale)?, other.at_scale(scale)?);
            let (count, sum) = (one.count + other.count, one.sum.checked_add(other.sum)?);
            *self = Self {
                count,
                scale,
                sum,
                min: one.min.min(other.min),
                max: one.max.max(other.max),
            };
        }
        Some(())
    }

    fn at_scale(&self, scale: u32) -> Option<Self> {
        let up = |units| scaled(units, scale - self.scale);
        Some(Self {
            count: self.count,
            scale,
            sum: up(self.sum)?,
            min: up(self.min)?,
            max: up(self.max)?,
        })
    }

    /// Appends the mean, rounded as [`Decimal::divided_by`](super::Decimal::divided_by) does.
    pub(super) fn push_mean(&self, text: &mut Vec<u8>) {
        assert!(self.count > 0, "a mean needs a number");
        let count = u128::from(self.count);
        let mut size = self.sum.unsigned_abs();
        let mut scale = self.scale;
        // Zeros at the end of the sum do not count as its decimal places.
        while scale > 0 && size.is_multiple_of(10) {
            size /= 10;
            scale -= 1;
        }

        // The size stays below 2^64 * 10^15, which fits.
        let least = count * POWERS[MEAN_DIGITS - 1].unsigned_abs();
        while (1..least).contains(&size) {
            size *= 10;
            scale += 1;
        }
        push_size(self.sum < 0, (size + count / 2) / count, scale, text);
    }

    /// Appends each field as a zigzag LEB128 number.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for field in [self.count.into(), self.scale.into(), self.sum, self.min, self.max] {
            let mut rest = (field << 1 ^ field >> 127) as u128;
            while rest >= 0x80 {
                out.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            out.push(rest as u8);
        }
    }

    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = encoded.split_inclusive(|byte| *byte < 0x80).map(|bytes| {
            let zigzag =
                bytes.iter().rev().fold(0, |high, byte| high << 7 | u128::from(byte & 0x7f));
            (zigzag >> 1) as i128 ^ -((zigzag & 1) as i128)
        });
        let (count, scale) = (fields.next()?.try_into().ok()?, fields.next()?.try_into().ok()?);
        Some(Self { count, scale, sum: fields.next()?, min: fields.next()?, max: fields.next()? })
    }
}

/// Multiplies by `10^places`.
#[inline]
fn scaled(units: i128, places: u32) -> Option<i128> {
    if places == 0 { Some(units) } else { units.checked_mul(*POWERS.get(places as usize)?) }
}

/// Appends the number `units / 10^scale`, as [`Decimal::text`](super::Decimal::text) does.
pub(super) fn push_number(units: i128, scale: u32, text: &mut Vec<u8>) {
    push_size(units < 0, units.unsigned_abs(), scale, text);
}

fn push_size(is_negative: bool, size: u128, scale: u32, text: &mut Vec<u8>) {
    if size == 0 {
        return text.push(b'0');
    }
    text.extend(is_negative.then_some(b'-'));
    let mut buffer = itoa::Buffer::new();
    // Printing 64 bits is faster.
    let mut digits = match u64::try_from(size) {
        Ok(size) => buffer.format(size).as_bytes(),
        Err(_) => buffer.format(size).as_bytes(),
    };
    let mut scale = scale as usize;
    while scale > 0
        && let [rest @ .., b'0'] = digits
    {
        digits = rest;
        scale -= 1;
    }

    let (integer, fraction) = digits.split_at(digits.len().saturating_sub(scale));
    text.extend_from_slice(if integer.is_empty() { b"0" } else { integer });
    if scale > 0 {
        text.push(b'.');
        text.resize(text.len() + scale - fraction.len(), b'0');
        text.extend_from_slice(fraction);
    }
}
