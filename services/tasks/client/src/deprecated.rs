//! Former names, kept for programs written against earlier releases.

/// Returns 64 random bits.
#[deprecated(note = "use `synod_io::random::u64`")]
#[must_use]
pub fn random() -> u64 {
    synod_io::random::u64()
}
