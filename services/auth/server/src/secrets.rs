//! Generating and hashing passwords and tokens.

use argon2::{Algorithm, Argon2, Params, Version};
use ring::digest::{SHA256, digest};
use synod_rights::{Digest, Password};

/// The start of every token, by which scanners find one that has leaked.
pub(crate) const TOKEN_PREFIX: &str = "synod_";
const MIN_PASSWORD_CHARS: usize = 8;
const MAX_PASSWORD_BYTES: usize = 1_024;

/// Returns bytes from the system's random number generator.
pub fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    synod_io::random::fill(&mut bytes);
    bytes
}

/// The reason why a new password is not acceptable, if there is one.
pub fn objection_to(password: &str) -> Option<String> {
    let is_acceptable =
        password.chars().count() >= MIN_PASSWORD_CHARS && password.len() <= MAX_PASSWORD_BYTES;
    (!is_acceptable).then(|| {
        format!(
            "a password has at least {MIN_PASSWORD_CHARS} characters, and at most {MAX_PASSWORD_BYTES} bytes"
        )
    })
}

/// Hashes a new password with a random salt. Takes some tens of milliseconds.
pub fn keep(password: &str) -> Password {
    salted(password, random())
}

/// Whether `password` matches the hash `kept`. Takes as long as hashing.
pub(crate) fn is_password(kept: Password, password: &str) -> bool {
    // The timing of these comparisons reveals nothing without the salt.
    match kept {
        Password::Argon2id { salt, .. } => salted(password, salt) == kept,
        Password::Bcrypt { cost, salt, hash } => {
            // bcrypt takes the password with a closing zero, and ignores all after 72 bytes.
            let key = Vec::from_iter(password.bytes().chain([0]).take(72));
            Password::BCRYPT_COSTS.contains(&cost)
                && bcrypt::bcrypt(cost.into(), salt, &key).starts_with(&hash)
        }
    }
}

fn salted(password: &str, salt: [u8; 16]) -> Password {
    let (params, mut hash) = (Params::new(19 << 10, 2, 1, None), [0; 32]);
    let argon = Argon2::new(
        Algorithm::Argon2id,
        Version::V0x13,
        params.expect("they are within its bounds"),
    );
    argon
        .hash_password_into(password.as_bytes(), &salt, &mut hash)
        .expect("there are 19 MiB for it");
    Password::Argon2id { salt, hash }
}

pub fn token() -> String {
    format!("{TOKEN_PREFIX}{}", hex::encode(random::<24>()))
}

/// Hashes a token for storage. Tokens are long and random, so a fast hash suffices.
pub fn digest_of(token: &str) -> Digest {
    digest(&SHA256, token.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}
