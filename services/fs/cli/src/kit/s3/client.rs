//! The part of an S3 client that the test tools need. It signs with version 4, and never repeats a request.

use std::time::Duration;

use bytes::Bytes;
use hyper::http::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use synod_fs_client::signature::{
    CanonicalRequest, Signer, UNSIGNED_PAYLOAD, canonical_query, escape_path,
};
use synod_net::http::{self, Request, Response, Timeouts};
use synod_tls::Connector;

use crate::s3::Keys;

/// The longest response that is read as a whole.
const MAX_BYTES: usize = 16 << 20;

/// A request for a bucket or an object.
#[derive(Default)]
pub(super) struct Call<'a> {
    pub(super) method: Method,
    /// Empty for the bucket.
    pub(super) key: &'a str,
    pub(super) query: &'a [(&'a str, &'a str)],
    pub(super) condition: Option<(HeaderName, &'a str)>,
    pub(super) body: Bytes,
}

#[derive(Debug)]
pub(super) struct Error {
    /// `None` if no response has arrived.
    pub(super) status: Option<StatusCode>,
    pub(super) may_have_effect: bool,
    pub(super) message: String,
}

impl From<synod_net::Error> for Error {
    fn from(error: synod_net::Error) -> Self {
        let may_have_effect = error.outcome == synod_net::Outcome::Unknown;
        Self { status: None, may_have_effect, message: error.to_string() }
    }
}

/// A client of one bucket at one address.
pub(crate) struct Client {
    http: http::Client,
    address: String,
    bucket: String,
    keys: Keys,
}

impl Client {
    pub(super) fn new(
        connector: Connector,
        timeouts: Timeouts,
        address: &str,
        bucket: &str,
        keys: Keys,
    ) -> Self {
        Self {
            http: http::Client::new(connector, timeouts),
            address: address.into(),
            bucket: bucket.into(),
            keys,
        }
    }

    /// Sends a request. A status outside 2xx is an error.
    pub(super) async fn send(&self, call: Call<'_>) -> Result<Response, Error> {
        let response = self.http.send(&self.address, &self.sign(call)).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let xml = text(response).await.unwrap_or_default();
        Err(Error {
            status: Some(status),
            may_have_effect: status.is_server_error() && status != StatusCode::SERVICE_UNAVAILABLE,
            message: format!(
                "{status}: {:?}",
                elements(&xml, "Message").next().unwrap_or_default()
            ),
        })
    }

    /// Sends a request, and returns the XML of its response.
    pub(super) async fn ask(&self, call: Call<'_>) -> Result<String, Error> {
        text(self.send(call).await?).await
    }

    /// A page of up to 1,000 keys.
    pub(super) async fn list(&self, prefix: &str, after: &str) -> Result<String, Error> {
        let query = &[("list-type", "2"), ("prefix", prefix), ("start-after", after)];
        self.ask(Call { query, ..Call::default() }).await
    }

    /// Makes the bucket, unless it exists.
    pub(super) async fn make_bucket(&self) -> Result<(), Error> {
        match self.ask(Call { method: Method::PUT, ..Call::default() }).await {
            Err(error) if error.status != Some(StatusCode::CONFLICT) => Err(error),
            _ => Ok(()),
        }
    }

    fn sign(&self, call: Call<'_>) -> Request {
        let slash = if call.key.is_empty() { "" } else { "/" };
        let path = escape_path(&format!("/{}{slash}{}", self.bucket, call.key));
        let query = canonical_query(call.query.iter().copied());
        let signer = Signer::new(&self.keys.access_key, synod_io::clock::now());
        let [host, payload, date] = [
            ("host", &*self.address),
            ("x-amz-content-sha256", UNSIGNED_PAYLOAD),
            ("x-amz-date", &*signer.time),
        ];
        let request = CanonicalRequest {
            method: call.method.as_str(),
            path: &path,
            query: &query,
            headers: &[host, payload, date],
            payload: UNSIGNED_PAYLOAD,
        };
        let authorization = signer.authorization(&request, &self.keys.secret_key);

        let headers = [("authorization", &*authorization), payload, date];
        let headers = headers.map(|(name, value)| (HeaderName::from_static(name), value));
        // The server refuses a request that lacks a header, such as for a key with a line break.
        let headers = headers
            .into_iter()
            .chain(call.condition)
            .filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?)));
        let mut headers = HeaderMap::from_iter(headers);
        headers.insert(hyper::header::CONTENT_LENGTH, call.body.len().into());
        Request::new(call.method, format!("{path}?{query}"), headers, call.body)
    }
}

/// The timeouts of a client that keeps its connections.
pub(super) fn timeouts(response: Duration) -> Timeouts {
    Timeouts::new(Duration::from_secs(2), response).keep_idle(Duration::from_secs(10))
}

async fn text(response: Response) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&response.bytes(MAX_BYTES).await?).into())
}

/// The texts of all elements with this name. Entities are not decoded: the tools' keys need none.
pub(super) fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    let texts = xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0));
    Vec::from_iter(texts).into_iter()
}
