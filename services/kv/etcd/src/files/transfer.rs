//! Copies the users of a running etcd to synod. etcd's API shows password hashes only within a
//! snapshot.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::time::timeout;

use super::bolt::Bolt;
use super::users::{Users, merged};
use crate::auth::manage::{ROLE_EXISTS, ROOT_ROLE, USER_EXISTS};
use crate::client::Client;
use crate::messages::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserGrantRoleRequest, Rpc, SnapshotRequest, UserAddOptions,
};
use crate::{Code, Status};

/// Time for which either server may be silent.
const SILENCE: Duration = Duration::from_secs(60);

/// Adds the users and roles of `source` to `target`. Repeating this is harmless. Returns the number
/// of users, and whether the source demands them, which is left to the caller to enable.
/// Errors: the error of either server, or the reason why the users cannot be kept.
pub async fn copy_users(source: &Client, target: &Client) -> Result<(usize, bool), Status> {
    let users = download(source).await?;
    if !users.has_served() {
        return Err(failed("the source is a synod, whose password hashes cannot be copied"));
    }
    // Nothing is added if some user is unsupported.
    users.changes().map_err(failed)?;

    for (name, permissions) in users.roles.iter().filter(|(name, _)| *name != ROOT_ROLE) {
        call(target, &AuthRoleAddRequest { name: name.clone() }).await?;
        for grant in merged(permissions) {
            let perm = Some(crate::auth::manage::permission(grant));
            call(target, &AuthRoleGrantPermissionRequest { name: name.clone(), perm }).await?;
        }
    }
    for (name, user) in &users.users {
        let options = Some(UserAddOptions { no_password: true });
        call(target, &AuthUserAddRequest { name: name.clone(), options, ..Default::default() })
            .await?;
        let change = AuthUserChangePasswordRequest {
            name: name.clone(),
            password: String::new(),
            hashed_password: STANDARD.encode(&user.password),
        };
        call(target, &change).await?;
        for role in users.roles_of(user) {
            call(target, &AuthUserGrantRoleRequest { user: name.clone(), role: role.clone() })
                .await?;
        }
    }
    Ok((users.users.len(), users.is_enabled))
}

async fn download(source: &Client) -> Result<Users, Status> {
    // The file has no name, so no other user can read it, and it ends with this process.
    let unwritten = |error| failed(format!("cannot keep a snapshot in $TMPDIR: {error}"));
    let mut file = tempfile::tempfile().map_err(unwritten)?;
    let (mut sender, mut pieces) = source.stream().await?;
    sender.send(&SnapshotRequest {})?;
    sender.finish();
    while let Some(piece) = timeout(SILENCE, pieces.next()).await.map_err(|_| Status::TIMEOUT)?? {
        file.write_all(&piece.blob).map_err(unwritten)?;
    }
    let bolt = Bolt::of(file, Path::new("the snapshot")).map_err(failed)?;
    bolt.verify_checksum().and_then(|()| Users::read(&bolt)).map_err(failed)
}

async fn call(target: &Client, request: &impl Rpc) -> Result<(), Status> {
    match timeout(SILENCE, target.call(request)).await.map_err(|_| Status::TIMEOUT)? {
        Err(status) if status != ROLE_EXISTS && status != USER_EXISTS => Err(status),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn failed(why: impl std::fmt::Display) -> Status {
    Status::new(Code::FailedPrecondition, why.to_string())
}
