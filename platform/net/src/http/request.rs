//! A request that can be sent any number of times, to any server.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, UPGRADE};
use hyper::{HeaderMap, Method, Uri};

use crate::hello::Hello;

/// An HTTP request without a server address. A path includes its query.
#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

impl Request {
    pub fn new(method: Method, path: String, headers: HeaderMap, body: Bytes) -> Self {
        Self { method, path, headers, body }
    }

    pub fn get(path: impl Into<String>) -> Self {
        Self { method: Method::GET, ..Self::post(path, Bytes::new()) }
    }

    /// A `POST` request without a content type.
    pub fn post(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        let (path, body) = (path.into(), body.into());
        Self { method: Method::POST, path, headers: HeaderMap::new(), body }
    }

    pub fn post_json(path: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self::post(path, body).header(CONTENT_TYPE, "application/json")
    }

    /// Sets a header.
    ///
    /// # Panics
    /// If `value` is not visible ASCII.
    pub fn header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    /// Asks the server to switch to `protocol`. See [`Response::upgrade`](super::Response::upgrade).
    pub fn upgrade(self, protocol: &'static str) -> Self {
        self.header(CONNECTION, "upgrade").header(UPGRADE, protocol)
    }

    /// Offers the versions of the protocol that the connection is upgraded to.
    pub fn hello(mut self, hello: Hello) -> Self {
        hello.write_header(&mut self.headers);
        self
    }

    pub(super) fn to(&self, address: &str) -> hyper::http::Result<hyper::Request<Full<Bytes>>> {
        // The resolver accepts an IPv6 address without brackets, but a URI does not.
        let authority = match address.rsplit_once(':') {
            Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
                &format!("[{host}]:{port}")
            }
            Some(_) | None => address,
        };
        let uri = Uri::builder().scheme("http").authority(authority).path_and_query(&self.path);
        let mut request = hyper::Request::new(Full::new(self.body.clone()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = uri.build()?;
        *request.headers_mut() = self.headers.clone();
        request.headers_mut().insert(HOST, HeaderValue::from_str(authority)?);
        Ok(request)
    }
}
