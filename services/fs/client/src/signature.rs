//! S3's signature version 4, for the S3 port, the console's links and the test tools.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

/// The name of the algorithm in requests.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Stands for the hash of a body that is not signed.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// The region of the signatures that synod makes.
pub const REGION: &str = "us-east-1";

/// The characters that S3 escapes in a parameter.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The characters that S3 escapes in a path.
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// Escapes a path or a key as S3 does.
pub fn escape_path(path: &str) -> String {
    utf8_percent_encode(path, IN_PATH).collect()
}

/// The query with these parameters, in the form that is signed.
pub fn canonical_query<T: AsRef<str>>(parameters: impl IntoIterator<Item = (T, T)>) -> String {
    let escape = |text: T| utf8_percent_encode(text.as_ref(), IN_QUERY).to_string();
    let pairs = parameters.into_iter().map(|(name, value)| (escape(name), escape(value)));
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort();
    Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={value}"))).join("&")
}

/// The parts of a request that a signature covers.
pub struct CanonicalRequest<'a> {
    pub method: &'a str,
    /// The result of [`escape_path`].
    pub path: &'a str,
    /// The result of [`canonical_query`].
    pub query: &'a str,
    /// The signed headers, sorted by their names in lower case.
    pub headers: &'a [(&'a str, &'a str)],
    /// The hash of the body, or [`UNSIGNED_PAYLOAD`].
    pub payload: &'a str,
}

impl CanonicalRequest<'_> {
    fn header_names(&self) -> String {
        Vec::from_iter(self.headers.iter().map(|(name, _)| *name)).join(";")
    }
}

/// The key, time and scope of a signature.
pub struct Signer {
    pub access_key: String,
    /// The time, such as `20270105T190000Z`.
    pub time: String,
    /// The day, the region, the service and a constant.
    pub scope: [String; 4],
}

impl Signer {
    /// A signer for the time `now`, since 1970.
    pub fn new(access_key: &str, now: Duration) -> Self {
        let time = synod_io::clock::format(now).replace(['-', ':'], "");
        let scope = [&time[..8], REGION, "s3", "aws4_request"].map(String::from);
        Self { access_key: access_key.into(), time, scope }
    }

    /// The value of the field `Credential`.
    pub fn credential(&self) -> String {
        format!("{}/{}", self.access_key, self.scope.join("/"))
    }

    /// The value of the field `Signature`.
    pub fn sign(&self, request: &CanonicalRequest<'_>, secret: &str) -> String {
        let CanonicalRequest { method, path, query, headers, payload } = request;
        let headers = headers.iter().map(|(name, value)| format!("{name}:{value}\n"));
        let headers = String::from_iter(headers);
        let names = request.header_names();
        let text = format!("{method}\n{path}\n{query}\n{headers}\n{names}\n{payload}");
        let hash = hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
        let statement = format!("{ALGORITHM}\n{}\n{}\n{hash}", self.time, self.scope.join("/"));

        // Each part of the scope derives the next key, and the last key signs the statement.
        let mac = |key: Vec<u8>, text: &String| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let first = format!("AWS4{secret}").into_bytes();
        hex::encode(self.scope.iter().chain([&statement]).fold(first, mac))
    }

    /// The value of the header `Authorization`.
    pub fn authorization(&self, request: &CanonicalRequest<'_>, secret: &str) -> String {
        format!(
            "{ALGORITHM} Credential={}, SignedHeaders={}, Signature={}",
            self.credential(),
            request.header_names(),
            self.sign(request, secret)
        )
    }
}
