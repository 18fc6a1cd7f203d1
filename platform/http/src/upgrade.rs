//! The server's half of the hello, on a connection that is upgraded to one of synod's protocols.

use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use synod_net::hello::{Hello, Version};

use crate::refuse;

/// Returns the version of `protocol` for a request with these headers, and the headers of the response
/// 101. The error is the response 426, which names the protocol's `users` to any other client.
#[allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]
pub fn agree_on_upgrade(
    request: &HeaderMap,
    protocol: &'static str,
    own: Hello,
    users: &str,
) -> Result<(Version, HeaderMap), Response> {
    let mut headers = HeaderMap::new();
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
    own.write_header(&mut headers);

    let why = if request.get(UPGRADE).is_some_and(|asked| asked == protocol) {
        match own.agree(Hello::from_headers(request)) {
            Ok(version) => return Ok((version, headers)),
            Err(mismatch) => mismatch.to_string(),
        }
    } else {
        format!("this route uses the protocol {protocol}, and is for {users}")
    };
    Err((headers, refuse(StatusCode::UPGRADE_REQUIRED, why)).into_response())
}
