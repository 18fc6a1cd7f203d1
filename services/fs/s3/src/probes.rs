//! MinIO's own routes, which its client `mc`, its Helm chart and many Compose files use.

use hyper::{Method, Request, Response, StatusCode};
use s3s::{Body, S3Result, s3_error};
use synod_http::HttpServer;
use synod_runtime::Health;

use crate::api::Gateway;
use crate::screen::unsupported;

/// The answer to a health check, or `None` for any other request.
pub(crate) fn answer<B>(
    request: &Request<B>,
    health: &Health,
    http: &HttpServer,
    gateway: &Gateway,
) -> Option<S3Result<Response<Body>>> {
    let check = request.uri().path().strip_prefix("/minio/health/")?;
    let query = request.uri().query().unwrap_or_default();
    // Health checks are not signed, so the keys of a bucket `minio` remain usable.
    let is_signed = request.headers().contains_key("authorization") || query.contains("Signature=");
    if is_signed || ![Method::GET, Method::HEAD].contains(request.method()) {
        return None;
    }

    let refusal = match check {
        // A restart does not help a node that waits for the others.
        "live" => None,
        // This asks whether the node may be stopped, which a plain 200 would wrongly confirm.
        "cluster" | "cluster/read" if query.contains("maintenance=true") => {
            Some(unsupported("the check for maintenance"))
        }
        "ready" | "cluster" | "cluster/read" => match health.verdict() {
            Some(unfit) => Some(s3_error!(ServiceUnavailable, "{}", unfit.refusal())),
            None if http.unrestored().contains("fs") => {
                Some(s3_error!(ServiceUnavailable, "the restore of the files is unfinished"))
            }
            None if *gateway.has_buckets.borrow() => None,
            None => Some(s3_error!(ServiceUnavailable, "the buckets of the settings are not made")),
        },
        _ => return None,
    };
    Some(refusal.map_or_else(|| Ok(Response::new(Body::empty())), Err))
}

/// Gives `mc admin` a clearer error than the lack of a bucket `minio`.
pub(crate) fn refuse_administration(path: &str, response: &Response<Body>) -> S3Result {
    let lacks_bucket = || {
        let xml = response.body().bytes().unwrap_or_default();
        response.status() == StatusCode::NOT_FOUND
            && String::from_utf8_lossy(&xml).contains("<Code>NoSuchBucket</Code>")
    };
    match path.starts_with("/minio/admin/") && lacks_bucket() {
        true => Err(unsupported("MinIO's API for administration")),
        false => Ok(()),
    }
}
