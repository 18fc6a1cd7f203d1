//! The tokens that `Authenticate` returns.
//!
//! A token names a user and the time of the login, and is signed with the user's password hash.
//! Every node can therefore verify it, and a login writes nothing to the log. A new password, or
//! disabling and enabling authentication, invalidates it.
//!
//! As in etcd, a token expires at a node once it has not been used there for its time to live.

use std::collections::HashMap;
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use synod_auth_core::{Digest, Password, Proof, Rights};
use synod_io::clock;
use synod_io::sync::lock;

use crate::call::Api;

/// Maximum number of tokens whose last use is remembered. Others expire, and their clients log in
/// again.
const MAX_REMEMBERED: usize = 100_000;

/// The time of the last use of each token at this node, in seconds since 1970, by signature.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<HashMap<Digest, u64>>);

/// Creates a token for a user who has just shown `password`.
pub(super) fn issue(api: &Api, rights: &Rights, user: &str, password: Password) -> Option<String> {
    let claims = [&clock::now_s().to_be_bytes()[..], user.as_bytes()].concat();
    let signature = sign(api, rights, password, &claims)?;
    Some(URL_SAFE_NO_PAD.encode([&signature[..], &claims].concat()))
}

fn sign(api: &Api, rights: &Rights, password: Password, claims: &[u8]) -> Option<Digest> {
    let scope = [api.http.ids().0.0, rights.enforced_since().unwrap_or(0)].map(u64::to_be_bytes);
    Some(
        super::accounts(api)
            .ok()?
            .sign(&password.secret(), &[scope.as_flattened(), claims].concat()),
    )
}

impl Tokens {
    /// The user of a valid token.
    pub(super) fn verify(
        &self,
        api: &Api,
        rights: &Rights,
        token: &str,
        checks_age: bool,
    ) -> Option<(String, Proof)> {
        let token = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (signature, claims): (&Digest, _) = token.split_first_chunk()?;
        let (issued_s, user) = claims.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?;
        let password = rights.password(user)?;
        // The comparison takes the same time wherever the signatures differ.
        let expected = sign(api, rights, password, claims)?;
        let difference = signature.iter().zip(expected).fold(0, |bits, (a, b)| bits | (a ^ b));
        let (issued_s, ttl_s) = (u64::from_be_bytes(*issued_s), api.options.token_ttl.as_secs());
        let is_valid = difference == 0
            && (!checks_age || self.renew(*signature, issued_s, ttl_s, clock::now_s()));
        is_valid.then(|| (user.to_owned(), Proof::Password(password)))
    }

    /// Records a use of a token. Returns `false` if the token has expired.
    fn renew(&self, signature: Digest, issued_s: u64, ttl_s: u64, now_s: u64) -> bool {
        let is_recent = |used_s: u64| now_s.saturating_sub(used_s) <= ttl_s;
        let mut uses = lock(&self.0);
        if !is_recent(uses.get(&signature).copied().unwrap_or(issued_s)) {
            return false;
        }
        if uses.len() >= MAX_REMEMBERED {
            // Clients that log in for each request fill the map. Dropping the half that was used
            // longest ago keeps the cost per login constant.
            let mut by_age: Vec<_> = uses.drain().collect();
            by_age.sort_unstable_by_key(|(_, used_s)| *used_s);
            uses.extend(by_age.split_off(MAX_REMEMBERED / 2));
        }
        uses.insert(signature, now_s);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_as_long_as_it_is_used() {
        let tokens = Tokens::default();
        let use_at = |now_s| tokens.renew([1; 32], 1_000, 300, now_s);
        assert_eq!([1_300, 1_600, 1_901].map(use_at), [true, true, false]);
        assert!(!tokens.renew([2; 32], 1_000, 300, 1_301));
    }
}
