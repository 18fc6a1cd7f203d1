//! Totals in 128-bit fixed-point arithmetic.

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
