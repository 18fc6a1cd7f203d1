//! The login that the tasks of apps get for a user.
//!
//! It is one access key for S3, named `@apps` among the user's tokens. Unlike other access keys, it
//! also has a form as a token, for Redis and etcd. The nodes store its secret, so every task gets the
//! same login, also after a restore. It does not expire, and ends with its user or its revocation.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use serde_json::json;
use synod_rights::{AccessKey, Command, Digest, Proof, Rights, Token};

use crate::keeper::Keeper;
use crate::refusal::{Answer, Refusal, parse, respond};
use crate::routes::catch_up;
use crate::secrets::{TOKEN_PREFIX, digest_of, random};

const NAME: &str = "@apps";
/// Number of leading bytes of an access key that decide its id. The others are its secret.
const ID_END: usize = 14;

/// A new key for the user's apps. Its id follows from the user, which distinguishes it from other keys.
/// Returns `None` for root and for an unknown user.
fn new_key(rights: &Rights, user: &str) -> Option<AccessKey> {
    let own_key = rights.standing(user, &Proof::Certificate)?.key?;
    let mut bytes: Digest = random();
    let derived = digest_of(&format!("{NAME} {}", hex::encode(own_key)));
    bytes[..ID_END].copy_from_slice(&derived[..ID_END]);
    Some(AccessKey::new(bytes))
}

fn stored_key(rights: &Rights, user: &str) -> Option<AccessKey> {
    let (owner, key) = rights.access_key(&new_key(rights, user)?.id())?;
    (owner == user).then_some(key)
}

fn token_of(key: AccessKey) -> String {
    format!("{TOKEN_PREFIX}{}_{}", key.id(), key.secret())
}

/// The digest under which a token is stored, if it is the login of a user's apps.
pub(crate) fn digest_of_login(rights: &Rights, token: &str) -> Option<Digest> {
    let (id, _) = token.strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
    let (user, _) = rights.access_key(id)?;
    let key = stored_key(rights, user)?;

    // The time of a comparison of hashes reveals nothing about the secret.
    (digest_of(token) == digest_of(&token_of(key))).then(|| key.digest())
}

/// Responds with the login for the user in the body, and creates it at the first request.
pub(crate) async fn login(State(keeper): State<Arc<Keeper>>, body: Bytes) -> Answer {
    let user: String = parse(&body)?;
    let is_current = catch_up(&keeper.group).await;
    let rights = keeper.rights().filter(|_| is_current);
    let rights = rights.ok_or_else(|| Refusal::unavailable("the node reaches no majority"))?;

    let key = match stored_key(&rights, &user) {
        Some(key) => key,
        None => create(&keeper, &rights, &user).await?,
    };
    respond(&json!({ "token": token_of(key), "access_key": key.id(), "secret_key": key.secret() }))
}

async fn create(keeper: &Keeper, rights: &Rights, user: &str) -> Result<AccessKey, Refusal> {
    let key = new_key(rights, user)
        .ok_or_else(|| Refusal::refused(format!("there is no user {user:?}")))?;
    let token =
        Token { user: user.into(), name: NAME.into(), digest: key.digest(), expires_s: None };
    let command = Command::AddToken(token);
    let encoded = synod_codec::to_vec(&command);

    if let Err(refusal) = keeper.write(encoded).await {
        // The tasks of a new app start together, and only one of their requests adds its key.
        return keeper.rights().and_then(|rights| stored_key(&rights, user)).ok_or(refusal);
    }
    tracing::warn!(target: "audit", "changed: {command}");
    Ok(key)
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Index, StateMachine};

    use super::*;

    fn apply(rights: &mut Rights, command: &Command) {
        rights.apply(Index(1), &synod_codec::to_vec(command)).unwrap();
    }

    #[test]
    fn only_the_key_of_apps_works_as_a_token_and_only_with_its_secret() {
        let mut rights = Rights::default();
        let user = || "shop".to_owned();
        let add = Command::AddUser { user: user(), roles: vec![], password: None, key: random() };
        apply(&mut rights, &add);
        let of_apps = new_key(&rights, "shop").unwrap();
        let ordinary = AccessKey::new(random());
        for (name, key) in [(NAME, of_apps), ("uploads", ordinary)] {
            let token =
                Token { user: user(), name: name.into(), digest: key.digest(), expires_s: None };
            apply(&mut rights, &Command::AddToken(token));
        }

        let guess = new_key(&rights, "shop").unwrap();
        assert_eq!(guess.id(), of_apps.id());
        let found = [of_apps, ordinary, guess].map(|key| digest_of_login(&rights, &token_of(key)));
        assert_eq!(found, [Some(of_apps.digest()), None, None]);
    }
}
