//! The bodies and errors of the routes that the keeper answers.

use std::fmt::Display;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_http::refuse;

#[derive(Debug)]
pub(crate) enum Refusal {
    /// The request would fail again.
    Refused(String),
    /// Another node, or a later attempt, may succeed.
    Unavailable(String),
    /// The change may or may not take effect.
    Unknown,
}

impl Refusal {
    pub(crate) fn refused(why: impl Display) -> Self {
        Self::Refused(why.to_string())
    }

    pub(crate) fn unavailable(why: impl Display) -> Self {
        Self::Unavailable(why.to_string())
    }
}

/// A fault of this node's files.
impl From<std::io::Error> for Refusal {
    fn from(error: std::io::Error) -> Self {
        Self::unavailable(error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Self::Refused(why) => refuse(StatusCode::BAD_REQUEST, why),
            Self::Unavailable(why) => refuse(StatusCode::SERVICE_UNAVAILABLE, why),
            Self::Unknown => {
                refuse(StatusCode::GATEWAY_TIMEOUT, "the cluster did not answer in time")
            }
        }
    }
}

pub(crate) type Answer = Result<Response, Refusal>;

pub(crate) fn parse<T: DeserializeOwned>(body: &Bytes) -> Result<T, Refusal> {
    // serde's message may quote the body, which can hold a secret.
    serde_json::from_slice(body).map_err(|_| Refusal::refused("the request is not valid"))
}

pub(crate) fn respond(body: &impl Serialize) -> Answer {
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    let body = serde_json::to_string(body).map_err(Refusal::unavailable)?;
    Ok((headers, body + "\n").into_response())
}
