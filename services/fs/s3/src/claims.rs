//! The length and the digests that a client states for an upload, and their check.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use s3s::dto::ChecksumAlgorithm;
use s3s::header::{X_AMZ_CONTENT_SHA256, X_AMZ_DECODED_CONTENT_LENGTH};
use s3s::{S3Result, s3_error};

use crate::api::Call;
use crate::checksums::{Algorithm, Sum};

/// The facts that a client states about the contents.
#[derive(Default)]
pub(crate) struct Claims {
    pub(crate) length: Option<u64>,
    md5: Option<Vec<u8>>,
    /// The algorithm of the checksum to compute.
    pub(crate) algorithm: Option<Algorithm>,
    checksum: Option<String>,
    /// The trailing header that will have the checksum.
    trailer: Option<String>,
}

impl Claims {
    pub(crate) fn new(
        call: &Call,
        length: Option<i64>,
        md5: Option<&str>,
        algorithm: Option<&ChecksumAlgorithm>,
        mut checksums: Vec<(Algorithm, String)>,
    ) -> S3Result<Self> {
        let decode = |text| STANDARD.decode(text).ok().filter(|digest| digest.len() == 16);
        let md5 = md5.map(|text| {
            decode(text)
                .ok_or_else(|| s3_error!(InvalidDigest, "Content-MD5 is no MD5 sum in Base64"))
        });
        let header = |name| call.headers.get(name).and_then(|value| value.to_str().ok());
        let trailer = header("x-amz-trailer").map(str::to_ascii_lowercase);

        let names = [
            algorithm.map(ChecksumAlgorithm::as_str).or(header("x-amz-sdk-checksum-algorithm")),
            trailer.as_deref().map(|name| name.trim_start_matches("x-amz-checksum-")),
        ];
        let mut algorithms =
            names.into_iter().flatten().map(Algorithm::named).collect::<S3Result<Vec<_>>>()?;
        algorithms.extend(checksums.iter().map(|(algorithm, _)| *algorithm));
        algorithms.dedup();
        if algorithms.len() > 1 {
            return Err(s3_error!(InvalidRequest, "the request names several kinds of checksum"));
        }
        let length = length.or_else(|| decoded_length(&call.headers));
        Ok(Self {
            length: length.and_then(|length| length.try_into().ok()),
            md5: md5.transpose()?,
            algorithm: algorithms.pop(),
            checksum: checksums.pop().map(|(_, text)| text),
            trailer,
        })
    }

    pub(crate) fn check(&self, call: &Call, size: u64, md5: &[u8], sum: Option<&Sum>) -> S3Result {
        if self.length.is_some_and(|length| length != size) {
            return Err(s3_error!(
                IncompleteBody,
                "the body has {size} bytes, which is not its stated length"
            ));
        }
        if self.md5.as_ref().is_some_and(|claimed| claimed != md5) {
            return Err(s3_error!(BadDigest, "the contents do not match Content-MD5"));
        }

        // The trailers are known only now, because they follow the body.
        let trailing = self.trailer.as_ref().map(|name| {
            let trailers =
                call.trailers.as_ref().and_then(s3s::TrailingHeaders::take).unwrap_or_default();
            let value = trailers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
            value.ok_or_else(|| {
                s3_error!(IncompleteBody, "the body lacks its trailing header {name}")
            })
        });
        let mut texts = self.checksum.clone().into_iter().chain(trailing.transpose()?);
        match texts.all(|text| sum.is_some_and(|sum| sum.matches(&text))) {
            true => Ok(()),
            false => Err(s3_error!(BadDigest, "the contents do not match their checksum")),
        }
    }
}

/// The length of the contents of an `aws-chunked` body.
///
/// The library copies this length only into an existing `Content-Length`, and boto3 sends none over
/// TLS. Without a length, even a small object would be written to the chunk servers.
fn decoded_length(headers: &HeaderMap) -> Option<i64> {
    if !headers.get(X_AMZ_CONTENT_SHA256)?.as_bytes().starts_with(b"STREAMING") {
        return None;
    }
    headers.get(X_AMZ_DECODED_CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn only_an_aws_chunked_body_has_a_decoded_length() {
        for (payload, length, expected) in [
            ("STREAMING-UNSIGNED-PAYLOAD-TRAILER", "5", Some(5)),
            ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "0", Some(0)),
            ("STREAMING-UNSIGNED-PAYLOAD-TRAILER", "18446744073709551615", None),
            ("UNSIGNED-PAYLOAD", "5", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(X_AMZ_CONTENT_SHA256, HeaderValue::from_static(payload));
            headers.insert(X_AMZ_DECODED_CONTENT_LENGTH, HeaderValue::from_static(length));
            assert_eq!(decoded_length(&headers), expected, "{payload}, {length}");
        }
    }
}
