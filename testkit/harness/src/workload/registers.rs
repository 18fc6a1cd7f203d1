//! Generates key-value calls as inputs of the register model. Every write has a unique value, so a
//! stored value identifies the writes that produced it.

use bytes::Bytes;
use synod_check::registers::Input;
use synod_sim::Rng;

/// The name of a key.
pub fn key(number: u64) -> Bytes {
    Bytes::from(format!("k{number}"))
}

/// Returns a unique value: `serial` in brackets, so that no value contains another, padded with
/// zeros to at least `bytes` bytes.
fn value(serial: usize, bytes: usize) -> Bytes {
    let short = format!("{serial}]");
    let zeros = "0".repeat(bytes.saturating_sub(1 + short.len()));
    Bytes::from(format!("[{zeros}{short}"))
}

/// Generates a write to `key` with a unique value of at least `bytes` bytes. A compare-and-swap
/// expects the value last `seen`.
pub fn draw_write(
    rng: &mut Rng,
    key: Bytes,
    (serial, bytes): (usize, usize),
    seen: Option<Bytes>,
) -> Input {
    let value = value(serial, bytes);
    match rng.below(10) {
        0..4 => Input::Put { key, value },
        4..7 => Input::Append { key, value },
        7 => Input::Delete { key },
        _ => Input::Cas { key, expect: seen, value },
    }
}

/// Generates one write of a multi-key transaction: a put, or a compare-and-swap on `expect`.
pub fn draw_part(
    rng: &mut Rng,
    key: Bytes,
    (serial, bytes): (usize, usize),
    expect: Option<Bytes>,
) -> Input {
    let value = value(serial, bytes);
    if rng.chance(500_000) { Input::Put { key, value } } else { Input::Cas { key, expect, value } }
}

/// Draws two or three distinct key numbers below `keys`, starting with `first`.
pub fn draw_keys(rng: &mut Rng, first: u64, keys: u64) -> Vec<u64> {
    let count = rng.between(2, 3).min(keys);
    let step = rng.between(1, (keys - 1) / (count - 1));
    (0..count).map(|place| (first + place * step) % keys).collect()
}

/// The numbers of the writes that made this value.
pub fn serials(value: &[u8]) -> impl Iterator<Item = usize> {
    let parts = value.split(|byte| *byte == b']').filter(|part| !part.is_empty());
    parts.map(|part| {
        let digits = std::str::from_utf8(part).ok().and_then(|text| text.strip_prefix('['));
        digits.and_then(|digits| digits.parse().ok()).unwrap_or(usize::MAX)
    })
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;

    use super::*;

    #[test]
    fn the_keys_of_a_transaction_are_different() {
        for seed in 0..1_000 {
            let mut random = Random::new(seed);
            let (keys, first) = (random.between(2, 6), random.below(2));
            let mut drawn = draw_keys(&mut Rng::new(seed), first, keys);
            drawn.sort_unstable();
            assert!(drawn.len() >= 2 && drawn.windows(2).all(|pair| pair[0] < pair[1]));
            assert!(drawn.iter().all(|key| *key < keys));
        }
    }

    #[test]
    fn a_value_of_any_length_identifies_its_writes() {
        let whole = [value(7, 0), value(12, 9)].concat();
        assert_eq!(whole, b"[7][0000012]");
        assert_eq!(serials(&whole).collect::<Vec<_>>(), [7, 12]);
    }
}
