//! The Auth service: logins, and the management of users and roles.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use synod_consensus::Outcome;
use synod_rights::{
    AUTH, Batch, Change, Command, KeyGrant, KeyRange, Kind, Names, Password, Proof, ROOT, Rights,
};
use synod_tls::Credential;
use tokio::time::{sleep, timeout};

use super::{
    accounts, audit, end_wait_of_import, gate, is_always_enabled, is_enabled, permissions, tokens,
};
use crate::call::{Api, Call};
#[allow(clippy::wildcard_imports, reason = "this module uses every message of the service")]
use crate::messages::*;
use crate::{Code, Status, files};

/// The role that may do everything.
pub(crate) const ROOT_ROLE: &str = "root";
const TIMEOUT: Duration = Duration::from_secs(7);
const RETRY_DELAY: Duration = Duration::from_millis(20);

const fn precondition(message: &'static str) -> Status {
    Status::constant(Code::FailedPrecondition, message)
}

const fn invalid(message: &'static str) -> Status {
    Status::constant(Code::InvalidArgument, message)
}

const NO_ROOT_USER: Status = precondition("etcdserver: root user does not exist");
const NO_ROOT_ROLE: Status = precondition("etcdserver: root user does not have root role");
pub(crate) const USER_EXISTS: Status = precondition("etcdserver: user name already exists");
const USER_NOT_FOUND: Status = precondition("etcdserver: user name not found");
pub(crate) const ROLE_EXISTS: Status = precondition("etcdserver: role name already exists");
const ROLE_NOT_FOUND: Status = precondition("etcdserver: role name not found");
const ROLE_NOT_GRANTED: Status = precondition("etcdserver: role is not granted to the user");
const NOT_GRANTED: Status = precondition("etcdserver: permission is not granted to the role");
const NOT_ENABLED: Status = precondition("etcdserver: authentication is not enabled");
const ROLE_EMPTY: Status = invalid("etcdserver: role name is empty");
const NO_PERMISSION: Status = invalid("etcdserver: permission not given");
const INVALID_MANAGEMENT: Status = invalid("etcdserver: invalid auth management");
const AUTH_FAILED: Status =
    invalid("etcdserver: authentication failed, invalid user ID or password");

pub(crate) async fn authenticate(
    call: Call,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let (api, rights) = (&call.api, current_rights(&call.api).await?);
    let has_users = api.http.security().has_node_certificate() && super::has_logins(&call, &rights);
    require(is_enabled(api, &rights) || has_users, NOT_ENABLED)?;

    // Clients of etcd know only passwords, so a user's token counts as one. Calls take it as it is.
    let bearer = gate(api)?.verify(Credential::Token(request.password.clone())).await;
    if has_users && bearer.is_some_and(|(user, _)| user == request.name) {
        return Ok(AuthenticateResponse { header: api.current_header(), token: request.password });
    }

    let credential = Credential::password(&request.name, &request.password);
    let Some((user, Proof::Password(password))) = gate(api)?.verify(credential).await else {
        let claimed: String = request.name.chars().take(64).collect();
        audit(&call, &claimed, "wrong user or password");
        return Err(AUTH_FAILED);
    };
    let token = tokens::issue(api, &rights, &user, password).await.ok_or(Status::NOT_CAPABLE)?;
    Ok(AuthenticateResponse { header: api.current_header(), token })
}

pub(crate) async fn enable(call: Call, _: AuthEnableRequest) -> Result<AuthEnableResponse, Status> {
    let header = change(&call, |rights| {
        if is_enabled(&call.api, rights) {
            return Ok(Vec::new());
        }
        require(rights.roles_of(ROOT).ok_or(NO_ROOT_USER)?.contains(ROOT_ROLE), NO_ROOT_ROLE)?;
        Ok(vec![Change::Enforce(true)])
    });
    let header = header.await?;
    end_wait_of_import(&call.api).await;
    Ok(AuthEnableResponse { header })
}

pub(crate) async fn disable(
    call: Call,
    _: AuthDisableRequest,
) -> Result<AuthDisableResponse, Status> {
    let header = change(&call, |rights| {
        let why = "synod: authentication cannot be disabled on nodes that have [tls]";
        require(!is_always_enabled(&call.api), precondition(why))?;
        Ok(Vec::from_iter(rights.enforced_since().map(|_| Change::Enforce(false))))
    });
    let header = header.await?;
    end_wait_of_import(&call.api).await;
    Ok(AuthDisableResponse { header })
}

pub(crate) async fn status(call: Call, _: AuthStatusRequest) -> Result<AuthStatusResponse, Status> {
    let rights = read(&call, |_, _| false).await?;
    Ok(AuthStatusResponse {
        header: call.api.current_header(),
        enabled: is_enabled(&call.api, &rights),
        auth_revision: rights.revision() + 1,
    })
}

pub(crate) async fn add_user(
    call: Call,
    request: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    let AuthUserAddRequest { name, password, options, hashed_password } = request;
    let has_password = options.is_none_or(|options| !options.no_password);
    let password = match has_password {
        true => hash(&call, Some(password), &hashed_password).await?,
        false => None,
    };
    let mut key = [0; 32];
    synod_io::random::fill(&mut key);
    let header = change(&call, |rights| {
        require(!name.is_empty(), super::USER_EMPTY)?;
        require(rights.roles_of(&name).is_none(), USER_EXISTS)?;
        Ok(vec![Change::AddUser { user: name.clone(), password, key }])
    });
    Ok(AuthUserAddResponse { header: header.await? })
}

pub(crate) async fn get_user(
    call: Call,
    AuthUserGetRequest { name }: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    let rights = read(&call, |_, caller| caller == name).await?;
    let roles = roles_of(&rights, &name)?.iter().cloned().collect();
    Ok(AuthUserGetResponse { header: call.api.current_header(), roles })
}

pub(crate) async fn list_users(
    call: Call,
    _: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    let users = read(&call, |_, _| false).await?.user_names().cloned().collect();
    Ok(AuthUserListResponse { header: call.api.current_header(), users })
}

pub(crate) async fn delete_user(
    call: Call,
    AuthUserDeleteRequest { name }: AuthUserDeleteRequest,
) -> Result<AuthUserDeleteResponse, Status> {
    let header = change(&call, |rights| {
        require(name != ROOT || !is_enabled(&call.api, rights), INVALID_MANAGEMENT)?;
        roles_of(rights, &name)?;
        Ok(vec![match name == ROOT {
            true => Change::ResetRoot,
            false => Change::Command(Command::RemoveUser(name.clone())),
        }])
    });
    Ok(AuthUserDeleteResponse { header: header.await? })
}

pub(crate) async fn change_password(
    call: Call,
    request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
    let password = Some(password).filter(|password| !password.is_empty());
    let password = hash(&call, password, &hashed_password).await?;
    let header = change(&call, |rights| {
        roles_of(rights, &name)?;
        Ok(vec![Change::Command(Command::SetPassword(name.clone(), password))])
    });
    Ok(AuthUserChangePasswordResponse { header: header.await? })
}

pub(crate) async fn grant_role(
    call: Call,
    AuthUserGrantRoleRequest { user, role }: AuthUserGrantRoleRequest,
) -> Result<AuthUserGrantRoleResponse, Status> {
    let header = change(&call, |rights| {
        if roles_of(rights, &user)?.contains(&role) {
            return Ok(Vec::new());
        }
        let grant = Change::Command(Command::GrantRole(user.clone(), role.clone()));
        match rights.key_grants(&role) {
            // In etcd this role can be granted without being added.
            None if role == ROOT_ROLE => Ok(vec![add_root_role(), grant]),
            None => Err(ROLE_NOT_FOUND),
            Some(_) => Ok(vec![grant]),
        }
    });
    Ok(AuthUserGrantRoleResponse { header: header.await? })
}

pub(crate) async fn revoke_role(
    call: Call,
    AuthUserRevokeRoleRequest { name, role }: AuthUserRevokeRoleRequest,
) -> Result<AuthUserRevokeRoleResponse, Status> {
    let header = change(&call, |rights| {
        let is_essential = name == ROOT && role == ROOT_ROLE && is_enabled(&call.api, rights);
        require(!is_essential, INVALID_MANAGEMENT)?;
        require(roles_of(rights, &name)?.contains(&role), ROLE_NOT_GRANTED)?;
        Ok(vec![Change::Command(Command::RevokeRole(name.clone(), role.clone()))])
    });
    Ok(AuthUserRevokeRoleResponse { header: header.await? })
}

pub(crate) async fn add_role(
    call: Call,
    AuthRoleAddRequest { name }: AuthRoleAddRequest,
) -> Result<AuthRoleAddResponse, Status> {
    let header = change(&call, |rights| match rights.key_grants(&name) {
        _ if name.is_empty() => Err(ROLE_EMPTY),
        None if name == ROOT_ROLE => Ok(vec![add_root_role()]),
        None => Ok(vec![Change::AddRole(name.clone())]),
        // Granting the role may have added it.
        Some(_) if name == ROOT_ROLE && rights.is_unrestricted(&name) => Ok(Vec::new()),
        Some(_) => Err(ROLE_EXISTS),
    });
    Ok(AuthRoleAddResponse { header: header.await? })
}

pub(crate) async fn get_role(
    call: Call,
    AuthRoleGetRequest { role }: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    let has_role = |rights: &Rights, caller: &str| {
        rights.roles_of(caller).is_some_and(|roles| roles.contains(&role))
    };
    let grants = read(&call, has_role).await?.key_grants(&role).ok_or(ROLE_NOT_FOUND)?;
    let perm = grants.into_iter().map(permission).collect();
    Ok(AuthRoleGetResponse { header: call.api.current_header(), perm })
}

pub(crate) async fn list_roles(
    call: Call,
    _: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    let roles = read(&call, |_, _| false).await?.role_names().cloned().collect();
    Ok(AuthRoleListResponse { header: call.api.current_header(), roles })
}

pub(crate) async fn delete_role(
    call: Call,
    AuthRoleDeleteRequest { role }: AuthRoleDeleteRequest,
) -> Result<AuthRoleDeleteResponse, Status> {
    let header = change(&call, |rights| {
        require(role != ROOT_ROLE || !is_enabled(&call.api, rights), INVALID_MANAGEMENT)?;
        rights.key_grants(&role).ok_or(ROLE_NOT_FOUND)?;
        Ok(vec![Change::Command(Command::RemoveRole(role.clone()))])
    });
    Ok(AuthRoleDeleteResponse { header: header.await? })
}

pub(crate) async fn grant_permission(
    call: Call,
    AuthRoleGrantPermissionRequest { name, perm }: AuthRoleGrantPermissionRequest,
) -> Result<AuthRoleGrantPermissionResponse, Status> {
    let header = change(&call, |rights| {
        let Permission { perm_type, key, range_end } = perm.as_ref().ok_or(NO_PERMISSION)?;
        let is_range = matches!(range_end[..], [] | [0]) || key < range_end;
        require(!key.is_empty() && is_range, INVALID_MANAGEMENT)?;
        let kind = PermissionType::of(*perm_type).ok_or(INVALID_MANAGEMENT)?;
        rights.key_grants(&name).ok_or(ROLE_NOT_FOUND)?;
        let grant = KeyGrant {
            range: KeyRange { key: key.to_vec(), range_end: range_end.to_vec() },
            reads: kind != PermissionType::Write,
            writes: kind != PermissionType::Read,
        };
        Ok(vec![Change::GrantKeys(name.clone(), grant)])
    });
    Ok(AuthRoleGrantPermissionResponse { header: header.await? })
}

pub(crate) async fn revoke_permission(
    call: Call,
    AuthRoleRevokePermissionRequest { role, key, range_end }: AuthRoleRevokePermissionRequest,
) -> Result<AuthRoleRevokePermissionResponse, Status> {
    let range = KeyRange { key: key.to_vec(), range_end: range_end.to_vec() };
    let header = change(&call, |rights| {
        let grants = rights.key_grants(&role).ok_or(ROLE_NOT_FOUND)?;
        require(grants.iter().any(|grant| grant.range == range), NOT_GRANTED)?;
        Ok(vec![Change::RevokeKeys(role.clone(), range.clone())])
    });
    Ok(AuthRoleRevokePermissionResponse { header: header.await? })
}

pub(crate) fn permission(KeyGrant { range, reads, writes }: KeyGrant) -> Permission {
    let kind = match (reads, writes) {
        (true, true) => PermissionType::ReadWrite,
        (true, false) => PermissionType::Read,
        (false, _) => PermissionType::Write,
    };
    Permission { perm_type: kind as i32, key: range.key.into(), range_end: range.range_end.into() }
}

pub(crate) fn add_root_role() -> Change {
    Change::Command(Command::Grant(ROOT_ROLE.into(), vec![synod_rights::Permission::everything()]))
}

fn roles_of<'a>(rights: &'a Rights, user: &str) -> Result<&'a BTreeSet<String>, Status> {
    rights.roles_of(user).ok_or(USER_NOT_FOUND)
}

fn require(holds: bool, otherwise: Status) -> Result<(), Status> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// Hashes a new password, or takes a bcrypt hash in Base64. The caller is checked first, because hashing is slow.
async fn hash(
    call: &Call,
    password: Option<String>,
    hashed_password: &str,
) -> Result<Option<Password>, Status> {
    permissions(call).await?.check_admin(AUTH)?;
    // As in etcd, a password in clear text takes precedence.
    if !hashed_password.is_empty() && password.as_ref().is_none_or(String::is_empty) {
        let text = STANDARD.decode(hashed_password).unwrap_or_default();
        let invalid = |why| Status::new(Code::InvalidArgument, format!("synod: {why}"));
        return files::password::parse(&text).map(Some).map_err(invalid);
    }
    let Some(password) = password else { return Ok(None) };
    accounts(&call.api)?.hash(password).await.map(Some).ok_or(Status::STOPPED)
}

/// The rights that a client may be checked against.
async fn current_rights(api: &Api) -> Result<Rights, Status> {
    api.adoption.wait().await?;
    confirmed_rights(api).await
}

/// The rights with every change that was answered before.
pub(crate) async fn confirmed_rights(api: &Api) -> Result<Rights, Status> {
    let accounts = accounts(api)?;
    let catch_up = async {
        while !accounts.catch_up().await {
            sleep(RETRY_DELAY).await;
        }
    };
    timeout(TIMEOUT, catch_up).await.map_err(|_| Status::TIMEOUT)?;
    gate(api)?.rights().borrow().clone().ok_or(Status::NO_LEADER)
}

/// Reads the rights for an administrator, or for a user whom the request `concerns`.
async fn read(call: &Call, concerns: impl Fn(&Rights, &str) -> bool) -> Result<Rights, Status> {
    let rights = current_rights(&call.api).await?;
    let caller = permissions(call).await?;
    if !caller.name().is_some_and(|name| concerns(&rights, name)) {
        caller.check(Kind::Read.on(AUTH, Names::All))?;
    }
    Ok(rights)
}

/// Applies the changes that `plan` derives from the current rights. Plans again if another change
/// comes first.
async fn change(
    call: &Call,
    plan: impl Fn(&Rights) -> Result<Vec<Change>, Status>,
) -> Result<Option<ResponseHeader>, Status> {
    let api = &call.api;
    let attempts = async {
        api.prepare().await?;
        loop {
            let rights = current_rights(api).await?;
            let caller = permissions(call).await?;
            caller.check_admin(AUTH)?;
            let batch = Batch { revision: rights.revision(), changes: plan(&rights)? };
            if batch.changes.is_empty() {
                return Ok(());
            }
            let (user, address) = (caller.name(), call.peer.origin.address());
            // The line comes first, because a client that disconnects cancels this future.
            for change in &batch.changes {
                tracing::warn!(target: "audit", user, %address, "requested: {change}");
            }
            match accounts(api)?.change(&batch).await {
                Outcome::Done(Ok(())) => return Ok(()),
                Outcome::Done(Err(why))
                    if current_rights(api).await?.revision() == batch.revision =>
                {
                    return Err(Status::new(Code::InvalidArgument, format!("synod: {why}")));
                }
                Outcome::Done(Err(_)) | Outcome::Refused(_) => sleep(RETRY_DELAY).await,
                Outcome::Unknown => return Err(Status::TIMEOUT),
            }
        }
    };
    timeout(TIMEOUT, attempts).await.map_err(|_| Status::TIMEOUT)??;
    Ok(api.current_header())
}
