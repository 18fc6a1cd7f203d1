//! Finds objects, and sends their contents.
//!
//! One query returns an object's attributes with the locations of its first chunks, or with its
//! contents if the master still has them.
//!
//! Next: `Client::query` in `client/src/client.rs` for the query, and `Reader` in
//! `client/src/read.rs` for the chunks.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use hyper::HeaderMap;
use hyper::header::{CACHE_CONTROL, CONTENT_RANGE, ETAG, EXPIRES, IF_RANGE, LAST_MODIFIED};
use s3s::dto::{self, ETag, ETagCondition, StreamingBlob, Timestamp, TimestampFormat};
use s3s::{S3ErrorCode, S3Result, s3_error};
use synod_fs_client::objects::public::{Acl, Action, Grants};
use synod_fs_client::objects::{Key, Object, ObjectAnswer, ObjectQuery, Summary};
use synod_fs_client::{Path, Reader};
use synod_http::{BufferCharge, Buffers};
use synod_rights::Kind;
use tokio::sync::OwnedSemaphorePermit;

use crate::access::Requester;
use crate::api::{Call, Gateway, seconds, timestamp};
use crate::checksums::{Sum, Sums, with_sum};
use crate::error::{no_key, precondition_failed, translate, unexpected};
use crate::exchange::Exchange;
use crate::listing::page_size;
use crate::metadata::Headers;
use crate::repair::{RESPONSE_EXPIRES, http_date};
use crate::tags;

/// The bytes that a reader holds ahead, and the most that it reads at a time while memory is short.
const AHEAD_BYTES: u64 = 5 << 20;
const SMALL_SPAN_BYTES: u64 = 256 << 10;
/// The bytes that a connection gets at a time. Each slice that it takes counts as progress.
const SLICE_BYTES: usize = 128 << 10;

/// The conditions of a read, or of the source of a copy.
pub(crate) struct Conditions {
    pub(crate) if_match: Option<ETagCondition>,
    pub(crate) if_none_match: Option<ETagCondition>,
    pub(crate) if_modified_since: Option<Timestamp>,
    pub(crate) if_unmodified_since: Option<Timestamp>,
}

impl Conditions {
    /// Returns `false` if the client has the object already. An entity tag overrides a time (RFC 9110, 13.2.2).
    pub(crate) fn check(&self, object: &Summary) -> S3Result<bool> {
        // The library reads the list `"a", "b"` as one tag, with the inner quotes in it.
        let matches = |condition: &ETagCondition| {
            condition
                .as_etag()
                .is_none_or(|list| list.value().split('"').any(|etag| etag == object.etag))
        };
        let is_newer = |time: &Timestamp| object.modified_ms / 1_000 > seconds(time);
        let is_unchanged = self
            .if_match
            .as_ref()
            .map(matches)
            .or(self.if_unmodified_since.as_ref().map(|time| !is_newer(time)));
        if is_unchanged == Some(false) {
            return Err(precondition_failed());
        }
        let differs = self.if_none_match.as_ref().map(|condition| !matches(condition));
        Ok(differs.or(self.if_modified_since.as_ref().map(is_newer)) != Some(false))
    }
}

/// Whether the header `If-Range`, if there is one, names this version of the object (RFC 9110, 13.1.5).
fn is_range_current(headers: &HeaderMap, object: &Summary) -> bool {
    let Some(validator) = headers.get(IF_RANGE) else { return true };
    let validator = validator.to_str().unwrap_or_default();
    match Timestamp::parse(TimestampFormat::HttpDate, validator) {
        Ok(time) => seconds(&time) == object.modified_ms / 1_000,
        Err(_) => validator.trim_matches('"') == object.etag,
    }
}

/// The part of an object that a request asks for.
struct Selection {
    range: Range<u64>,
    is_partial: bool,
    /// The checksum of exactly these bytes.
    sum: Option<Sum>,
    parts_count: Option<i32>,
}

fn select(input: &dto::GetObjectInput, object: &Object) -> S3Result<Selection> {
    let size = object.summary.size;
    let sums = Sums::of(&object.attributes);
    let whole =
        Selection { range: 0..size, is_partial: false, sum: sums.whole.clone(), parts_count: None };
    match (input.part_number, &input.range) {
        (None, None) => Ok(whole),
        // The end of an empty object is all of it, and no range can name that (RFC 9110, 14.1.1).
        (None, Some(dto::Range::Suffix { length: 1.. })) if size == 0 => Ok(whole),
        (None, Some(range)) => {
            let range =
                range.check(size).ok().filter(|range| !range.is_empty()).ok_or_else(|| {
                    let mut error =
                        s3_error!(InvalidRange, "The requested range is not satisfiable");
                    error.set_headers(HeaderMap::from_iter(
                        format!("bytes */{size}").try_into().map(|all| (CONTENT_RANGE, all)),
                    ));
                    error
                })?;
            Ok(Selection { range, is_partial: true, sum: None, ..whole })
        }
        (Some(number), None) => {
            let parts = sums.parts();
            if parts.is_empty() && number == 1 {
                return Ok(Selection { is_partial: size > 0, ..whole });
            }
            let index =
                usize::try_from(i64::from(number) - 1).ok().filter(|index| *index < parts.len());
            let index =
                index.ok_or_else(|| s3_error!(InvalidPart, "the object has no part {number}"))?;

            // The sizes come from an attribute, which any client of the file system can set. The
            // range is therefore cut to the object.
            let start =
                parts[..index].iter().fold(0, |start: u64, (size, _)| start.saturating_add(*size));
            let range = start.min(size)..start.saturating_add(parts[index].0).min(size);
            Ok(Selection {
                is_partial: !range.is_empty(),
                range,
                sum: parts[index].1.clone(),
                parts_count: Some(parts.len() as i32),
            })
        }
        (Some(_), Some(_)) => {
            Err(s3_error!(InvalidRequest, "a request has either a range or a part's number"))
        }
    }
}

fn slices(piece: S3Result<Bytes>) -> Vec<S3Result<Bytes>> {
    match piece {
        Ok(piece) => piece.chunks(SLICE_BYTES).map(|slice| Ok(piece.slice_ref(slice))).collect(),
        Err(error) => vec![Err(error)],
    }
}

/// The reading of a range of a file.
struct Download {
    reader: Reader,
    /// The range at whose start the reader pauses.
    rest: Range<u64>,
    /// The buffers that count the pieces. A copy has none: the upload that it feeds waits for them.
    buffers: Option<Buffers>,
    /// The memory for reading ahead.
    share: Option<(OwnedSemaphorePermit, Option<BufferCharge>)>,
}

impl Download {
    async fn next(&mut self) -> S3Result<Option<Bytes>> {
        let mut reserved: Option<BufferCharge> = None;
        loop {
            let working = self.buffers.as_ref().map(Buffers::working);
            if let Some(piece) = self.reader.next().await.map_err(translate)? {
                return Ok(Some(match (reserved, &self.buffers) {
                    (Some(charge), _) => charge.attach(piece),
                    (None, Some(buffers)) => buffers.hold(piece),
                    (None, None) => piece,
                }));
            }
            // The memory that the next span waits for may be a piece that this client has not read.
            drop(working);
            if self.rest.is_empty() {
                return Ok(None);
            }

            // A download with a share reads all the rest, a few pieces ahead. Any other reads one
            // small span at a time, in memory that it reserves first.
            let end = if self.share.is_some() {
                self.rest.end
            } else {
                self.rest.end.min(self.rest.start + SMALL_SPAN_BYTES)
            };
            if let (None, Some(buffers)) = (&self.share, &self.buffers) {
                reserved = Some(buffers.reserve((end - self.rest.start) as usize).await);
            }
            self.reader.pause_at(end);
            self.rest.start = end;
        }
    }
}

impl Gateway {
    /// An object that the requester may read, and whether that is because it is public.
    pub(crate) async fn find(
        &self,
        call: &mut Call,
        key: &Key,
        with_contents: bool,
    ) -> S3Result<(Box<Object>, bool)> {
        let has_right = call.requester.has(Kind::Read, &key.bucket, &format!("{}/", key.name));

        // The query comes before any denial, because its answer shows whether the object is public.
        // A missing bucket is reported last, so that only a requester with the right learns of it.
        let found = match self.query(ObjectQuery::Get(key.clone(), with_contents)).await {
            Ok(ObjectAnswer::Get(bucket, object)) => Ok((bucket, object)),
            Ok(_) => return Err(unexpected()),
            Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => Err(error),
            Err(error) => return Err(error),
        };
        let is_public = || {
            found.as_ref().is_ok_and(|(bucket, object)| {
                let own = object.as_ref().and_then(|object| Acl::of(&object.attributes));
                let grants = Grants::of(&key.bucket, bucket);
                let allows = |action| grants.decide(action, &key.name, own).is_some();
                // As at Amazon, a requester who may list a key also learns that it is missing.
                allows(Action::Get) || object.is_none() && allows(Action::List)
            })
        };
        if !has_right && !is_public() {
            call.requester.may_use(Kind::Read, key)?;
        }
        let (_, object) = found?;
        Ok((object.ok_or_else(no_key)?, !has_right))
    }

    pub(crate) async fn contents(
        &self,
        object: Object,
        range: Range<u64>,
        buffers: Option<Buffers>,
    ) -> S3Result<impl Stream<Item = S3Result<Bytes>> + Unpin + use<>> {
        assert!(range.end <= object.summary.size, "the caller has cut the range to the object");

        // The contents of a small new object came with the master's answer.
        let opened = object.opened;
        if opened.contents.is_some() || range.is_empty() {
            let bytes =
                opened.contents.map(|bytes| bytes.slice(range.start as usize..range.end as usize));
            let hold = |bytes| match &buffers {
                Some(buffers) => buffers.hold(bytes),
                None => bytes,
            };
            return Ok(stream::iter(bytes.map(hold).map(Ok)).left_stream());
        }

        // The pin keeps the chunks of a long download, even if the object is replaced and purged
        // meanwhile.
        let length = range.end - range.start;
        let file =
            self.client.file(&Path::root(), &opened.stat).map_err(translate)?.pinned(length).await;
        let take_share = || {
            let bytes = AHEAD_BYTES.min(length) as u32;
            let permit = self.memory.clone().try_acquire_many_owned(bytes).ok()?;
            let Some(buffers) = &buffers else { return Some((permit, None)) };
            Some((permit, Some(buffers.try_reserve(bytes as usize)?)))
        };
        let share = (length > SMALL_SPAN_BYTES).then(take_share).flatten();
        let mut reader = file.unmixed().reader_of(opened.chunks, range.clone());
        reader.pause_at(range.start);
        let download = Download { reader, rest: range, buffers, share };
        let pieces = stream::try_unfold(download, async |mut download| {
            Ok(download.next().await?.map(|piece| (piece, download)))
        });
        Ok(Box::pin(pieces).right_stream())
    }

    pub(crate) async fn get(
        &self,
        mut call: Call,
        mut input: dto::GetObjectInput,
    ) -> S3Result<dto::GetObjectOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let (object, is_public) = self.find(&mut call, &key, true).await?;
        // A client that resumes the download of a replaced object must get all of the new one.
        input.range.take_if(|_| !is_range_current(&call.headers, &object.summary));
        let (mut output, range) = answer(input, &object, &call.arrival.exchange)?;

        // A failure to read the first piece can still get a status of its own.
        let buffers = call.arrival.meter.buffers.clone();
        let mut pieces = self.contents(*object, range, Some(buffers.clone())).await?;
        let first = pieces.next().await.transpose()?;

        // The right to read is checked again for each piece, so that a revocation ends a download.
        // A public object was read without such a right.
        let mut requester = call.requester;
        if is_public {
            requester = Requester::Configured;
        }
        // An error breaks the connection, so that a part cannot pass for the whole.
        let checked = stream::iter(first.map(Ok)).chain(pieces).map(move |piece| {
            requester.may_use(Kind::Read, &key)?;
            piece
        });
        // A connection without progress is closed when memory is short, and a piece can take long.
        let frames = checked.flat_map(|piece| stream::iter(slices(piece))).map(move |slice| {
            buffers.progress();
            slice.map(hyper::body::Frame::data)
        });
        output.body = Some(StreamingBlob::from(s3s::Body::http_body_unsync(
            http_body_util::StreamBody::new(frames),
        )));
        Ok(output)
    }

    pub(crate) async fn head(
        &self,
        mut call: Call,
        input: dto::HeadObjectInput,
    ) -> S3Result<dto::HeadObjectOutput> {
        let (object, _) =
            self.find(&mut call, &self.key(&input.bucket, &input.key)?, false).await?;
        let dto::HeadObjectInput {
            checksum_mode,
            if_match,
            if_modified_since,
            if_none_match,
            if_unmodified_since,
            part_number,
            range,
            response_cache_control,
            response_expires,
            ..
        } = input;
        let as_get = dto::GetObjectInput {
            checksum_mode,
            if_match,
            if_modified_since,
            if_none_match,
            if_unmodified_since,
            part_number,
            range,
            response_cache_control,
            response_expires,
            ..Default::default()
        };
        let (output, _) = answer(as_get, &object, &call.arrival.exchange)?;
        if let Some(count) = output.tag_count {
            call.arrival.exchange.reply(s3s::header::X_AMZ_TAGGING_COUNT, &count.to_string());
        }
        Ok(dto::HeadObjectOutput {
            accept_ranges: output.accept_ranges,
            cache_control: output.cache_control,
            checksum_crc32: output.checksum_crc32,
            checksum_crc32c: output.checksum_crc32c,
            checksum_crc64nvme: output.checksum_crc64nvme,
            checksum_sha1: output.checksum_sha1,
            checksum_sha256: output.checksum_sha256,
            checksum_type: output.checksum_type,
            content_disposition: input.response_content_disposition.or(output.content_disposition),
            content_encoding: input.response_content_encoding.or(output.content_encoding),
            content_language: input.response_content_language.or(output.content_language),
            content_length: output.content_length,
            content_range: output.content_range,
            content_type: input.response_content_type.or(output.content_type),
            e_tag: output.e_tag,
            expires: output.expires,
            last_modified: output.last_modified,
            metadata: output.metadata,
            parts_count: output.parts_count,
            ..Default::default()
        })
    }

    pub(crate) async fn describe(
        &self,
        mut call: Call,
        input: dto::GetObjectAttributesInput,
    ) -> S3Result<dto::GetObjectAttributesOutput> {
        let (object, _) =
            self.find(&mut call, &self.key(&input.bucket, &input.key)?, false).await?;
        let asks = |name: &str| {
            input
                .object_attributes
                .iter()
                .any(|names| names.as_str().split(',').any(|other| other.trim() == name))
        };
        let sums = Sums::of(&object.attributes);

        let parts = sums.parts();
        let max = page_size(input.max_parts)?;
        let marker = input.part_number_marker.unwrap_or(0).max(0);
        let describe = |(number, (size, sum)): (i32, &(u64, Option<Sum>))| {
            with_sum!(
                sum,
                dto::ObjectPart {
                    part_number: Some(number),
                    size: Some(*size as i64),
                    ..Default::default()
                }
            )
        };
        let page = Vec::from_iter((1..).zip(&parts).skip(marker as usize).take(max).map(describe));
        let last = page.last().and_then(|part| part.part_number);
        let object_parts = dto::GetObjectAttributesParts {
            total_parts_count: Some(parts.len() as i32),
            max_parts: Some(max as i32),
            part_number_marker: Some(marker),
            next_part_number_marker: last,
            is_truncated: Some(last.is_some_and(|last| (last as usize) < parts.len())),
            parts: Some(page),
        };

        let checksum = |sum: &Sum| {
            with_sum!(
                Some(sum),
                dto::Checksum { checksum_type: Some(sum.kind()), ..Default::default() }
            )
        };
        Ok(dto::GetObjectAttributesOutput {
            checksum: sums.whole.as_ref().filter(|_| asks("Checksum")).map(checksum),
            e_tag: asks("ETag").then(|| ETag::Strong(object.summary.etag.clone())),
            object_parts: (asks("ObjectParts") && !parts.is_empty()).then_some(object_parts),
            object_size: asks("ObjectSize").then_some(object.summary.size as i64),
            storage_class: asks("StorageClass")
                .then(|| dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
            last_modified: Some(timestamp(object.summary.modified_ms)),
            ..Default::default()
        })
    }
}

/// The response to a read without its body, and the range that the body has.
fn answer(
    input: dto::GetObjectInput,
    object: &Object,
    exchange: &Exchange,
) -> S3Result<(dto::GetObjectOutput, Range<u64>)> {
    let selection = select(&input, object);
    let dto::GetObjectInput {
        if_match,
        if_none_match,
        if_modified_since,
        if_unmodified_since,
        checksum_mode,
        ..
    } = input;
    let headers = Headers::of(&object.attributes);
    let etag = ETag::Strong(object.summary.etag.clone());
    let last_modified = timestamp(object.summary.modified_ms);
    let cache_control = input.response_cache_control.or(headers.cache_control);
    let (expires, expires_text) = match input.response_expires {
        Some(time) => (Some(time), exchange.originals.get(RESPONSE_EXPIRES)),
        None => {
            let time = headers.expires_s.map(|time_s| timestamp(time_s.saturating_mul(1_000)));
            (time, headers.expires_text)
        }
    };
    if let Some(text) = &expires_text {
        exchange.reply(EXPIRES, text);
    }

    if !(Conditions { if_match, if_none_match, if_modified_since, if_unmodified_since })
        .check(&object.summary)?
    {
        // A cache renews its copy with these headers (RFC 9110, 15.4.5).
        let renewing = [
            (ETAG, Some(format!("\"{}\"", etag.value()))),
            (LAST_MODIFIED, http_date(&last_modified)),
            (CACHE_CONTROL, cache_control),
            (EXPIRES, expires.as_ref().and_then(http_date)),
        ];
        let given =
            renewing.into_iter().filter_map(|(name, text)| Some((name, text?.parse().ok()?)));
        let mut unchanged = s3_error!(NotModified, "Not Modified");
        unchanged.set_headers(given.collect());
        return Err(unchanged);
    }

    let Selection { range, is_partial, sum, parts_count } = selection?;
    let sum = sum.filter(|_| checksum_mode.is_some());
    let output = dto::GetObjectOutput {
        accept_ranges: Some("bytes".into()),
        cache_control,
        checksum_type: sum
            .as_ref()
            .and(Sums::of(&object.attributes).whole)
            .map(|whole| whole.kind()),
        content_disposition: headers.content_disposition,
        content_encoding: headers.content_encoding,
        content_language: headers.content_language,
        content_length: Some((range.end - range.start) as i64),
        content_range: is_partial
            .then(|| format!("bytes {}-{}/{}", range.start, range.end - 1, object.summary.size)),
        content_type: headers.content_type.or(Some("binary/octet-stream".into())),
        e_tag: Some(etag),
        expires,
        last_modified: Some(last_modified),
        metadata: Some(headers.user.into_iter().collect()),
        parts_count,
        tag_count: Some(tags::decode(object.summary.tags.as_ref()).len() as i32)
            .filter(|count| *count > 0),
        ..Default::default()
    };
    Ok((with_sum!(&sum, output), range))
}
