//! Signature version 4, for the few requests that [`repair`](crate::repair) changes. The library checks
//! all others, and checks these again after the change.

use hyper::header::{AUTHORIZATION, DATE};
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use ring::hmac;
use s3s::auth::SecretKey;
use s3s::header::{X_AMZ_CONTENT_SHA256, X_AMZ_DATE};
use s3s::region::Region;
use synod_fs_client::signature::{
    ALGORITHM, CanonicalRequest, REGION, Signer, UNSIGNED_PAYLOAD, canonical_query, escape_path,
};

use crate::screen::parameters;

const CREDENTIAL: &str = "X-Amz-Credential";
const SIGNATURE: &str = "X-Amz-Signature";

/// Replaces a parameter of a request. Returns `None` if the URL becomes too long.
pub(crate) fn set_parameter(head: &mut Parts, name: &str, value: &str) -> Option<()> {
    let others = parameters(head.uri.query()?).filter(|(other, _)| other != name);
    let query = canonical_query(others.chain([(name.into(), value.into())]));
    head.uri = format!("{}?{query}", head.uri.path()).parse().ok()?;
    Some(())
}

pub(crate) fn parameter(head: &Parts, name: &str) -> Option<String> {
    parameters(head.uri.query()?).find(|(other, _)| other == name).map(|(_, value)| value)
}

/// Whether a request claims a signature in its header, or one of version 4 in its URL.
pub(crate) fn is_claimed(head: &Parts) -> bool {
    head.headers.contains_key(AUTHORIZATION) || parameter(head, SIGNATURE).is_some()
}

pub(crate) struct Signature {
    pub(crate) signer: Signer,
    signed_headers: Vec<String>,
    value: String,
    is_in_url: bool,
}

impl Signature {
    pub(crate) fn of(head: &Parts) -> Option<Self> {
        let header = |name| head.headers.get(name)?.to_str().ok();
        let is_in_url = !head.headers.contains_key(AUTHORIZATION);
        let field = |name: &str| {
            if is_in_url {
                return parameter(head, &format!("X-Amz-{name}"));
            }
            let mut fields = header(AUTHORIZATION)?.strip_prefix(ALGORITHM)?.split(',');
            let value = fields.find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='));
            value.map(str::to_owned)
        };

        // Amazon requires this order. A repeated name would make the signed text grow quadratically.
        let signed_headers = Vec::from_iter(field("SignedHeaders")?.split(';').map(str::to_owned));
        if !signed_headers.is_sorted_by(|first, second| first < second) {
            return None;
        }

        let credential = field("Credential")?;
        let (access_key, scope) = credential.split_once('/')?;
        let signer = Signer {
            access_key: access_key.into(),
            scope: Vec::from_iter(scope.split('/').map(str::to_owned)).try_into().ok()?,
            time: match is_in_url {
                true => field("Date")?,
                false => header(X_AMZ_DATE).or(header(DATE))?.into(),
            },
        };
        Some(Self { signer, signed_headers, value: field("Signature")?, is_in_url })
    }

    /// Whether the library takes this signature. It refuses regions such as s3cmd's `US`, and a time in
    /// the header `Date`.
    pub(crate) fn suits_library(&self, head: &Parts) -> bool {
        self.signer.scope[1].parse::<Region>().is_ok()
            && (self.is_in_url || head.headers.contains_key(X_AMZ_DATE))
    }

    /// Whether the holder of `secret` has signed this request. The library checks the time and the body.
    pub(crate) fn is_valid(&self, head: &Parts, secret: &SecretKey) -> bool {
        // This compares in constant time, by the keyed hashes of both values.
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.expose().as_bytes());
        let expected = self.compute(head, secret, Signer::sign);
        let expected = hmac::sign(&key, expected.as_bytes());
        hmac::verify(&key, self.value.as_bytes(), expected.as_ref()).is_ok()
    }

    /// Signs a changed request in a way that suits the library, with the same key and time.
    pub(crate) fn renew(mut self, head: &mut Parts, secret: &SecretKey) -> Option<()> {
        self.signer.scope[1] = REGION.into();
        if self.is_in_url {
            set_parameter(head, CREDENTIAL, &self.signer.credential())?;
            let value = self.compute(head, secret, Signer::sign);
            return set_parameter(head, SIGNATURE, &value);
        }

        if !head.headers.contains_key(X_AMZ_DATE) {
            head.headers.insert(X_AMZ_DATE, self.signer.time.parse().ok()?);
            self.signed_headers.push(X_AMZ_DATE.to_string());
            self.signed_headers.sort();
        }
        let authorization = self.compute(head, secret, Signer::authorization);
        head.headers.insert(AUTHORIZATION, authorization.parse().ok()?);
        Some(())
    }

    /// Brings the request into its canonical form, and signs that with `sign`.
    fn compute(
        &self,
        head: &Parts,
        secret: &SecretKey,
        sign: fn(&Signer, &CanonicalRequest<'_>, &str) -> String,
    ) -> String {
        let values = |name: &str| {
            let squeeze = |value: &hyper::http::HeaderValue| {
                let text = String::from_utf8_lossy(value.as_bytes());
                Vec::from_iter(text.split_whitespace()).join(" ")
            };
            Vec::from_iter(head.headers.get_all(name).iter().map(squeeze)).join(",")
        };
        let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
        let query = parameters(head.uri.query().unwrap_or_default());
        let names = || self.signed_headers.iter().map(String::as_str);
        let header_values = Vec::from_iter(names().map(values));
        let payload = match self.is_in_url {
            true => UNSIGNED_PAYLOAD.into(),
            false => values(X_AMZ_CONTENT_SHA256.as_str()),
        };
        let request = CanonicalRequest {
            method: head.method.as_str(),
            path: &escape_path(&path),
            query: &canonical_query(query.filter(|(name, _)| !self.is_in_url || name != SIGNATURE)),
            headers: &Vec::from_iter(names().zip(header_values.iter().map(String::as_str))),
            payload: &payload,
        };
        sign(&self.signer, &request, secret.expose())
    }
}
