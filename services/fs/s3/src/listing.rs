//! Pages of keys and of uploads, in each of S3's forms.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use s3s::dto::{self, CommonPrefix, ETag, EncodingType, Initiator, Object, ObjectVersion};
use s3s::{S3Result, s3_error};
use synod_fs_client::objects::public::Action;
use synod_fs_client::objects::{MAX_PAGE, ObjectAnswer, ObjectQuery, Page, Summary};
use synod_fs_client::signature::escape_path;

use crate::api::{Call, Gateway, owner, timestamp};
use crate::error::unexpected;
use crate::uploads::{format_id, parse_id};

/// The memory of an entry with a usual key, in the master's answer and as XML.
const ENTRY_BYTES: usize = 2 << 10;

/// The parameters that all forms share.
struct Request {
    page: Page,
    is_encoded: bool,
}

/// A page. Its keys are encoded as the request asks.
#[derive(Default)]
struct Listed {
    objects: Vec<(String, Summary)>,
    prefixes: Vec<CommonPrefix>,
    /// The position after which the next page begins.
    next: Option<String>,
}

pub(crate) fn page_size(max: Option<i32>) -> S3Result<usize> {
    let max = max.map_or(Ok(MAX_PAGE), usize::try_from);
    max.map(|max| max.min(MAX_PAGE))
        .map_err(|_| s3_error!(InvalidArgument, "the size of a page must not be negative"))
}

/// Reads a `Request` from any input of a listing.
macro_rules! request {
    ($gateway:ident, $input:ident, $after:expr, $max:ident) => {
        Request {
            page: Page {
                bucket: $gateway.bucket(&$input.bucket)?,
                prefix: $input.prefix.clone().unwrap_or_default(),
                after: $after.unwrap_or_default(),
                delimiter: $input.delimiter.clone().unwrap_or_default(),
                max: page_size($input.$max)? as u16,
            },
            is_encoded: match $input.encoding_type.as_ref().map(EncodingType::as_str) {
                None => false,
                Some(EncodingType::URL) => true,
                Some(other) => return Err(s3_error!(InvalidArgument, "{other:?} is no encoding")),
            },
        }
    };
}

impl Request {
    fn encode(&self, text: String) -> String {
        if self.is_encoded { escape_path(&text) } else { text }
    }

    fn prefix(&self) -> Option<String> {
        Some(self.encode(self.page.prefix.clone()))
    }

    fn delimiter(&self) -> Option<String> {
        Some(self.encode(self.page.delimiter.clone())).filter(|delimiter| !delimiter.is_empty())
    }
}

fn object((key, summary): (String, Summary), has_owner: bool) -> Object {
    Object {
        key: Some(key),
        size: Some(summary.size as i64),
        e_tag: Some(ETag::Strong(summary.etag)),
        last_modified: Some(timestamp(summary.modified_ms)),
        owner: has_owner.then(|| owner(&summary.owner)),
        storage_class: Some(dto::ObjectStorageClass::from_static(
            dto::ObjectStorageClass::STANDARD,
        )),
        ..Object::default()
    }
}

impl Gateway {
    /// Waits for the memory of a listing. The router counts the XML before any other task of this thread
    /// runs, so the guard is needed only until the operation returns.
    pub(crate) async fn reserve_listing(&self, call: &Call, entries: usize) -> impl Sized + use<> {
        // The turns bound the error of the estimate, and leave room for the master's answers.
        let turn = self.listings.clone().acquire_owned().await;
        (turn, call.arrival.meter.buffers.reserve_input(entries * ENTRY_BYTES).await)
    }

    async fn list(&self, mut call: Call, request: &Request) -> S3Result<Listed> {
        let page = &request.page;
        self.may_list(&mut call, Action::List, &page.bucket, &page.prefix).await?;
        let _memory = self.reserve_listing(&call, page.max.into()).await;
        let answer = self.query(ObjectQuery::List(page.clone(), false)).await?;
        let ObjectAnswer::List(entries, next) = answer else { return Err(unexpected()) };
        if page.max == 0 {
            return Ok(Listed::default());
        }

        let mut listed = Listed { next, ..Listed::default() };
        for (key, summary) in entries {
            match summary {
                Some(summary) => listed.objects.push((request.encode(key), summary)),
                None => listed.prefixes.push(CommonPrefix { prefix: Some(request.encode(key)) }),
            }
        }
        Ok(listed)
    }

    pub(crate) async fn list_v1(
        &self,
        call: Call,
        input: dto::ListObjectsInput,
    ) -> S3Result<dto::ListObjectsOutput> {
        let request = request!(self, input, input.marker.clone(), max_keys);
        let Listed { objects, prefixes, next } = self.list(call, &request).await?;
        Ok(dto::ListObjectsOutput {
            name: Some(input.bucket),
            // Clients of this form do not decode the prefix.
            prefix: Some(request.page.prefix.clone()),
            marker: Some(request.encode(request.page.after.clone())),
            delimiter: request.delimiter(),
            max_keys: input.max_keys.or(Some(request.page.max.into())),
            encoding_type: input.encoding_type,
            is_truncated: Some(next.is_some()),
            next_marker: next.map(|next| request.encode(next)),
            contents: Some(objects.into_iter().map(|entry| object(entry, true)).collect()),
            common_prefixes: Some(prefixes),
            ..Default::default()
        })
    }

    pub(crate) async fn list_v2(
        &self,
        call: Call,
        input: dto::ListObjectsV2Input,
    ) -> S3Result<dto::ListObjectsV2Output> {
        let decode = |token: &String| {
            let position =
                URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            position.ok_or_else(|| {
                s3_error!(InvalidArgument, "the continuation token is not one of this server")
            })
        };
        let position = input.continuation_token.as_ref().map(decode).transpose()?;
        let request = request!(self, input, position.max(input.start_after.clone()), max_keys);
        let Listed { objects, prefixes, next } = self.list(call, &request).await?;
        let has_owner = input.fetch_owner == Some(true);
        Ok(dto::ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: request.prefix(),
            start_after: input.start_after.map(|after| request.encode(after)),
            continuation_token: input.continuation_token,
            delimiter: request.delimiter(),
            max_keys: input.max_keys.or(Some(request.page.max.into())),
            encoding_type: input.encoding_type,
            is_truncated: Some(next.is_some()),
            next_continuation_token: next.map(|next| URL_SAFE_NO_PAD.encode(next)),
            key_count: Some((objects.len() + prefixes.len()) as i32),
            contents: Some(objects.into_iter().map(|entry| object(entry, has_owner)).collect()),
            common_prefixes: Some(prefixes),
            ..Default::default()
        })
    }

    /// Each object has the one version `null`. Programs that empty a bucket use this form.
    pub(crate) async fn list_versions(
        &self,
        call: Call,
        input: dto::ListObjectVersionsInput,
    ) -> S3Result<dto::ListObjectVersionsOutput> {
        let request = request!(self, input, input.key_marker.clone(), max_keys);
        let Listed { objects, prefixes, next } = self.list(call, &request).await?;
        let version = |entry| {
            let Object { key, size, e_tag, last_modified, owner, .. } = object(entry, true);
            let storage_class = Some(dto::ObjectVersionStorageClass::from_static(
                dto::ObjectVersionStorageClass::STANDARD,
            ));
            let (version_id, is_latest) = (Some("null".into()), Some(true));
            ObjectVersion {
                key,
                size,
                e_tag,
                last_modified,
                owner,
                storage_class,
                version_id,
                is_latest,
                ..Default::default()
            }
        };
        Ok(dto::ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: request.prefix(),
            key_marker: Some(request.encode(request.page.after.clone())),
            delimiter: request.delimiter(),
            max_keys: input.max_keys.or(Some(request.page.max.into())),
            encoding_type: input.encoding_type,
            is_truncated: Some(next.is_some()),
            next_version_id_marker: next.as_ref().map(|_| "null".into()),
            next_key_marker: next.map(|next| request.encode(next)),
            versions: Some(objects.into_iter().map(version).collect()),
            common_prefixes: Some(prefixes),
            ..Default::default()
        })
    }

    pub(crate) async fn list_uploads(
        &self,
        mut call: Call,
        input: dto::ListMultipartUploadsInput,
    ) -> S3Result<dto::ListMultipartUploadsOutput> {
        let request = request!(self, input, input.key_marker.clone(), max_uploads);
        let Page { bucket, prefix, .. } = &request.page;
        self.may_list(&mut call, Action::ListUploads, bucket, prefix).await?;
        let _memory = self.reserve_listing(&call, request.page.max.into()).await;
        let after_id =
            input.upload_id_marker.as_deref().and_then(|id| parse_id(id).ok()).unwrap_or(u64::MAX);
        let answer = self.query(ObjectQuery::Uploads(request.page.clone(), after_id)).await?;
        let ObjectAnswer::Uploads(mut entries, has_more) = answer else {
            return Err(unexpected());
        };
        entries.truncate(request.page.max.into());

        let last = entries.last().filter(|_| has_more).cloned();
        let mut uploads = Vec::new();
        let mut prefixes = Vec::new();
        for (key, upload) in entries {
            let key = Some(request.encode(key));
            let Some(upload) = upload else {
                prefixes.push(CommonPrefix { prefix: key });
                continue;
            };
            uploads.push(dto::MultipartUpload {
                key,
                upload_id: Some(format_id(upload.id)),
                initiated: Some(timestamp(upload.started_ms)),
                initiator: Some(Initiator {
                    id: Some(upload.owner.clone()),
                    display_name: Some(upload.owner.clone()),
                }),
                owner: Some(owner(&upload.owner)),
                storage_class: Some(dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
                ..Default::default()
            });
        }
        Ok(dto::ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            prefix: request.prefix(),
            key_marker: Some(request.encode(request.page.after.clone())),
            upload_id_marker: input.upload_id_marker,
            delimiter: request.delimiter(),
            max_uploads: Some(request.page.max.into()),
            encoding_type: input.encoding_type,
            is_truncated: Some(last.is_some()),
            next_upload_id_marker: last
                .as_ref()
                .and_then(|(_, upload)| Some(format_id(upload.as_ref()?.id))),
            next_key_marker: last.map(|(key, _)| request.encode(key)),
            uploads: Some(uploads),
            common_prefixes: Some(prefixes),
            ..Default::default()
        })
    }
}
