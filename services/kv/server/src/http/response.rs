//! Responses and errors. The JSON has the form that `synod kv --json` prints.

use std::fmt::Display;

use axum::http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::{Value, json};
use synod_client::{ReadError, Reason, WriteError};
use synod_http::{Denial, refuse};
use synod_kv_core::message::{Entry, Revision};
use synod_kv_core::mvcc::{LeaseId, NO_LEASE};

#[derive(Debug)]
pub(super) struct Refusal {
    code: StatusCode,
    pub(super) why: String,
}

impl Refusal {
    pub(super) fn new(code: StatusCode, why: impl Display) -> Self {
        Self { code, why: why.to_string() }
    }

    pub(super) fn unchanged(code: StatusCode, why: impl Display) -> Self {
        Self::new(code, format!("{why}; nothing was changed"))
    }

    pub(super) fn invalid(why: impl Display) -> Self {
        Self::unchanged(StatusCode::BAD_REQUEST, why)
    }

    pub(super) fn unavailable(why: impl Display) -> Self {
        Self::unchanged(StatusCode::SERVICE_UNAVAILABLE, why)
    }

    pub(super) fn no_such_key() -> Self {
        Self::new(StatusCode::NOT_FOUND, "there is no such key")
    }

    pub(super) fn differs() -> Self {
        let why = "the key does not meet If-Match or If-None-Match";
        Self::unchanged(StatusCode::PRECONDITION_FAILED, why)
    }
}

impl From<Denial> for Refusal {
    fn from(denial: Denial) -> Self {
        Self::unchanged(StatusCode::FORBIDDEN, denial)
    }
}

impl From<ReadError> for Refusal {
    fn from(ReadError(reason): ReadError) -> Self {
        WriteError::NotDone(reason).into()
    }
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unknown(_) => Self::new(StatusCode::GATEWAY_TIMEOUT, error),
            WriteError::NotDone(Reason::Rejected(rejected)) if rejected.is_kept() => {
                Self::invalid(rejected)
            }
            WriteError::NotDone(reason) => Self::unavailable(reason),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = refuse(self.code, self.why);
        if self.code == StatusCode::METHOD_NOT_ALLOWED {
            let methods = HeaderValue::from_static("GET, HEAD, PUT, DELETE");
            response.headers_mut().insert(ALLOW, methods);
        }
        response
    }
}

/// The headers of a response with stored data. A browser must not execute it, and a cache must not
/// serve it again.
pub(super) fn data_headers(content_type: &'static str) -> [(HeaderName, &'static str); 4] {
    [
        (CONTENT_TYPE, content_type),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
        (CACHE_CONTROL, "no-store"),
    ]
}

pub(super) fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

pub(super) fn value_response(entry: Entry, lease: LeaseId) -> Response {
    let metadata = [
        (ETAG, etag(entry.mod_revision)),
        (HeaderName::from_static("synod-create-revision"), entry.create_revision.to_string()),
        (HeaderName::from_static("synod-version"), entry.version.to_string()),
    ];
    let lease = (lease != NO_LEASE).then(|| [("synod-lease", format!("{lease:016x}"))]);
    (data_headers("application/octet-stream"), metadata, lease, entry.value).into_response()
}

pub(super) fn json_response(value: &Value) -> Response {
    (data_headers("application/json"), format!("{value}\n")).into_response()
}

/// A string if the bytes are UTF-8, otherwise `{"hex": …}`.
pub(super) fn bytes_json(bytes: &Bytes) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!({ "hex": format!("{bytes:x}") }), Value::from)
}

/// A key with its metadata, without its value.
pub(super) fn metadata_json(key: &Bytes, entry: &Entry) -> Value {
    json!({
        "key": bytes_json(key),
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
    })
}

pub(super) fn entry_json(key: &Bytes, entry: &Entry) -> Value {
    let mut object = metadata_json(key, entry);
    object["value"] = bytes_json(&entry.value);
    object
}
