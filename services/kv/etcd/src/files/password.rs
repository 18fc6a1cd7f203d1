//! The text in which etcd keeps a password: `$2a$COST$`, then salt and hash in bcrypt's Base64.

use base64::Engine;
use bcrypt::BASE_64;
use synod_error::{ErrorMessage, message};
use synod_rights::Password;

/// The cost that etcd uses by default.
const DEFAULT_COST: u32 = 10;
const SALT_DIGITS: usize = 22;

/// Parses a hash. The error gives the cause.
pub(crate) fn parse(text: &[u8]) -> Result<Password, ErrorMessage> {
    let parts = || {
        let text = str::from_utf8(text).ok()?;
        let rest = ["$2a$", "$2b$", "$2y$"].iter().find_map(|start| text.strip_prefix(start))?;
        let (cost, digits) = rest.split_once('$')?;
        let (salt, hash) = digits.split_at_checked(SALT_DIGITS)?;
        let salt = BASE_64.decode(salt).ok()?.try_into().ok()?;
        Some((cost.parse().ok()?, salt, BASE_64.decode(hash).ok()?.try_into().ok()?))
    };
    let (cost, salt, hash) = parts().ok_or("the password's hash is not one of bcrypt")?;
    match Password::BCRYPT_COSTS.contains(&cost) {
        true => Ok(Password::Bcrypt { cost, salt, hash }),
        false => {
            Err(message!("the password's bcrypt cost is outside {:?}", Password::BCRYPT_COSTS))
        }
    }
}

/// Hashes a password as etcd does. The log of etcd 3.4 has passwords in clear text.
pub(super) fn hash(password: &str) -> Vec<u8> {
    let mut salt = [0; 16];
    synod_io::random::fill(&mut salt);
    // bcrypt takes the password with a closing zero, and drops the last byte of its result.
    let key = Vec::from_iter(password.bytes().chain([0]).take(72));
    let hash = BASE_64.encode(&bcrypt::bcrypt(DEFAULT_COST, salt, &key)[..23]);
    format!("$2a${DEFAULT_COST}${}{hash}", BASE_64.encode(salt)).into()
}
