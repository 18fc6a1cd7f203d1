//! Finds out whose password or token a caller shows.
//!
//! A password is slow to check on purpose. One is checked at a time, on a thread that may block, so that wrong ones cost
//! a node one core and 19 MiB at most; one that was right is recognised from then on by a quick keyed hash.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ring::hmac::{self, HMAC_SHA256, Key, Tag};
use synod_auth::{Digest, Password, Proof, Rights};
use synod_node::{Gate, Verified};
use synod_tls::Credential;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use crate::secrets::{digest_of, is_password, random};

/// So many passwords are recognised: one for each user that there can be.
const MAX_KNOWN: usize = 10_000;

pub(crate) struct Guard {
    rights: watch::Receiver<Option<Rights>>,
    known: Arc<Known>,
    turn: Arc<Semaphore>,
}

/// Passwords that were right.
struct Known {
    /// Of this process alone.
    key: Key,
    tags: Mutex<BTreeMap<String, (Password, Tag)>>,
}

impl Known {
    fn tags(&self) -> MutexGuard<'_, BTreeMap<String, (Password, Tag)>> {
        self.tags.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has(&self, user: &str, kept: Password, password: &str) -> bool {
        let known = self.tags().get(user).copied();
        known.is_some_and(|(of, tag)| {
            of == kept && hmac::verify(&self.key, password.as_bytes(), tag.as_ref()).is_ok()
        })
    }

    fn add(&self, user: String, kept: Password, password: &str) {
        let mut tags = self.tags();
        if tags.len() >= MAX_KNOWN {
            tags.pop_first();
        }
        tags.insert(user, (kept, hmac::sign(&self.key, password.as_bytes())));
    }
}

impl Guard {
    pub(crate) fn new(rights: watch::Receiver<Option<Rights>>) -> Self {
        let known = Known { key: Key::new(HMAC_SHA256, &random::<32>()), tags: Mutex::default() };
        Self { rights, known: Arc::new(known), turn: Arc::new(Semaphore::new(1)) }
    }

    async fn password(&self, user: String, password: String) -> Option<(String, Proof)> {
        // For a user that there is not it takes as long, and so tells nobody which there are.
        let nobodys = || Password::Argon2id { salt: random(), hash: random() };
        let kept = self.rights.borrow().as_ref()?.password(&user).unwrap_or_else(nobodys);
        if !self.known.has(&user, kept, &password) {
            let (turn, known, user) =
                (self.turn.clone().acquire_owned().await, self.known.clone(), user.clone());
            // It goes on if the caller gives up, whose next attempt is then a quick one.
            let check = spawn_blocking(move || {
                let _turn = turn;
                let is_right = known.has(&user, kept, &password) || is_password(kept, &password);
                is_right.then(|| known.add(user, kept, &password))
            });
            check.await.ok()??;
        }
        Some((user, Proof::Password(kept)))
    }

    fn token(&self, token: &str) -> Option<(String, Proof)> {
        let digest = digest_of(token);
        Some((self.rights.borrow().as_ref()?.bearer(&digest)?.into(), Proof::Token(digest)))
    }
}

impl Gate for Guard {
    fn rights(&self) -> watch::Receiver<Option<Rights>> {
        self.rights.clone()
    }

    fn verify(&self, credential: Credential) -> Verified<'_> {
        Box::pin(async move {
            match credential {
                Credential::Password(user, password) => self.password(user, password).await,
                Credential::Token(token) => self.token(&token),
            }
        })
    }

    fn keyed_hash(&self, key: &Digest, bytes: &[u8]) -> u32 {
        let tag = hmac::sign(&Key::new(HMAC_SHA256, key), bytes);
        u32::from_le_bytes(*tag.as_ref().first_chunk().expect("it has 32 bytes"))
    }
}
