//! Authenticates callers by password or token.
//!
//! Checking a password is slow on purpose. Checks run one at a time on a blocking thread, so wrong
//! passwords cost a node at most one core and 19 MiB. A correct password is cached as a fast keyed
//! hash. The latest wrong ones are cached too: a client of a busy node times out before the check
//! ends, and must get the result when it retries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use ring::hmac::{self, HMAC_SHA256, Key, Tag};
use synod_http::{Accounts, Gate, Verified};
use synod_io::sync::lock;
use synod_rights::{Digest, Password, Proof, Rights};
use synod_tls::Credential;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use crate::app_login::digest_of_login;
use crate::secrets::{digest_of, is_password, random};

/// Maximum number of cached passwords: one for each possible user.
const MAX_CACHED: usize = 10_000;
/// Number of wrong passwords that are recognised.
const MAX_WRONG: usize = 256;

pub(crate) struct Guard {
    rights: watch::Receiver<Option<Rights>>,
    cache: Arc<VerdictCache>,
    permit: Arc<Semaphore>,
    pub(crate) accounts: Option<Arc<dyn Accounts>>,
}

/// The verdicts of earlier checks.
struct VerdictCache {
    /// The hash key, private to this process.
    key: Key,
    tags: Mutex<BTreeMap<String, (Password, Tag)>>,
    /// Keyed hashes of the latest wrong attempts, the newest first.
    wrong: Mutex<VecDeque<Tag>>,
}

impl VerdictCache {
    fn tags(&self) -> MutexGuard<'_, BTreeMap<String, (Password, Tag)>> {
        lock(&self.tags)
    }

    fn has(&self, user: &str, stored: Password, password: &str) -> bool {
        let entry = self.tags().get(user).copied();
        entry.is_some_and(|(of, tag)| {
            of == stored && hmac::verify(&self.key, password.as_bytes(), tag.as_ref()).is_ok()
        })
    }

    /// The verdict on this attempt, if it was made before. `stored` is `None` for a user without a password.
    fn verdict(&self, user: &str, stored: Option<Password>, password: &str) -> Option<bool> {
        if stored.is_some_and(|stored| self.has(user, stored, password)) {
            return Some(true);
        }
        let attempt = self.attempt(user, stored, password);
        let wrong = lock(&self.wrong);
        wrong.iter().any(|tag| tag.as_ref() == attempt.as_ref()).then_some(false)
    }

    /// Makes the slow check, and remembers its verdict.
    fn check(&self, user: &str, stored: Option<Password>, password: &str) -> bool {
        // The check takes equally long for an unknown user, so its timing does not reveal which
        // users exist.
        let against =
            stored.unwrap_or_else(|| Password::Argon2id { salt: random(), hash: random() });
        let is_right = is_password(against, password);
        if is_right {
            self.add(user.into(), against, password);
        } else {
            let mut wrong = lock(&self.wrong);
            wrong.truncate(MAX_WRONG - 1);
            wrong.push_front(self.attempt(user, stored, password));
        }
        is_right
    }

    fn attempt(&self, user: &str, stored: Option<Password>, password: &str) -> Tag {
        hmac::sign(&self.key, format!("{:?}", (user, stored, password)).as_bytes())
    }

    fn add(&self, user: String, stored: Password, password: &str) {
        let mut tags = self.tags();
        if tags.len() >= MAX_CACHED {
            tags.pop_first();
        }
        tags.insert(user, (stored, hmac::sign(&self.key, password.as_bytes())));
    }
}

impl Guard {
    pub(crate) fn new(rights: watch::Receiver<Option<Rights>>) -> Self {
        let key = Key::new(HMAC_SHA256, &random::<32>());
        let cache = VerdictCache { key, tags: Mutex::default(), wrong: Mutex::default() };
        Self { rights, cache: Arc::new(cache), permit: Arc::new(Semaphore::new(1)), accounts: None }
    }

    async fn password(&self, user: String, password: String) -> Option<(String, Proof)> {
        let stored = self.rights.borrow().as_ref()?.password(&user);
        let is_right = if let Some(is_right) = self.cache.verdict(&user, stored, &password) {
            is_right
        } else {
            let (permit, cache, user) =
                (self.permit.clone().acquire_owned().await, self.cache.clone(), user.clone());
            // The check continues if the caller times out, so that the next attempt is fast.
            let check = spawn_blocking(move || {
                let _permit = permit;
                let verdict = cache.verdict(&user, stored, &password);
                verdict.unwrap_or_else(|| cache.check(&user, stored, &password))
            });
            check.await.ok()?
        };
        Some((user, Proof::Password(stored.filter(|_| is_right)?)))
    }

    fn token(&self, token: &str) -> Option<(String, Proof)> {
        let rights = self.rights.borrow();
        let rights = rights.as_ref()?;
        let digest = digest_of_login(rights, token).unwrap_or_else(|| digest_of(token));
        Some((rights.bearer(&digest)?.into(), Proof::Token(digest)))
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

    fn accounts(&self) -> Option<Arc<dyn Accounts>> {
        self.accounts.clone()
    }

    fn keyed_hash(&self, key: &Digest, bytes: &[u8]) -> u32 {
        let tag = hmac::sign(&Key::new(HMAC_SHA256, key), bytes);
        u32::from_le_bytes(*tag.as_ref().first_chunk().expect("it has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use synod_consensus::{Index, StateMachine};
    use synod_rights::{Command, ROOT};

    use super::*;
    use crate::secrets::keep;

    #[tokio::test]
    async fn a_repeated_wrong_password_is_refused_without_waiting_until_it_becomes_right() {
        let (sender, rights) = watch::channel(Some(Rights::default()));
        let guard = Guard::new(rights);
        let verify = |user| guard.verify(Credential::password(user, "a guess"));
        for user in [ROOT, "nobody"] {
            assert!(verify(user).await.is_none());
            let _busy = guard.permit.acquire().await.unwrap();
            let again = verify(user).as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(again, Poll::Ready(None));
        }
        let command =
            synod_codec::to_vec(&Command::SetPassword(ROOT.into(), Some(keep("a guess"))));
        sender.send_modify(|rights| rights.as_mut().unwrap().apply(Index(1), &command).unwrap());
        assert!(verify(ROOT).await.is_some());
    }
}
