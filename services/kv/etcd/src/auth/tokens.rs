//! The tokens that `Authenticate` returns.
//!
//! A token names a user and the time of the login. It has two seals:
//!
//! | seal | key | effect |
//! |---|---|---|
//! | a MAC | the user's password hash | a new password, or disabling and enabling authentication, ends the token |
//! | a signature of that MAC | one that exists only in the memory of the issuing process | a backup, which has the hashes, cannot make a token |
//!
//! At its first login, a process publishes its public key in the store's metadata. Every member can
//! then verify its tokens, and further logins write nothing to the log.
//!
//! As in etcd, a token expires at a node once it has not been used there for its time to live.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use synod_engine::NodeId;
use synod_io::clock;
use synod_io::sync::lock;
use synod_kv_core::mvcc::{Configure, Read, Write};
use synod_kv_server::Consistency;
use synod_rights::{Digest, Password, Proof, Rights};
use tokio::time::timeout;

use crate::call::Api;

/// Maximum number of tokens whose last use is remembered. Others expire, and their clients log in
/// again.
const MAX_REMEMBERED: usize = 100_000;
/// The start of the entry with a member's public keys, the newest first. Its id follows.
const KEYS_PREFIX: &str = "token-keys/";
const KEY_BYTES: usize = 32;
/// Number of public keys that are kept for each member, so that tokens survive its restarts.
const KEPT_KEYS: usize = 4;
/// Time for which a call waits for the store's majority. Clients give up after five seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// The MAC, and its signature.
type Seals = [u8; 96];

/// The tokens at one node.
pub(crate) struct Tokens {
    key: Ed25519KeyPair,
    /// The time of the last use of each verified token, in seconds since 1970.
    uses: Mutex<HashMap<Seals, u64>>,
}

impl Default for Tokens {
    fn default() -> Self {
        let mut seed = Digest::default();
        synod_io::random::fill(&mut seed);
        let key = Ed25519KeyPair::from_seed_unchecked(&seed).expect("every seed is valid");
        Self { key, uses: Mutex::default() }
    }
}

/// Creates a token for a user who has just shown `password`.
pub(super) async fn issue(
    api: &Api,
    rights: &Rights,
    user: &str,
    password: Password,
) -> Option<String> {
    // An operator must be able to log in while the disks are full. If the key cannot be published,
    // only this member accepts the token, and the others make the client log in again.
    timeout(STORE_TIMEOUT, Box::pin(publish_key(api))).await.ok();

    let claims = [&clock::now_s().to_be_bytes()[..], user.as_bytes()].concat();
    let mac = mac(api, rights, password, &claims)?;
    let signature = api.tokens.key.sign(&mac);
    Some(URL_SAFE_NO_PAD.encode([&mac[..], signature.as_ref(), &claims].concat()))
}

/// Waits a bounded time until this node has the keys that were published before.
pub(super) async fn catch_up(api: &Api) {
    let barrier = api.store.read(Read::Settings, Consistency::Linearizable);
    timeout(STORE_TIMEOUT, barrier).await.ok();
}

fn entry_of(node: NodeId) -> String {
    format!("{KEYS_PREFIX}{}", node.0)
}

fn entries_of_members(api: &Api) -> Vec<String> {
    api.store.status().log.members.iter().map(|member| entry_of(member.node)).collect()
}

async fn publish_key(api: &Api) {
    let own = api.tokens.key.public_key().as_ref();
    let entry = entry_of(api.http.ids().1);
    if api.store.settings().metadata.get(&entry).is_some_and(|keys| keys.starts_with(own)) {
        return;
    }

    // A node that has just started must see its earlier keys, or it would drop them.
    if api.read(Read::Settings, Consistency::Linearizable).await.is_err() {
        return;
    }
    let metadata = api.store.settings().metadata.clone();
    let earlier = metadata.get(&entry).into_iter().flat_map(|keys| keys.chunks(KEY_BYTES));
    let keys = [own].into_iter().chain(earlier.filter(|key| *key != own)).take(KEPT_KEYS);
    let keys = Vec::from_iter(keys).concat();

    // The number of entries is limited, so those of former members go first.
    let current = entries_of_members(api);
    let is_stale = |name: &&String| name.starts_with(KEYS_PREFIX) && !current.contains(name);
    for name in Vec::from_iter(metadata.keys().filter(is_stale).cloned()) {
        api.write(&Write::Configure(Configure::Metadata(name, None))).await.ok();
    }
    api.write(&Write::Configure(Configure::Metadata(entry, Some(keys.into())))).await.ok();
}

fn mac(api: &Api, rights: &Rights, password: Password, claims: &[u8]) -> Option<Digest> {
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
        let (seals, claims): (&Seals, _) = token.split_first_chunk()?;
        let (issued_s, user) = claims.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?;
        let password = rights.password(user)?;

        // The comparison takes the same time wherever the MACs differ.
        let expected = mac(api, rights, password, claims)?;
        if seals.iter().zip(expected).fold(0, |bits, (a, b)| bits | (a ^ b)) != 0 {
            return None;
        }

        // A signature costs more than a whole call, so only the first use of a token checks it.
        let is_known = lock(&self.uses).contains_key(seals);
        if !is_known && !self.is_signed_by_member(api, seals) {
            return None;
        }
        let (issued_s, ttl_s) = (u64::from_be_bytes(*issued_s), api.options.token_ttl.as_secs());
        let is_valid = !checks_age || self.renew(seals, issued_s, ttl_s, clock::now_s());
        is_valid.then(|| (user.to_owned(), Proof::Password(password)))
    }

    fn is_signed_by_member(&self, api: &Api, seals: &Seals) -> bool {
        let (mac, signature) = seals.split_at(size_of::<Digest>());
        let verifies =
            |key: &[u8]| UnparsedPublicKey::new(&ED25519, key).verify(mac, signature).is_ok();
        let settings = api.store.settings();
        let published =
            entries_of_members(api).into_iter().filter_map(|name| settings.metadata.get(&name));
        verifies(self.key.public_key().as_ref())
            || published.flat_map(|keys| keys.chunks(KEY_BYTES)).any(verifies)
    }

    /// Records a use of a token. Returns `false` if the token has expired.
    fn renew(&self, seals: &Seals, issued_s: u64, ttl_s: u64, now_s: u64) -> bool {
        let is_recent = |used_s: u64| now_s.saturating_sub(used_s) <= ttl_s;
        let mut uses = lock(&self.uses);
        if !is_recent(uses.get(seals).copied().unwrap_or(issued_s)) {
            return false;
        }
        if uses.len() >= MAX_REMEMBERED {
            // Clients that log in for each request fill the map. Dropping the half that was used
            // longest ago keeps the cost per login constant.
            let mut by_age: Vec<_> = uses.drain().collect();
            by_age.sort_unstable_by_key(|(_, used_s)| *used_s);
            uses.extend(by_age.split_off(MAX_REMEMBERED / 2));
        }
        uses.insert(*seals, now_s);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_as_long_as_it_is_used() {
        let tokens = Tokens::default();
        let use_at = |now_s| tokens.renew(&[1; 96], 1_000, 300, now_s);
        assert_eq!([1_300, 1_600, 1_901].map(use_at), [true, true, false]);
        assert!(!tokens.renew(&[2; 96], 1_000, 300, 1_301));
    }
}
