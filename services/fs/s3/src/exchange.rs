//! The parts of a request and its response for which the types of `s3s` have no place.

use std::sync::{Mutex, OnceLock};

use hyper::header::{CONTENT_TYPE, ETAG, HOST, HeaderName, LOCATION};
use hyper::http::HeaderValue;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Response, StatusCode, Uri};
use s3s::Body;
use s3s::dto::PostResponse;
use synod_fs_client::signature::escape_path;
use synod_io::sync::lock;

use crate::buckets::to_xml;
use crate::repair::Originals;
use crate::screen::parameters;

pub(crate) struct Exchange {
    pub(crate) originals: Originals,
    pub(crate) uri: Uri,
    host: Option<HeaderValue>,
    is_https: bool,
    replies: Mutex<HeaderMap>,
    /// The bucket, key and entity tag of the object that a form has stored.
    posted: OnceLock<[String; 3]>,
}

impl Exchange {
    pub(crate) fn new(head: &Parts, is_secure: bool, originals: Originals) -> Self {
        // A proxy may end TLS. A client that forges its header misleads only itself.
        let forwarded = head.headers.get("x-forwarded-proto");
        Self {
            originals,
            uri: head.uri.clone(),
            host: head.headers.get(HOST).cloned(),
            is_https: forwarded.map_or(is_secure, |scheme| scheme == "https"),
            replies: Mutex::default(),
            posted: OnceLock::new(),
        }
    }

    pub(crate) fn host(&self) -> &str {
        self.host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default()
    }

    /// The URL that the client has used, without its query.
    pub(crate) fn url(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        format!("{scheme}://{}{}", self.host(), self.uri.path())
    }

    /// Sets a header of the response, unless that becomes an error.
    pub(crate) fn reply(&self, name: HeaderName, value: &str) {
        if let Ok(value) = value.parse() {
            lock(&self.replies).insert(name, value);
        }
    }

    /// Records the object that a put or a form has stored.
    pub(crate) fn stored(&self, bucket: &str, key: &str, etag: &str) {
        self.posted.get_or_init(|| [bucket.into(), key.into(), format!("\"{etag}\"")]);
    }

    /// Completes the library's response to a form as Amazon does: with URLs, and quoted entity tags.
    pub(crate) fn finish_form(&self, response: &mut Response<Body>) {
        let Some([bucket, key, etag]) = self.posted.get() else { return };
        let url = self.url();
        let url = format!("{}/{}", url.trim_end_matches('/'), escape_path(key));
        self.reply(ETAG, etag);

        let redirect = response.headers().get(LOCATION).and_then(|target| target.to_str().ok());
        match redirect.and_then(|target| target.rsplit_once("&etag=")) {
            Some((start, rest)) => {
                let (bare, fragment) = rest.split_at(rest.find('#').unwrap_or(rest.len()));
                self.reply(LOCATION, &format!("{start}&etag=%22{bare}%22{fragment}"));
            }
            None => self.reply(LOCATION, &url),
        }
        if response.status() == StatusCode::CREATED {
            let document = PostResponse { location: &url, bucket, key, etag };
            let declaration = br#"<?xml version="1.0" encoding="UTF-8"?>"#;
            *response.body_mut() = [&declaration[..], &to_xml(&document)].concat().into();
        }
    }

    /// Adds the replies to the library's response, and corrects its XML.
    pub(crate) fn finish(&self, response: &mut Response<Body>) {
        if response.status() < StatusCode::BAD_REQUEST {
            response.headers_mut().extend(std::mem::take(&mut *lock(&self.replies)));
        }

        // The contents of an object are a stream, so this never changes them.
        let Some(mut xml) = response.body().bytes().filter(|xml| xml.starts_with(b"<?xml")) else {
            return;
        };
        // The library drops the type of an error that has headers of its own.
        if response.status() != StatusCode::NOT_MODIFIED {
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        // This is the one document in which S3 gives an entity tag without quotes.
        if parameters(self.uri.query().unwrap_or_default()).any(|(name, _)| name == "attributes") {
            let text = String::from_utf8_lossy(&xml);
            xml = text.replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>").into();
        }
        // A parser would turn a bare carriage return in a key into a line feed (XML 1.0, 2.11).
        if xml.contains(&b'\r') {
            xml = String::from_utf8_lossy(&xml).replace('\r', "&#13;").into();
        }
        *response.body_mut() = xml.into();
    }
}
