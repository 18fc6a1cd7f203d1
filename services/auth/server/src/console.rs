//! The console's page for users and roles, and the route that makes their secrets.
//!
//! `synod users` hashes passwords and tokens itself. A browser has no Argon2, so it asks a node, and
//! then sends the hash to `/auth/change` like any other client. This route changes nothing.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use serde::Deserialize;
use serde_json::{Value, json};
use synod_http::{Page, refuse};
use synod_io::task::spawn_blocking;
use tokio::sync::Semaphore;

use crate::secrets;

pub(crate) const PAGE: Page = Page::new("Users", include_str!("page.js"));

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum SecretRequest {
    Token,
    Password(String),
}

/// Answers `{"password": TEXT}` with its hash, and `"token"` with a new token and its digest.
pub(crate) fn secret_route() -> MethodRouter {
    post(make_secret).with_state(Arc::new(Semaphore::new(1)))
}

async fn make_secret(State(hashing): State<Arc<Semaphore>>, body: Bytes) -> Response {
    let password = match serde_json::from_slice(&body) {
        Ok(SecretRequest::Password(password)) => password,
        Ok(SecretRequest::Token) => {
            let token = secrets::token();
            return respond(&json!({ "digest": secrets::digest_of(&token), "token": token }));
        }
        Err(_) => {
            let why = r#"the body must be "token" or {"password": TEXT}"#;
            return refuse(StatusCode::BAD_REQUEST, why);
        }
    };
    if let Some(why) = secrets::objection_to(&password) {
        return refuse(StatusCode::BAD_REQUEST, format!("{why}; nothing was changed"));
    }

    // Each hash takes 19 MiB, so they are made one at a time.
    let turn = hashing.acquire_owned().await;
    let hash = spawn_blocking(move || {
        let _turn = turn;
        secrets::keep(&password)
    });
    match hash.await {
        Ok(hash) => respond(&json!(hash)),
        Err(_) => refuse(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping"),
    }
}

fn respond(secret: &Value) -> Response {
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, format!("{secret}\n")).into_response()
}
