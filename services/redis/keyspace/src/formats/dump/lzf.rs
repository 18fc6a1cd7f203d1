//! Decompression of LZF, which Redis applies to long strings. The crate `lzf` is deprecated.

use super::Error;
use super::input::{Cursor, require};

/// The longest back reference takes 3 bytes and yields 264.
const MAX_RATIO: usize = 88;

/// Fails unless `compressed` yields exactly `length` bytes.
pub(super) fn decompress(compressed: &[u8], length: usize) -> Result<Vec<u8>, Error> {
    require(length / MAX_RATIO <= compressed.len())?;
    let mut output = Vec::with_capacity(length);
    let mut input = Cursor(compressed);

    while let Ok(control) = input.byte() {
        let mut count = usize::from(control >> 5);
        if count == 0 {
            let literal = input.take(usize::from(control) + 1)?;
            require(literal.len() <= length - output.len())?;
            output.extend_from_slice(literal);
            continue;
        }

        if count == 7 {
            count += usize::from(input.byte()?);
        }
        let distance = usize::from(u16::from_be_bytes([control & 0x1f, input.byte()?])) + 1;
        let start = output.len().checked_sub(distance).ok_or(Error::BadFormat)?;
        let end = output.len() + count + 2;
        require(end <= length)?;
        // A reference may overlap its own output, which then repeats.
        while output.len() < end {
            let step = (end - output.len()).min(output.len() - start);
            output.extend_from_within(start..start + step);
        }
    }

    require(output.len() == length)?;
    Ok(output)
}
