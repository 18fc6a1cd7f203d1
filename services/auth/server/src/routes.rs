//! Changes and listings of rights over HTTP, at any node, and the lines that changes leave in the audit log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde_json::json;
use synod_error::ErrorMessage;
use synod_http::{Caller, Calls, Hosted, JsonService, Needs, refuse};
use synod_rights::{AUTH, Command, Kind, Names, Password, Rights};
use synod_runtime::{Handle, Oneshot, Outcome};
use synod_tls::Credential;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::accounts::{GroupAccounts, check_removal};
use crate::gate::Guard;
use crate::keeper::{Keeper, KeeperLifecycle};
use crate::{Published, access, app_login, console, grants, joining};

/// More than the longest command that makes sense.
const MAX_BYTES: usize = 256 << 10;
/// Pause between attempts to catch up.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const UNKNOWN: &str = "the change may or may not take effect";

/// The names of the program's services.
type Services = Arc<[&'static str]>;
/// The rights, once the node has caught up after its start.
type KnownRights = watch::Receiver<Option<Rights>>;
type ChangeState = (Services, KnownRights, Arc<GroupAccounts>, Option<Arc<Keeper>>);
pub(crate) type Group = Handle<Published, Oneshot<Published>>;

/// The routes and accounts of the group, whose followers must forward proposals. Grants are refused
/// on any but `services`. Call this within a runtime.
pub(crate) fn shown(
    group: Group,
    rights: KnownRights,
    enforced: watch::Receiver<bool>,
    services: &[&'static str],
    keeper: Option<Arc<Keeper>>,
    node_dir: PathBuf,
) -> Hosted {
    let mut guard = Guard::new(rights.clone());
    let accounts = Arc::new(GroupAccounts::new(group.clone(), enforced, keeper.clone(), node_dir));
    guard.accounts = Some(accounts.clone());

    tokio::spawn(open(group.clone()));
    let calls = Calls::new(group.clone());
    let state: ChangeState = (services.into(), rights, accounts, keeper.clone());
    let audited = from_fn_with_state(state, change);
    let service = JsonService::new(AUTH, group.clone(), ())
        .route("/change", calls.write(|command: Command| command).layer(audited))
        .route("/list", calls.read(|(): ()| ()))
        .route("/me", post(me).with_state((group, keeper.clone())))
        .route("/secret", console::secret_route())
        .needs("/auth/secret", Needs::Right(Kind::Admin))
        .needs("/auth/change", Needs::User)
        .needs("/auth/list", Needs::Right(Kind::Read))
        .needs("/auth/me", Needs::User)
        // The console asks this before it shows a fault.
        .despite_faults("/auth/me")
        .gate(Arc::new(guard));
    let Some(keeper) = keeper else { return Hosted::new(service).with_page(console::PAGE) };

    let service = service
        .route("/access", post(access::access).with_state(keeper.clone()))
        .route("/app-login", post(app_login::login).with_state(keeper.clone()))
        .route("/callers", post(access::callers).with_state(keeper.clone()))
        .route("/hello", post(joining::hello).with_state(keeper.clone()))
        .route("/join", post(joining::join).with_state(keeper.clone()))
        .route("/renew", post(joining::renew).with_state(keeper.clone()))
        .route("/directory", post(joining::directory).with_state(keeper.clone()))
        .route("/authority-key", post(joining::authority_key).with_state(keeper.clone()))
        .needs("/auth/access", Needs::Right(Kind::Admin))
        .needs("/auth/app-login", Needs::Right(Kind::Admin))
        .needs("/auth/callers", Needs::Right(Kind::Read))
        .needs("/auth/directory", Needs::User)
        .needs("/auth/authority-key", Needs::User)
        .public("/auth/hello")
        .public("/auth/join")
        .public("/auth/renew");
    Hosted::new(service).with_page(console::PAGE).with_lifecycle(KeeperLifecycle(keeper))
}

/// Whether this node has now applied all that was committed before. Its rights are open from then on.
pub(crate) async fn catch_up(group: &Group) -> bool {
    matches!(timeout(CATCH_UP_TIMEOUT, group.query(())).await, Ok(Outcome::Done(_)))
        && group.look(Published::open).await.is_some()
}

/// Starts publishing the rights once the node has caught up.
async fn open(group: Group) {
    let mut leader = group.leader_changes();
    // A node that joined a cluster without users waits here forever.
    while group.status().log.leader.is_none() {
        drop(timeout(CATCH_UP_TIMEOUT, leader.changed()).await);
        sleep(RETRY_PAUSE).await;
    }
    while !catch_up(&group).await {
        sleep(RETRY_PAUSE).await;
    }
}

async fn me(
    State((group, keeper)): State<(Group, Option<Arc<Keeper>>)>,
    Extension(mut caller): Extension<Caller>,
) -> Response {
    if !catch_up(&group).await {
        return refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "this node cannot confirm that it has all changes of rights",
        );
    }
    // Commands ask this to learn that a change is in effect here, also one of certificates.
    if let Some(keeper) = keeper {
        keeper.apply().await;
    }
    caller.refresh();
    let me = json!(crate::wire::Me {
        user: caller.name().map(Into::into),
        permissions: caller.permissions()
    });
    ([(CONTENT_TYPE, "application/json")], format!("{me}\n")).into_response()
}

/// Whether a user replaces the password that this very request shows. A token or a certificate is not enough: a
/// password that was set with one would outlast its expiry or revocation.
fn changes_own_password(caller: &Caller, headers: &HeaderMap, command: &Command) -> bool {
    let Command::SetPassword(user, Some(_)) = command else { return false };
    let shown =
        headers.get(AUTHORIZATION).and_then(|value| Credential::from_header(value.as_bytes()));
    // A forwarded request lacks the password, which the first node has verified.
    let is_shown = matches!(shown, Some(Credential::Password(..)))
        || caller.is_forwarded() && caller.is_by_password();
    caller.is_restricted() && caller.is_valid() && caller.name() == Some(user) && is_shown
}

fn with_whole_paths(command: Command, rights: Option<&Rights>) -> Command {
    // Without the rights, the stored form of a path is unknown. A wrong form fails in the log.
    if rights.is_none() && matches!(command, Command::Revoke(..)) {
        return command;
    }
    command.with_whole_paths(|role, right| {
        rights.is_some_and(|rights| rights.grants().any(|grant| grant == (role, right)))
    })
}

/// Refuses a command that the state machine would accept, but that must not be proposed.
fn check(command: &Command, services: &[&'static str]) -> Result<(), ErrorMessage> {
    match command {
        Command::Grant(_, permissions) => grants::check(permissions, Some(services)),
        // Such hashes exist for users that come from etcd.
        Command::AddUser { password: Some(Password::Bcrypt { .. }), .. }
        | Command::SetPassword(_, Some(Password::Bcrypt { .. })) => {
            Err("a bcrypt hash can be set only through the etcd API".into())
        }
        _ => Ok(()),
    }
}

fn answer(response: &synod_rights::Response) -> Response {
    ([(CONTENT_TYPE, "application/json")], format!("{}\n", json!(response))).into_response()
}

/// The answer to a change that is not proposed, in the form of the state machine's own refusals.
fn refusal(why: &str) -> Response {
    answer(&Err(why.into()))
}

/// Answers a grant that must create its role, and may not widen an existing one.
async fn add_role(accounts: &GroupAccounts, command: &Command) -> Response {
    let Command::Grant(role, _) = command else { return refusal("new_role needs a grant") };
    match accounts.add_role(role, command).await {
        Outcome::Done(response) => answer(&response),
        Outcome::Refused(_) => refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "the rights cannot be changed now; nothing was changed",
        ),
        Outcome::Unknown => refuse(StatusCode::GATEWAY_TIMEOUT, UNKNOWN),
    }
}

/// Checks a change, and leaves a line in the audit log of the node that was asked.
async fn change(
    State((services, rights, accounts, keeper)): State<ChangeState>,
    Extension(mut caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let Ok(body) = to_bytes(body, MAX_BYTES).await else {
        return refuse(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the change is too long, or was cut off; nothing was changed",
        );
    };
    // The password may have been reset while the body arrived.
    caller.refresh();
    let command = serde_json::from_slice::<Command>(&body).ok();
    if !command
        .as_ref()
        .is_some_and(|command| changes_own_password(&caller, &head.headers, command))
        && let Err(denial) = caller.may(Kind::Admin.on(AUTH, Names::All))
    {
        return denial.into_response();
    }
    let command = command.map(|command| with_whole_paths(command, rights.borrow().as_ref()));
    let body = command.as_ref().map_or(body, |command| json!(command).to_string().into());
    head.headers.insert(CONTENT_LENGTH, body.len().into());
    if let Some(Err(why)) = command.as_ref().map(|command| check(command, &services)) {
        return refusal(&why.to_string());
    }
    // The node that has forwarded a request has checked it, and writes its audit line.
    let is_forwarded = caller.is_forwarded() && head.headers.contains_key("synod-forwarded");
    let is_new_role = head.uri.query() == Some("new_role");
    let command = if is_forwarded && !is_new_role { None } else { command };
    if let (Some(Command::RemoveUser(user)), Some(keeper)) = (&command, &keeper)
        && head.uri.query() != Some("stop_apps")
        && let Err(why) = check_removal(keeper, user).await
    {
        return refusal(&why);
    }
    let request = Request::from_parts(head, Body::from(body));
    let Some(command) = command else { return next.run(request).await };
    // A separate task writes the audit line even if the caller disconnects.
    let change = tokio::spawn(async move {
        let response =
            if is_new_role { add_role(&accounts, &command).await } else { next.run(request).await };
        let (head, body) = response.into_parts();
        let body = to_bytes(body, MAX_BYTES).await.unwrap_or_default();
        let outcome = match serde_json::from_slice::<synod_rights::Response>(&body) {
            Ok(Ok(())) => "changed",
            Err(_) if head.status == StatusCode::INSUFFICIENT_STORAGE => "not changed",
            Err(_) if head.status != StatusCode::SERVICE_UNAVAILABLE => "may have changed",
            Ok(Err(_)) | Err(_) => "not changed",
        };
        let (user, address) = (caller.name(), caller.address());
        tracing::warn!(target: "audit", user, %address, "{outcome}: {command}");
        if let ("changed", Command::RemoveUser(user), Some(keeper)) = (outcome, &command, keeper) {
            keeper.end_user(user).await;
        }
        Response::from_parts(head, body.into())
    });
    change.await.unwrap_or_else(|_| refuse(StatusCode::GATEWAY_TIMEOUT, UNKNOWN))
}
