//! The keys of the links that the console makes. The console signs with them, and the S3 port checks.
//!
//! Such a key is derived, not stored. It is equal on all nodes, and its secret never leaves them.

use serde::Serialize;

/// The id of a key is this text and a user's name. No other access key has a colon.
pub const KEY_PREFIX: &str = "link:";

/// The secret of a user's key, from the user's own key and password hash, and from the `secret_key` in
/// the node's file. `None` if there is neither a password nor that setting.
pub fn secret(
    user: &str,
    own_key: impl Serialize,
    password: Option<impl Serialize>,
    configured: Option<&str>,
) -> Option<String> {
    // The user's own key ends the links with the user, even if the name is given out again. It is
    // not secret enough alone, because the client that adds a user chooses it.
    if password.is_none() && configured.is_none() {
        return None;
    }
    let bytes = synod_codec::to_vec(&(user, own_key, password, configured));
    Some(hex::encode(bytes))
}
