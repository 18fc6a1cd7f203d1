//! Tests of the formats through the public interface, with replies of Valkey as fixtures.
#![allow(clippy::unwrap_used)]

mod dump;
mod hyperloglog;

fn from_hex(digits: &str) -> Vec<u8> {
    hex::decode(digits.replace(' ', "")).unwrap()
}

/// A reply of Valkey from `valkey.txt`.
fn captured(name: &str) -> Vec<u8> {
    let mut lines = include_str!("formats/valkey.txt").lines();
    from_hex(lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap())
}
