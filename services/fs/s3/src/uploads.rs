//! Multipart uploads.

use std::ops::Range;

use s3s::dto::{self, ChecksumAlgorithm, CompletedPart, ETag, Initiator};
use s3s::{S3ErrorCode, S3Result, s3_error};
use synod_fs_client::inode::InodeError;
use synod_fs_client::objects::{
    ACL, Attributes, Body, ETAG, Key, ObjectAnswer, ObjectOp, ObjectQuery, SOURCE_MODE, StoredPart,
    Upload,
};
use synod_rights::Kind;

use crate::api::{Call, Gateway, owner, timestamp};
use crate::checksums::{Sum, Sums, claimed, joined_etag, with_sum};
use crate::claims::Claims;
use crate::error::{CommitError, translate, unexpected};
use crate::listing::page_size;
use crate::metadata::headers;
use crate::receive::{Contents, Received, body_of};
use crate::write::{first_attributes, source_conditions};
use crate::{acl, tags};

/// Amazon's limits: the highest number of a part, and the least size of all parts but the last.
pub(crate) const MAX_PARTS: usize = 10_000;
const MIN_PART_BYTES: u64 = 5 << 20;

/// The first letter of an upload's id. Some clients take an id of decimal digits for a number, and
/// lose its leading zeros. The letter is no hexadecimal digit, so older ids without it remain valid.
const ID_PREFIX: char = 'u';

pub(crate) fn format_id(id: u64) -> String {
    format!("{ID_PREFIX}{id:016x}")
}

pub(crate) fn parse_id(text: &str) -> S3Result<u64> {
    let digits = text.strip_prefix(ID_PREFIX).unwrap_or(text);
    u64::from_str_radix(digits, 16).map_err(|_| translate(InodeError::NoUpload.into()))
}

fn part_number(number: i32) -> S3Result<u16> {
    let number =
        u16::try_from(number).ok().filter(|number| (1..=MAX_PARTS).contains(&usize::from(*number)));
    number
        .ok_or_else(|| s3_error!(InvalidArgument, "the number of a part is from 1 to {MAX_PARTS}"))
}

fn etag_of(attributes: &Attributes) -> String {
    attributes.get(ETAG).map(|etag| String::from_utf8_lossy(etag).into()).unwrap_or_default()
}

fn copied_range(header: Option<&str>, size: u64) -> S3Result<Range<u64>> {
    match header.map(dto::Range::parse) {
        None => Ok(0..size),
        Some(Ok(dto::Range::Int { first, last: Some(last) })) if last < size => Ok(first..last + 1),
        Some(Ok(dto::Range::Int { last: Some(_), .. })) => {
            Err(s3_error!(InvalidRange, "the source has {size} bytes"))
        }
        Some(_) => Err(s3_error!(InvalidArgument, "the range of a copy is bytes=FIRST-LAST")),
    }
}

/// The stored parts that a completion names.
fn choose<'a>(stored: &'a [StoredPart], named: &[CompletedPart]) -> S3Result<Vec<&'a StoredPart>> {
    if !named.is_sorted_by(|one, next| one.part_number < next.part_number) {
        return Err(s3_error!(InvalidPartOrder, "the parts must be in the order of their numbers"));
    }
    let find = |named: &CompletedPart| {
        let number = named.part_number.unwrap_or(0);
        let found = stored
            .binary_search_by_key(&number, |part| part.number.into())
            .ok()
            .map(|index| &stored[index]);
        let is_same = |part: &&StoredPart| {
            let sum = Sums::of(&part.attributes).whole;
            named.e_tag.as_ref().is_some_and(|etag| etag.value() == etag_of(&part.attributes))
                && claimed!(named)
                    .iter()
                    .all(|(_, text)| sum.as_ref().is_some_and(|sum| sum.matches(text)))
        };
        found.filter(is_same).ok_or_else(|| {
            s3_error!(
                InvalidPart,
                "part {number} is missing, or has another entity tag or checksum"
            )
        })
    };
    let parts: Vec<&StoredPart> = named.iter().map(find).collect::<S3Result<_>>()?;
    match parts.iter().rev().skip(1).find(|part| part.size < MIN_PART_BYTES) {
        Some(part) => {
            Err(s3_error!(EntityTooSmall, "part {} is below 5 MiB, and not the last", part.number))
        }
        None => Ok(parts),
    }
}

impl Gateway {
    /// An upload that the requester may write to.
    async fn upload(
        &self,
        call: &mut Call,
        key: &Key,
        id: &str,
        with_parts: bool,
    ) -> S3Result<(Upload, Vec<StoredPart>)> {
        call.requester.may_use(Kind::Write, key)?;
        match self.query(ObjectQuery::Upload(key.clone(), parse_id(id)?, with_parts)).await? {
            ObjectAnswer::Upload(upload, parts) => Ok((upload, parts)),
            _ => Err(unexpected()),
        }
    }

    pub(crate) async fn begin_upload(
        &self,
        mut call: Call,
        mut input: dto::CreateMultipartUploadInput,
    ) -> S3Result<dto::CreateMultipartUploadOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let mut attributes = first_attributes(&mut call, &key, input.acl.as_ref())?;
        headers!(input, call).store(&mut attributes)?;
        tags::store(input.tagging.as_deref(), &mut attributes)?;
        let planned =
            Sum::planned(input.checksum_algorithm.as_ref(), input.checksum_type.as_ref())?;
        Sums::single(planned.clone()).store(&mut attributes);

        let begun =
            self.perform(ObjectOp::BeginUpload(key, call.requester.name(), attributes)).await?;
        Ok(dto::CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(format_id(begun.number)),
            checksum_algorithm: input.checksum_algorithm,
            checksum_type: planned.as_ref().map(Sum::kind),
            ..Default::default()
        })
    }

    pub(crate) async fn put_part(
        &self,
        mut call: Call,
        input: dto::UploadPartInput,
    ) -> S3Result<dto::UploadPartOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let number = part_number(input.part_number)?;
        let (upload, _) = self.upload(&mut call, &key, &input.upload_id, false).await?;
        let mut claims = Claims::new(
            &call,
            input.content_length,
            input.content_md5.as_deref(),
            input.checksum_algorithm.as_ref(),
            claimed!(input),
        )?;
        if let Some(Sum { algorithm, .. }) = Sums::of(&upload.attributes).whole
            && *claims.algorithm.get_or_insert(algorithm) != algorithm
        {
            return Err(s3_error!(
                InvalidRequest,
                "the upload began with the checksum {}",
                algorithm.name()
            ));
        }

        let received = self.receive(&call, &key, body_of(input.body), &claims).await?;
        let (etag, sum) =
            self.add_part(&mut call, key, upload.id, number, received, Attributes::new()).await?;
        Ok(with_sum!(&sum, dto::UploadPartOutput { e_tag: Some(etag), ..Default::default() }))
    }

    /// Copies the bytes, since the part needs their digests.
    pub(crate) async fn copy_part(
        &self,
        mut call: Call,
        mut input: dto::UploadPartCopyInput,
    ) -> S3Result<dto::UploadPartCopyOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let number = part_number(input.part_number)?;
        let (upload, _) = self.upload(&mut call, &key, &input.upload_id, false).await?;
        let conditions = source_conditions!(input);
        let (_, object) = self.source(&mut call, &input.copy_source, &conditions).await?;
        let range = copied_range(input.copy_source_range.as_deref(), object.summary.size)?;
        let mut claims = Claims::default();
        claims.length = Some(range.end - range.start);
        claims.algorithm = Sums::of(&upload.attributes).whole.map(|sum| sum.algorithm);

        let mut inherited = acl::inherited(&object.attributes);
        inherited.insert(SOURCE_MODE.into(), object.opened.stat.mode.to_le_bytes().to_vec().into());
        let contents = self.contents(*object, range, None).await?;
        let received = self.receive(&call, &key, contents, &claims).await?;
        let (etag, sum) =
            self.add_part(&mut call, key, upload.id, number, received, inherited).await?;
        let last_modified = Some(timestamp(synod_io::clock::now_ms()));
        let result = with_sum!(
            &sum,
            dto::CopyPartResult { e_tag: Some(etag), last_modified, ..Default::default() }
        );
        Ok(dto::UploadPartCopyOutput { copy_part_result: Some(result), ..Default::default() })
    }

    async fn add_part(
        &self,
        call: &mut Call,
        key: Key,
        upload: u64,
        number: u16,
        received: Received,
        mut attributes: Attributes,
    ) -> S3Result<(ETag, Option<Sum>)> {
        let Received { contents, etag, sum } = received;
        attributes.insert(ETAG.into(), etag.clone().into());
        Sums::single(sum.clone()).store(&mut attributes);

        // A short first part can only become a whole object. Any other may be joined to earlier
        // parts, and the sources of a composite chunk must have holders.
        let contents = match contents {
            Contents::Small(bytes) if number == 1 => {
                Contents::Draft(self.packed_draft(&key, bytes).await?)
            }
            contents => contents,
        };
        let op = |_: &Call, draft| {
            Ok(ObjectOp::PutPart(key.clone(), upload, number, draft, attributes.clone()))
        };
        self.perform_with(call, &key, contents, op).await?;
        Ok((ETag::Strong(etag), sum))
    }

    pub(crate) async fn complete_upload(
        &self,
        mut call: Call,
        input: dto::CompleteMultipartUploadInput,
    ) -> S3Result<dto::CompleteMultipartUploadOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let attributes = match self.join(&mut call, &key, &input).await {
            // A client that has got no answer repeats its request.
            Err(error) if *error.code() == S3ErrorCode::NoSuchUpload => {
                let answer = self.query(ObjectQuery::Get(key, false)).await?;
                let ObjectAnswer::Get(_, Some(object)) = answer else { return Err(error) };
                let is_same =
                    Sums::of(&object.attributes).upload == Some(parse_id(&input.upload_id)?);
                is_same.then_some(object.attributes).ok_or(error)?
            }
            attributes => attributes?,
        };
        let sum = Sums::of(&attributes).whole;
        let output = dto::CompleteMultipartUploadOutput {
            location: Some(call.arrival.exchange.url()),
            bucket: Some(input.bucket),
            key: Some(input.key),
            e_tag: Some(ETag::Strong(etag_of(&attributes))),
            checksum_type: sum.as_ref().map(Sum::kind),
            ..Default::default()
        };
        Ok(with_sum!(&sum, output))
    }

    /// Makes the object of an upload, and returns its attributes.
    async fn join(
        &self,
        call: &mut Call,
        key: &Key,
        input: &dto::CompleteMultipartUploadInput,
    ) -> S3Result<Attributes> {
        let named = input
            .multipart_upload
            .as_ref()
            .and_then(|upload| upload.parts.as_deref())
            .unwrap_or_default();
        if named.is_empty() {
            return Err(s3_error!(MalformedXML, "the request names no part"));
        }
        let (Upload { id, mut attributes, .. }, stored) =
            self.upload(call, key, &input.upload_id, true).await?;
        let parts = choose(&stored, named)?;
        if input
            .mpu_object_size
            .is_some_and(|size| size as u64 != parts.iter().map(|part| part.size).sum::<u64>())
        {
            return Err(s3_error!(InvalidRequest, "the parts do not have the stated size"));
        }

        let value = |part: &StoredPart| {
            Sums::of(&part.attributes).whole.map(|sum| sum.value).unwrap_or_default()
        };
        let values = Vec::from_iter(parts.iter().map(|part| (part.size, value(part))));
        let whole = Sums::of(&attributes).whole.map(|planned| planned.join(&values));
        if !claimed!(input)
            .iter()
            .all(|(_, text)| whole.as_ref().is_some_and(|sum| sum.matches(text)))
        {
            return Err(s3_error!(
                BadDigest,
                "the parts do not match the checksum, or the upload began without one"
            ));
        }
        Sums::joined(whole, id, values).store(&mut attributes);
        let etags = Vec::from_iter(parts.iter().map(|part| etag_of(&part.attributes)));
        attributes.insert(ETAG.into(), joined_etag(&etags).into());
        // Clients copy a large object in parts. The result is private if a small copy would be.
        if !attributes.contains_key(ACL) {
            attributes.extend(parts.iter().flat_map(|part| acl::inherited(&part.attributes)));
        }

        // Each part is named with its inode, so the master notices one that was replaced after the
        // digests above were joined.
        let body = Body::Parts(id, parts.iter().map(|part| (part.number, part.id)).collect());
        match self.commit(call, key, body, &attributes).await {
            Ok(_) => Ok(attributes),
            Err(CommitError::Stale) => {
                Err(s3_error!(InvalidPart, "a part has just been sent again"))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn abort_upload(
        &self,
        mut call: Call,
        input: dto::AbortMultipartUploadInput,
    ) -> S3Result<dto::AbortMultipartUploadOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        call.requester.may_use(Kind::Write, &key)?;
        self.perform(ObjectOp::AbortUpload(key, parse_id(&input.upload_id)?)).await?;
        Ok(dto::AbortMultipartUploadOutput::default())
    }

    pub(crate) async fn parts(
        &self,
        mut call: Call,
        input: dto::ListPartsInput,
    ) -> S3Result<dto::ListPartsOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let max = page_size(input.max_parts)?;
        let _memory = self.reserve_listing(&call, synod_fs_client::objects::MAX_PAGE).await;
        let (upload, mut parts) = self.upload(&mut call, &key, &input.upload_id, true).await?;
        parts.retain(|part| Some(part.number.into()) > input.part_number_marker);
        let describe = |part: &StoredPart| {
            let listed = dto::Part {
                part_number: Some(part.number.into()),
                size: Some(part.size as i64),
                e_tag: Some(ETag::Strong(etag_of(&part.attributes))),
                last_modified: Some(timestamp(part.modified_ms)),
                ..Default::default()
            };
            with_sum!(&Sums::of(&part.attributes).whole, listed)
        };
        let page = Vec::from_iter(parts.iter().take(max).map(describe));
        let planned = Sums::of(&upload.attributes).whole;
        Ok(dto::ListPartsOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(input.upload_id),
            initiator: Some(Initiator {
                id: Some(upload.owner.clone()),
                display_name: Some(upload.owner.clone()),
            }),
            owner: Some(owner(&upload.owner)),
            storage_class: Some(dto::StorageClass::from_static(dto::StorageClass::STANDARD)),
            checksum_algorithm: planned
                .as_ref()
                .map(|sum| ChecksumAlgorithm::from_static(sum.algorithm.name())),
            checksum_type: planned.as_ref().map(Sum::kind),
            max_parts: Some(max as i32),
            part_number_marker: input.part_number_marker.or(Some(0)),
            next_part_number_marker: page.last().and_then(|part| part.part_number),
            is_truncated: Some(parts.len() > max),
            parts: Some(page),
            ..Default::default()
        })
    }
}
