//! The headers and the user's metadata that an object is stored with.

use s3s::dto::Metadata;
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};
use synod_fs_client::objects::Attributes;

pub(crate) const NAME: &str = "s3.headers";
/// The attribute with an `Expires` that is not in the usual form. A node that does not know it gives
/// the date with the same meaning.
const EXPIRES_TEXT: &str = "s3.expires";
/// The most bytes of a user's metadata. Amazon allows 2 KiB.
const MAX_USER_BYTES: usize = 16 << 10;

/// The fields are part of the stored format.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Headers {
    pub(crate) content_type: Option<String>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) content_language: Option<String>,
    pub(crate) content_disposition: Option<String>,
    pub(crate) cache_control: Option<String>,
    /// Seconds since 1970.
    pub(crate) expires_s: Option<u64>,
    pub(crate) user: Vec<(String, String)>,
    #[serde(skip)]
    pub(crate) expires_text: Option<String>,
}

/// The `Headers` of any input that makes an object. Refuses its fields that would have no effect.
macro_rules! headers {
    ($input:ident, $call:ident) => {{
        // The screen has refused the headers, but a form has these as fields.
        for (is_set, feature) in [
            (
                $input.server_side_encryption.is_some() || $input.sse_customer_key.is_some(),
                "server-side encryption",
            ),
            (
                $input.object_lock_mode.is_some() || $input.object_lock_legal_hold_status.is_some(),
                "object lock",
            ),
            (
                $input.grant_read.is_some() || $input.grant_full_control.is_some(),
                "an ACL with grants",
            ),
            ($input.website_redirect_location.is_some(), "website hosting"),
        ] {
            if is_set {
                return Err($crate::screen::unsupported(feature));
            }
        }
        // Reduced redundancy is a permission to keep fewer copies, which the usual number satisfies.
        if let Some(class) = &$input.storage_class
            && !["STANDARD", "REDUCED_REDUNDANCY"].contains(&class.as_str())
        {
            return Err(s3s::s3_error!(
                InvalidStorageClass,
                "the only storage class is STANDARD, not {}",
                class.as_str()
            ));
        }
        let original = |name| $call.arrival.exchange.originals.get(name);
        let text = |name, parsed: &Option<String>| original(name).or_else(|| parsed.clone());
        $crate::metadata::Headers {
            content_type: text("content-type", &$input.content_type),
            content_encoding: text("content-encoding", &$input.content_encoding)
                .as_deref()
                .and_then($crate::metadata::stored_encoding),
            content_language: text("content-language", &$input.content_language),
            content_disposition: text("content-disposition", &$input.content_disposition),
            cache_control: text("cache-control", &$input.cache_control),
            expires_text: original("expires"),
            expires_s: $input.expires.as_ref().map($crate::api::seconds),
            user: $crate::metadata::sorted($input.metadata.take()),
        }
    }};
}

pub(crate) use headers;

/// The encodings of the contents themselves: `aws-chunked` describes only their transfer.
pub(crate) fn stored_encoding(header: &str) -> Option<String> {
    let encodings =
        header.split(',').filter(|encoding| !encoding.trim().eq_ignore_ascii_case("aws-chunked"));
    Some(Vec::from_iter(encodings).join(",").trim().to_owned()).filter(|rest| !rest.is_empty())
}

pub(crate) fn sorted(metadata: Option<Metadata>) -> Vec<(String, String)> {
    let mut pairs = Vec::from_iter(metadata.unwrap_or_default());
    pairs.sort();
    pairs
}

impl Headers {
    pub(crate) fn of(attributes: &Attributes) -> Self {
        let stored = attributes.get(NAME).and_then(|bytes| synod_codec::decode(bytes).ok());
        let text = attributes.get(EXPIRES_TEXT).map(|text| String::from_utf8_lossy(text).into());
        Self { expires_text: text, ..stored.unwrap_or_default() }
    }

    pub(crate) fn store(&self, attributes: &mut Attributes) -> S3Result {
        if self.user.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            > MAX_USER_BYTES
        {
            return Err(s3_error!(
                MetadataTooLarge,
                "the metadata of an object has at most 16 KiB"
            ));
        }
        // The fields of a form can have any text, and an object with such a header could not be read.
        let Self {
            content_type,
            content_encoding,
            content_language,
            content_disposition,
            cache_control,
            ..
        } = self;
        let mut values =
            [content_type, content_encoding, content_language, content_disposition, cache_control]
                .into_iter()
                .flatten();
        if values.any(|value| hyper::http::HeaderValue::try_from(value).is_err())
            || self.user.iter().any(|(name, _)| hyper::http::HeaderName::try_from(name).is_err())
        {
            return Err(s3_error!(InvalidArgument, "a field cannot be an HTTP header"));
        }

        attributes.remove(EXPIRES_TEXT);
        attributes.extend(self.expires_text.clone().map(|text| (EXPIRES_TEXT.into(), text.into())));
        attributes.remove(NAME);
        if *self != Self::default() {
            attributes.insert(NAME.into(), synod_codec::to_vec(self).into());
        }
        Ok(())
    }
}
