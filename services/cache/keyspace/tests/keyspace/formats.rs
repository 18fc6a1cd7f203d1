//! Tests of the formats through the public interface, with replies of Valkey as fixtures.
#![allow(clippy::unwrap_used)]

mod dump;
mod hyperloglog;

fn from_hex(digits: &str) -> Vec<u8> {
    let digits = digits.replace(' ', "");
    let byte = |start| u8::from_str_radix(&digits[start..start + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// A reply of Valkey from `valkey.txt`.
fn captured(name: &str) -> Vec<u8> {
    let mut lines = include_str!("formats/valkey.txt").lines();
    from_hex(lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap())
}
