//! Refuses by name what a request asks for and would not get, and what its signature does not cover.

use std::collections::BTreeSet;

use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;
use hyper::http::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use s3s::{S3Error, S3Result, s3_error};
use synod_fs_client::signature::ALGORITHM;

use crate::checksums::Algorithm;
use crate::forms::is_form;

/// The longest validity of a URL with signature version 4: a week.
const MAX_EXPIRES_S: u32 = 604_800;

/// The beginnings of headers that are refused, each with its feature.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("x-amz-server-side-encryption", "server-side encryption"),
    ("x-amz-copy-source-server-side-encryption", "server-side encryption"),
    ("x-amz-object-lock-", "object lock"),
    ("x-amz-bucket-object-lock-", "object lock"),
    ("x-amz-mfa", "versioning"),
    ("x-amz-grant-", "an ACL with grants"),
    ("x-amz-object-ownership", "object ownership"),
    ("x-amz-expected-bucket-owner", "the account of a bucket"),
    ("x-amz-source-expected-bucket-owner", "the account of a bucket"),
    ("x-amz-security-token", "a temporary key"),
    ("x-amz-website-redirect-location", "website hosting"),
    ("x-amz-write-offset-bytes", "appending"),
    ("x-amz-rename-source", "renaming"),
    ("x-amz-if-match-initiated-time", "a conditional abort"),
    ("x-amz-meta-snowball-auto-extract", "unpacking an archive"),
    ("x-amz-meta-minio-snowball-", "unpacking an archive"),
    ("x-minio-", "an extension of MinIO"),
];

pub(crate) fn unsupported(feature: &str) -> S3Error {
    s3_error!(NotImplemented, "{feature} is not supported by synod")
}

/// The names and values in a query, or in the header of tags.
pub(crate) fn parameters(query: &str) -> impl Iterator<Item = (String, String)> {
    let decode =
        |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(name), decode(value))
    })
}

/// Checks a request before its signature is verified, and gives it the headers that its URL carries.
pub(crate) fn check(head: &mut Parts) -> S3Result {
    let query = Vec::from_iter(parameters(head.uri.query().unwrap_or_default()));
    let parameter =
        |name: &str| query.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str());
    if parameter("versionId").is_some_and(|version| version != "null") {
        return Err(unsupported("versioning"));
    }

    if parameter("X-Amz-Expires")
        .is_some_and(|text| !text.parse().is_ok_and(|valid_s: u32| valid_s <= MAX_EXPIRES_S))
    {
        return Err(s3_error!(
            AccessDenied,
            "X-Amz-Expires must be from 0 to {MAX_EXPIRES_S} seconds"
        ));
    }

    // Form uploads name no upload. Some clients send a file's own type when they begin or complete one.
    if is_form(head) && (parameter("uploads").or(parameter("uploadId"))).is_some() {
        return Err(unsupported("a multipart upload with the type multipart/form-data"));
    }

    // A form is signed in its fields. Its service has no limit on the age of a signature.
    if is_form(head) {
        head.headers.remove(AUTHORIZATION);
    }
    // A URL's credential counts, or an expired URL could return with its signature in the header.
    let is_presigned = ["X-Amz-Signature", "X-Amz-Credential", "Signature"]
        .into_iter()
        .any(|name| parameter(name).is_some());
    let signed = match head.headers.get(AUTHORIZATION) {
        Some(_) if is_presigned => {
            return Err(s3_error!(InvalidArgument, "the request has two signatures"));
        }
        // The library does not check the date of such a signature, so it could be replayed for ever.
        Some(value) if value.as_bytes().starts_with(b"AWS ") => {
            return Err(unsupported("signature version 2 in a header"));
        }
        Some(value) => Some(signed_headers(value).ok_or_else(|| {
            s3_error!(InvalidRequest, "the header authorization has no {ALGORITHM} signature")
        })?),
        None => parameter("X-Amz-SignedHeaders").filter(|_| parameter("X-Amz-Signature").is_some()),
    };
    signed.map_or(Ok(()), |signed| check_coverage(&head.headers, signed))?;

    add_headers(head, &query)?;
    // A form's signature covers only its fields, so the library reads no such header.
    if is_form(head) && head.headers.contains_key("x-amz-acl") {
        return Err(s3_error!(
            InvalidArgument,
            "the ACL of a form is its field acl, not x-amz-acl"
        ));
    }
    head.headers.iter().try_for_each(|(name, value)| check_header(name.as_str(), value.as_bytes()))
}

/// The list of signed headers, found exactly where the library finds it. The library takes any word for
/// the algorithm, and no signature covers that word, so a search could find a forged list there.
fn signed_headers(authorization: &HeaderValue) -> Option<&str> {
    let fields = authorization.to_str().ok()?.strip_prefix(ALGORITHM)?.strip_prefix(' ')?;
    let rest = fields.splitn(5, '/').nth(4)?.strip_prefix("aws4_request,")?;
    rest.trim_start().strip_prefix("SignedHeaders=")?.split(',').next()
}

/// Refuses Amazon's headers unless they are in the list `signed`. Otherwise the holder of a URL for one
/// upload could add `x-amz-copy-source`, and read any object.
fn check_coverage(headers: &HeaderMap, signed: &str) -> S3Result {
    // Names are not trimmed: the library finds no header " x-amz-acl", and then leaves that name out.
    let mut covered = BTreeSet::new();
    // The library copies a value for each mention of its name, which would take quadratic memory.
    if !signed.split(';').all(|name| covered.insert(name)) {
        return Err(s3_error!(InvalidRequest, "the list of signed headers repeats a name"));
    }

    let unsigned = headers.keys().map(HeaderName::as_str).find(|name| {
        name.starts_with("x-amz-") && *name != "x-amz-content-sha256" && !covered.contains(name)
    });
    unsigned.map_or(Ok(()), |name| Err(s3_error!(AccessDenied, "the header {name} is not signed")))
}

/// Clients move headers into the URL, above all into one that they sign.
fn add_headers(head: &mut Parts, query: &[(String, String)]) -> S3Result {
    for (name, value) in query {
        let name = name.to_ascii_lowercase();
        // The checksum in a URL is often that of an empty body, since the signer did not have the file.
        let is_about_signing = [
            "algorithm",
            "credential",
            "date",
            "expires",
            "signedheaders",
            "signature",
            "content-sha256",
        ];
        let is_header = name
            .strip_prefix("x-amz-")
            .is_some_and(|rest| !is_about_signing.contains(&rest) && !rest.contains("checksum"));
        if is_header {
            let invalid =
                || s3_error!(InvalidArgument, "the parameter {name:?} is no valid header");
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
            head.headers.insert(HeaderName::try_from(&name).map_err(|_| invalid())?, value);
        }
    }
    Ok(())
}

/// Checks a header, or the field of a form that stands for one.
pub(crate) fn check_header(name: &str, value: &[u8]) -> S3Result {
    if value.is_empty() || value.eq_ignore_ascii_case(b"false") {
        return Ok(());
    }
    if let Some((_, feature)) = UNSUPPORTED.iter().find(|(start, _)| name.starts_with(start)) {
        return Err(unsupported(&format!("{feature} ({name})")));
    }
    // The library panics on this word, which it takes for an encoded one (RFC 2047).
    let text = || String::from_utf8_lossy(value);
    if name.starts_with("x-amz-meta-") && text().split_whitespace().any(|word| word == "=?=") {
        return Err(s3_error!(InvalidArgument, "the value of {name} is no valid encoded word"));
    }
    match name.strip_prefix("x-amz-checksum-") {
        None | Some("mode" | "type" | "algorithm") => Ok(()),
        Some(algorithm) => Algorithm::named(algorithm).map(drop),
    }
}

/// Refuses an operation that this server lacks.
pub(crate) fn refuse_operation(name: &str) -> S3Error {
    let feature = [
        ("Versioning", "versioning"),
        ("ObjectLock", "object lock"),
        ("Retention", "object lock"),
        ("LegalHold", "object lock"),
        ("Encryption", "server-side encryption"),
    ];
    match feature.iter().find(|(part, _)| name.contains(part)) {
        Some((_, feature)) => unsupported(&format!("{feature} ({name})")),
        None => unsupported(name),
    }
}
