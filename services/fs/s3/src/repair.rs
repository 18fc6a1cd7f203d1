//! Rewrites requests that Amazon or MinIO accept, but the parsers of `s3s` refuse.
//!
//! The library has no hook between its check of the signature and its parsers. A request that needs a
//! change is therefore verified here, changed, and signed again with the client's key. Any other
//! request passes untouched, as does one with a wrong signature, which the library then refuses.

use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::request::Parts;
use hyper::http::{Extensions, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use s3s::auth::S3Auth;
use s3s::dto::{ETagCondition, Range, Timestamp, TimestampFormat};
use s3s::header::{X_AMZ_CONTENT_SHA256, X_AMZ_DECODED_CONTENT_LENGTH};
use s3s::route::S3Route;
use s3s::service::S3Service;
use s3s::{Body, S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
use synod_fs_client::signature::UNSIGNED_PAYLOAD;
use synod_io::panic::tolerate_future;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::access::Keys;
use crate::signature::{self, Signature, parameter, set_parameter};

pub(crate) const RESPONSE_EXPIRES: &str = "response-expires";

/// The parts of a request that a repair has taken out of it.
#[derive(Default)]
pub(crate) struct Originals {
    /// The replaced headers, and the parameter [`RESPONSE_EXPIRES`].
    values: HeaderMap,
    /// The trailing headers of a body whose chunks were signed.
    pub(crate) trailers: Option<TrailingHeaders>,
}

impl Originals {
    /// The client's own value, if the library has got another.
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        String::from_utf8(self.values.get(name)?.as_bytes().into()).ok()
    }
}

/// A date in any of HTTP's three formats or in that of mail, in the one format that the library reads.
fn usual_date(text: &str) -> Option<String> {
    let time = httpdate::parse_http_date(text).map(OffsetDateTime::from);
    let time = time.or_else(|_| OffsetDateTime::parse(text, &Rfc2822)).ok()?;
    http_date(&time.checked_to_offset(time::UtcOffset::UTC)?.into())
}

pub(crate) fn http_date(time: &Timestamp) -> Option<String> {
    let mut date = Vec::new();
    time.format(TimestampFormat::HttpDate, &mut date).ok()?;
    String::from_utf8(date).ok()
}

/// The value that the library gets in place of one that it would refuse. An empty one counts as absent.
fn replacement(name: &str, text: &str) -> Option<String> {
    let is_date = || Timestamp::parse(TimestampFormat::HttpDate, text).is_ok();
    match name.strip_prefix("x-amz-copy-source-").unwrap_or(name) {
        _ if text.is_empty() => None,
        // The object is stored with the original.
        "cache-control"
        | "content-disposition"
        | "content-encoding"
        | "content-language"
        | "content-type" => (!text.is_ascii()).then(String::new),
        // Any other text, usually `0`, means a time in the past (RFC 9111, 5.3).
        "expires" | RESPONSE_EXPIRES => (!is_date())
            .then(|| usual_date(text).unwrap_or_else(|| httpdate::fmt_http_date(UNIX_EPOCH))),
        // A condition without a valid date must be ignored (RFC 9110, 13.1.3 and 13.1.4).
        "if-modified-since" | "if-unmodified-since" => {
            (!is_date()).then(|| usual_date(text).unwrap_or_default())
        }
        "if-match" | "if-none-match" => text.parse::<ETagCondition>().is_err().then(|| {
            let quote = |etag: &str| format!("\"{}\"", etag.trim().trim_matches('"'));
            Vec::from_iter(text.split(',').map(quote)).join(", ")
        }),
        // Several ranges or an invalid one get the whole object (RFC 9110, 14.2). A copy's range is strict.
        "range" if name == "range" => Range::parse(text).is_err().then(String::new),
        "x-amz-copy-source" | "x-amz-tagging" => {
            (!text.is_ascii()).then(|| utf8_percent_encode(text, CONTROLS).to_string())
        }
        _ => None,
    }
}

/// A header or parameter that must change.
struct Change {
    name: HeaderName,
    original: HeaderValue,
    replacement: String,
}

fn header_change(headers: &HeaderMap, name: &HeaderName) -> Option<Change> {
    let values = headers.get_all(name);
    let is_repeated = values.iter().nth(1).is_some();
    let is_list = name.as_str().starts_with("x-amz-meta-")
        || ["cache-control", "content-encoding", "content-language", "if-match", "if-none-match"]
            .contains(&name.as_str());
    if is_repeated && is_list {
        // Repeated headers mean the same as their values with commas between (RFC 9110, 5.3).
        let joined = Vec::from_iter(values.iter().map(HeaderValue::as_bytes)).join(&b',');
        let text = String::from_utf8(joined).ok()?;
        let original = text.parse().ok()?;
        let replacement = replacement(name.as_str(), &text).unwrap_or(text);
        return Some(Change { name: name.clone(), original, replacement });
    }

    let original = values.iter().next().filter(|_| !is_repeated)?;
    let replacement = replacement(name.as_str(), str::from_utf8(original.as_bytes()).ok()?)?;
    Some(Change { name: name.clone(), original: original.clone(), replacement })
}

fn changes(head: &Parts) -> Vec<Change> {
    // Only the parameter has this name's meaning.
    let names = head.headers.keys().filter(|name| *name != RESPONSE_EXPIRES);
    let mut changes = Vec::from_iter(names.filter_map(|name| header_change(&head.headers, name)));
    changes.extend(parameter(head, RESPONSE_EXPIRES).and_then(|text| {
        let replacement = replacement(RESPONSE_EXPIRES, &text)?;
        let name = HeaderName::from_static(RESPONSE_EXPIRES);
        Some(Change { name, original: text.parse().ok()?, replacement })
    }));

    // Signature version 2 is not verified here, so the library must see all that it covers.
    if !changes.is_empty() && parameter(head, "Signature").is_some() {
        changes.retain(|Change { name, .. }| {
            name != CONTENT_TYPE && name != RESPONSE_EXPIRES && !name.as_str().starts_with("x-amz-")
        });
    }
    changes
}

fn apply(changes: Vec<Change>, head: &mut Parts, originals: &mut Originals) -> Option<()> {
    for Change { name, original, replacement } in changes {
        if name == RESPONSE_EXPIRES {
            set_parameter(head, RESPONSE_EXPIRES, &replacement)?;
        } else {
            head.headers.insert(&name, replacement.parse().ok()?);
        }
        originals.values.insert(name, original);
    }
    Some(())
}

/// A route that answers each signed request with its own body, without the framing of its chunks.
pub(crate) struct Unchunk;

#[async_trait]
impl S3Route for Unchunk {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let mut response = S3Response::new(request.input);
        response.extensions.insert(request.trailing_headers);
        Ok(response)
    }
}

pub(crate) struct Repairer {
    pub(crate) keys: Keys,
    /// A service with the route [`Unchunk`].
    pub(crate) unchunker: S3Service,
}

impl Repairer {
    /// Makes a request other than a form acceptable to the library, if that is possible.
    pub(crate) async fn repair(&self, head: &mut Parts, body: &mut Body) -> S3Result<Originals> {
        let mut originals = Originals::default();
        let malformed = || s3_error!(InvalidRequest, "the request is malformed");
        let changes = changes(head);
        if !signature::is_claimed(head) {
            apply(changes, head, &mut originals).ok_or_else(malformed)?;
            return Ok(originals);
        }

        let Some(signature) = Signature::of(head) else { return Ok(originals) };
        if changes.is_empty() && signature.suits_library(head) {
            return Ok(originals);
        }
        let secret = self.keys.get_secret_key(&signature.signer.access_key).await.ok();
        let Some(secret) = secret.filter(|secret| signature.is_valid(head, secret)) else {
            return Ok(originals);
        };

        // The signatures of chunks continue the client's signature, so they are checked against that.
        let payload = head.headers.get(X_AMZ_CONTENT_SHA256);
        if payload.is_some_and(|kind| kind.as_bytes().starts_with(b"STREAMING-AWS4")) {
            let request = Request::from_parts(head.clone(), std::mem::take(body));
            let response = tolerate_future(Box::pin(self.unchunker.call(request))).await;
            let mut response = response.and_then(Result::ok).ok_or_else(malformed)?;
            if response.status() != StatusCode::OK {
                // The library will refuse the unchanged request for the same reason, before it reads a body.
                return Ok(originals);
            }
            originals.trailers = response.extensions_mut().remove().flatten();
            *body = response.into_body();
            let length = head.headers.get(X_AMZ_DECODED_CONTENT_LENGTH).cloned();
            head.headers.insert(CONTENT_LENGTH, length.ok_or_else(malformed)?);
            head.headers.insert(X_AMZ_CONTENT_SHA256, HeaderValue::from_static(UNSIGNED_PAYLOAD));
        }

        apply(changes, head, &mut originals).ok_or_else(malformed)?;
        signature.renew(head, &secret).ok_or_else(malformed)?;
        Ok(originals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_the_library_refuses_are_replaced() {
        let date = Some("Sun, 06 Nov 1994 08:49:37 GMT");
        for (name, text, expected) in [
            ("if-modified-since", "Sun, 06 Nov 1994 08:49:37 GMT", None),
            ("if-modified-since", "Sunday, 06-Nov-94 08:49:37 GMT", date),
            ("if-unmodified-since", "Sun Nov  6 08:49:37 1994", date),
            ("x-amz-copy-source-if-modified-since", "Sun, 6 Nov 1994 09:49:37 +0100", date),
            ("if-modified-since", "Fri, 31 Dec 9999 23:59:59 -0100", Some("")),
            ("if-modified-since", "yesterday", Some("")),
            ("expires", "0", Some("Thu, 01 Jan 1970 00:00:00 GMT")),
            ("if-match", "a, \"b\"", Some("\"a\", \"b\"")),
            ("if-none-match", "*", None),
            ("range", "bytes=0-1,3-4", Some("")),
            ("x-amz-copy-source-range", "bytes=0-1,3-4", None),
            ("x-amz-copy-source", "/box/é%20", Some("/box/%C3%A9%20")),
        ] {
            assert_eq!(replacement(name, text).as_deref(), expected, "{name}: {text}");
        }
    }

    #[test]
    fn a_type_that_signature_version_2_covers_is_left_to_the_library() {
        let request = Request::put("/box/k?Signature=x")
            .header("content-type", "text/html; a=é")
            .header("expires", "0");
        let changes = changes(&request.body(()).unwrap().into_parts().0);
        assert_eq!(Vec::from_iter(changes.iter().map(|change| change.name.as_str())), ["expires"]);
    }
}
