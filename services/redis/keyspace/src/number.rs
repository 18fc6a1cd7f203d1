//! Numbers as Redis reads and writes them.

/// Decimal places that `INCRBYFLOAT` keeps, as in Redis.
const PLACES: u32 = 17;

/// Parses an integer in its shortest form: no `+`, spaces or leading zeros.
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        [b'0'] => return Some(0),
        [b'-', b'1'..=b'9', ..] => (-1, &text[1..]),
        [b'1'..=b'9', ..] => (1, text),
        _ => return None,
    };
    digits.iter().try_fold(0i64, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| i64::from(digit - b'0'))?;
        number.checked_mul(10)?.checked_add(sign * digit)
    })
}

/// The decimal digits of an integer, on the stack.
pub(crate) struct Digits {
    bytes: [u8; 20],
    start: usize,
}

impl Digits {
    pub(crate) fn new(number: i64) -> Self {
        let mut digits = Self { bytes: [b'-'; 20], start: 20 };
        let mut rest = number.unsigned_abs();
        loop {
            digits.start -= 1;
            digits.bytes[digits.start] = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                digits.start -= usize::from(number < 0);
                return digits;
            }
        }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

/// Parses a number as C's `strtod` does, but refuses NaN, spaces, and numbers that are too large.
pub(crate) fn parse_f64(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if let Some(digits) = unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")) {
        let add = |size: f64, digit: char| Some(size * 16.0 + f64::from(digit.to_digit(16)?));
        let size = digits
            .chars()
            .try_fold(0.0, add)
            .filter(|size| size.is_finite() && !digits.is_empty())?;
        return Some(if text.starts_with('-') { -size } else { size });
    }
    let number = text.parse::<f64>().ok()?;
    (number.is_finite() || unsigned.starts_with(['i', 'I'])).then_some(number)
}

/// The shortest text that reads as `number`. It has an exponent where Redis writes one.
pub(crate) fn double_text(number: f64) -> String {
    if number.is_nan() {
        return "nan".into();
    } else if number.is_infinite() || number == 0.0 {
        return number.to_string();
    } else if number.fract() == 0.0 && number.abs() <= 2_f64.powi(62) {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the exponent is a number");
    let zeros = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-6..8).contains(&zeros) || (zeros < 0 && exponent.abs() < 4) {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

/// An operand of `INCRBYFLOAT`.
///
/// Redis adds in `long double`, so that 0.1 + 0.2 prints as 0.3. Rust has no such type. Numbers
/// below 10^21 are therefore added as exact decimals, and only larger ones as `f64`.
pub(crate) struct Float {
    approximate: f64,
    /// The number in units of 10^-17.
    exact: Option<i128>,
}

impl Float {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let approximate = parse_f64(text)?;
        Some(Self { approximate, exact: parse_fixed_point(str::from_utf8(text).ok()?) })
    }

    pub(crate) fn is_finite(&self) -> bool {
        self.approximate.is_finite()
    }

    /// The sum without an exponent or trailing zeros, or `None` if it is not finite.
    pub(crate) fn add(&self, other: &Self) -> Option<String> {
        let Some(sum) = self.exact.zip(other.exact).and_then(|(a, b)| a.checked_add(b)) else {
            let sum = self.approximate + other.approximate;
            return sum.is_finite().then(|| sum.to_string());
        };
        let (size, one) = (sum.unsigned_abs(), 10u128.pow(PLACES));
        let text = format!("{}{}.{:017}", if sum < 0 { "-" } else { "" }, size / one, size % one);
        Some(text.trim_end_matches('0').trim_end_matches('.').to_owned())
    }
}

fn parse_fixed_point(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let shift =
        i64::from(exponent.parse::<i32>().ok()?) + i64::from(PLACES) - fraction.len() as i64;
    let scale = 10i128.checked_pow(u32::try_from(shift.unsigned_abs()).ok()?)?;
    if shift >= 0 {
        digits.checked_mul(scale)
    } else {
        Some(digits.checked_add(digits.signum() * (scale / 2))? / scale)
    }
}
