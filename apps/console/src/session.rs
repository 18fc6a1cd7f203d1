//! `/console/session`: who the user is, login and logout. `/console/token`: the token for a link.

use axum::body::Bytes;
use axum::extract::DefaultBodyLimit;
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use synod_http::{RequestContext, Unidentified, refuse};
use synod_rights::{AUTH, Kind, Names};
use synod_tls::Credential;

use crate::json_response;

const MAX_LOGIN_BYTES: usize = 8 << 10;

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Login {
    Password { user: String, password: String },
    Token { token: String },
}

pub(crate) fn routes() -> Router {
    let session = get(describe).post(log_in).delete(log_out);
    Router::new()
        .route("/console/session", session.layer(DefaultBodyLimit::max(MAX_LOGIN_BYTES)))
        .route("/console/token", post(token))
}

async fn token(Extension(context): Extension<RequestContext>, headers: HeaderMap) -> Response {
    context.link_token(&headers).map(|token| json_response(&token.into())).into_response()
}

/// Answers `null` to a caller who must log in first.
async fn describe(Extension(context): Extension<RequestContext>, headers: HeaderMap) -> Response {
    let caller = match context.identify(&headers).await {
        Ok(caller) => caller,
        Err(Unidentified::Denied(_)) => return json_response(&Value::Null),
        Err(refusal @ (Unidentified::NotYet | Unidentified::Stranger(_))) => {
            return refusal.into_response();
        }
    };
    let (cluster, node) = context.server().ids();
    let pages = context.server().pages();
    let pages = pages.map(|(name, page)| {
        // Without a login, the page for users explains how to get one.
        let is_offered = caller.has(Kind::Read.on(name, Names::Any))
            || (name == AUTH && caller.name().is_none());
        json!({ "name": name, "title": page.title, "is_offered": is_offered })
    });
    json_response(&json!({
        "cluster": format!("{:016x}", cluster.0),
        "node": node.0,
        "user": caller.name(),
        "permissions": caller.permissions(),
        "writes_key_ranges": caller.writes_key_ranges(),
        "can_log_in": caller.is_secure() && caller.name().is_none(),
        "can_log_out": context.session_user(&headers).is_some(),
        "pages": Value::from_iter(pages),
    }))
}

async fn log_in(Extension(context): Extension<RequestContext>, body: Bytes) -> Response {
    let credential = match serde_json::from_slice(&body) {
        Ok(Login::Password { user, password }) => Credential::Password(user, password),
        Ok(Login::Token { token }) => Credential::Token(token),
        Err(_) => {
            let why = "the body must be JSON with `user` and `password`, or with `token`";
            return refuse(StatusCode::BAD_REQUEST, why);
        }
    };
    match context.log_in(&credential).await {
        Ok(cookie) => (StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response(),
        Err(Unidentified::Denied(why)) => refuse(StatusCode::FORBIDDEN, why),
        Err(refusal @ (Unidentified::NotYet | Unidentified::Stranger(_))) => {
            refusal.into_response()
        }
    }
}

async fn log_out(Extension(context): Extension<RequestContext>, headers: HeaderMap) -> Response {
    (StatusCode::NO_CONTENT, [(SET_COOKIE, context.log_out(&headers))]).into_response()
}
