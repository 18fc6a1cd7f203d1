//! Random values from the operating system, for ids, seeds and secrets.

/// Fills `bytes` with random bytes of cryptographic quality.
///
/// # Panics
/// If the operating system has no source of randomness. The standard library's `HashMap` panics
/// in the same case.
pub fn fill(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the operating system provides random bytes");
}

/// Returns 64 random bits.
///
/// # Panics
/// See [`fill`].
pub fn u64() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes);
    u64::from_le_bytes(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_bit_varies() {
        let values: Vec<_> = (0..100).map(|_| super::u64()).collect();
        assert_eq!(values.iter().fold(0, |ones, value| ones | value), u64::MAX);
        assert_eq!(values.iter().fold(0, |zeros, value| zeros | !value), u64::MAX);
    }
}
