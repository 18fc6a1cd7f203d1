//! Stores, copies and removes objects. Each change is one command, with its conditions.
//!
//! Start at `put`. It receives the contents, and then gives them their key in one command. Contents
//! with a stated length of up to 64 KiB (`MAX_CONTENTS_BYTES`) travel in that command, if the master
//! has room. Others are first written to a draft, a file without a name, so no reader sees a part of
//! an object.
//!
//! Next: `receive.rs` for the contents, and `Client::perform` in `client/src/inodes.rs` for the
//! command.

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::header::{IF_MATCH, IF_NONE_MATCH};
use s3s::dto::{self, CopySource, ETag, ETagCondition, Timestamp};
use s3s::{S3Result, s3_error};
use synod_fs_client::inode::{Op, Stat};
use synod_fs_client::objects::public::Acl;
use synod_fs_client::objects::{
    Attributes, Body, Condition, ETAG, Key, MAX_KEY_BYTES, MAX_PAGE, Object, ObjectAnswer,
    ObjectOp, ObjectQuery, Put, TAGS,
};
use synod_fs_client::working::is_reserved_key;
use synod_rights::Kind;

use crate::access::Requester;
use crate::api::{Call, Gateway, seconds, timestamp};
use crate::checksums::{Algorithm, Hasher, Sum, Sums, claimed, with_sum};
use crate::claims::Claims;
use crate::error::{CommitError, precondition_failed, unexpected};
use crate::metadata::{Headers, headers};
use crate::read::Conditions;
use crate::receive::{Contents, Received, body_of};
use crate::screen::unsupported;
use crate::{acl, forms, tags};

/// Objects of one request that are removed at a time.
pub(crate) const PARALLEL: usize = 32;
/// Maximum attempts to copy an object that other clients keep changing.
const MAX_COPY_ATTEMPTS: usize = 32;

/// The conditions in the headers of a write.
pub(crate) fn conditions(call: &Call) -> S3Result<Vec<Condition>> {
    let mut conditions = Vec::new();
    for (name, value) in &call.headers {
        if ![IF_MATCH, IF_NONE_MATCH].contains(name) || value.is_empty() {
            continue;
        }
        let condition = ETagCondition::parse_http_header(value.as_bytes());
        let etag = condition
            .map_err(|_| s3_error!(InvalidArgument, "{name} has no entity tag"))?
            .into_etag();
        // The library reads the list `"a", "b"` as one tag, with the inner quotes in it.
        if etag.as_ref().is_some_and(|etag| etag.value().contains('"')) {
            return Err(s3_error!(InvalidArgument, "{name} of a write takes one entity tag"));
        }
        conditions.push(match (name == IF_MATCH, etag.map(ETag::into_value)) {
            (true, None) => Condition::Exists,
            (true, Some(etag)) => Condition::Has(etag),
            (false, None) => Condition::Absent,
            (false, Some(etag)) => Condition::Lacks(etag),
        });
    }
    Ok(conditions)
}

fn put_op(call: &Call, key: &Key, body: Body, attributes: &Attributes) -> S3Result<ObjectOp> {
    // The master checks the conditions as it applies the put. A check here would race with other
    // writers.
    let put = Put {
        key: key.clone(),
        body,
        owner: call.requester.name(),
        attributes: attributes.clone(),
        conditions: conditions(call)?,
    };
    Ok(ObjectOp::Put(put.into()))
}

/// Checks the right to make an object with this ACL, and returns its first attributes.
pub(crate) fn first_attributes(
    call: &mut Call,
    key: &Key,
    acl: Option<&dto::ObjectCannedACL>,
) -> S3Result<Attributes> {
    call.requester.may_use(Kind::Write, key)?;
    // The library checks the key in a URL, but not that in a form.
    if key.name.len() > MAX_KEY_BYTES {
        return Err(s3_error!(KeyTooLongError, "a key has at most {MAX_KEY_BYTES} bytes"));
    }
    if is_reserved_key(&key.name) {
        return Err(s3_error!(
            InvalidArgument,
            "the key has a name that is reserved for synod's working files"
        ));
    }
    let acl = acl.map(|acl| acl::named(acl.as_str())).transpose()?;
    if let Some(acl) = acl.filter(|acl| *acl != Acl::Private) {
        call.requester.may_publish(key)?;
        acl::audit(call, key, acl);
    }
    Ok(acl::attributes(acl))
}

/// The conditions on the source of a copy.
macro_rules! source_conditions {
    ($input:ident) => {
        $crate::read::Conditions {
            if_match: $input.copy_source_if_match.take(),
            if_none_match: $input.copy_source_if_none_match.take(),
            if_modified_since: $input.copy_source_if_modified_since.take(),
            if_unmodified_since: $input.copy_source_if_unmodified_since.take(),
        }
    };
}

pub(crate) use source_conditions;

/// Whether a directive asks for the request's values in place of the source's.
fn replaces(directive: Option<&str>) -> S3Result<bool> {
    match directive {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(other) => {
            Err(s3_error!(InvalidArgument, "a directive is COPY or REPLACE, not {other:?}"))
        }
    }
}

impl Gateway {
    /// Gives an object its key.
    pub(crate) async fn commit(
        &self,
        call: &mut Call,
        key: &Key,
        body: Body,
        attributes: &Attributes,
    ) -> Result<Stat, CommitError> {
        // An upload can take long, and the right to write may have been withdrawn meanwhile.
        self.may_still_write(&mut call.requester, key).await?;

        let op = put_op(call, key, body, attributes)?;
        let outcome = self.client.perform(Op::Object(op.into())).await?;
        Ok(outcome.stats.into_iter().next().ok_or_else(unexpected)?)
    }

    pub(crate) async fn put(
        &self,
        mut call: Call,
        mut input: dto::PutObjectInput,
    ) -> S3Result<dto::PutObjectOutput> {
        // The headers are checked before the body is read, so that a refusal costs no upload.
        forms::complete(&call.arrival.form, &mut input)?;
        let key = self.key(&input.bucket, &input.key)?;
        let mut attributes = first_attributes(&mut call, &key, input.acl.as_ref())?;
        headers!(input, call).store(&mut attributes)?;
        tags::store(input.tagging.as_deref(), &mut attributes)?;
        tags::store_xml(call.arrival.form.get("tagging").map(String::as_str), &mut attributes)?;
        let claims = Claims::new(
            &call,
            input.content_length,
            input.content_md5.as_deref(),
            input.checksum_algorithm.as_ref(),
            claimed!(input),
        )?;

        let Received { contents, etag, sum } =
            self.receive(&call, &key, body_of(input.body), &claims).await?;

        // The digests are stored in the same command as the contents, so they always match.
        attributes.insert(ETAG.into(), etag.clone().into());
        Sums::single(sum.clone()).store(&mut attributes);
        self.store(&mut call, &key, contents, &attributes).await?;
        call.arrival.exchange.stored(&input.bucket, &input.key, &etag);

        let checksum_type = sum.as_ref().map(Sum::kind);
        Ok(with_sum!(
            &sum,
            dto::PutObjectOutput {
                e_tag: Some(ETag::Strong(etag)),
                checksum_type,
                ..Default::default()
            }
        ))
    }

    /// Stores contents under a key. They are durable when this returns.
    async fn store(
        &self,
        call: &mut Call,
        key: &Key,
        contents: Contents,
        attributes: &Attributes,
    ) -> S3Result {
        // Small contents take one command, and become durable with the log. The master keeps them
        // in memory until it packs them into a chunk, so its room for them is limited.
        if let Contents::Small(bytes) = &contents {
            let body = Body::Bytes(self.settings.layout(), bytes.clone());
            match self.commit(call, key, body, attributes).await {
                Ok(_) => return Ok(()),
                Err(CommitError::NoRoom) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let op = |call: &Call, draft| put_op(call, key, Body::Draft(draft), attributes);
        self.perform_with(call, key, contents, op).await?;
        Ok(())
    }

    /// The source of a copy, if the requester may read it and its conditions hold.
    pub(crate) async fn source(
        &self,
        call: &mut Call,
        source: &CopySource,
        conditions: &Conditions,
    ) -> S3Result<(Key, Box<Object>)> {
        let CopySource::Bucket { bucket, key, version_id } = source else {
            return Err(unsupported("an access point"));
        };
        if version_id.as_deref().is_some_and(|version| version != "null") {
            return Err(unsupported("versioning"));
        }
        let key = self.key(bucket, key)?;
        let (object, _) = self.find(call, &key, true).await?;
        if conditions.check(&object.summary)? {
            Ok((key, object))
        } else {
            Err(precondition_failed())
        }
    }

    pub(crate) async fn copy(
        &self,
        mut call: Call,
        mut input: dto::CopyObjectInput,
    ) -> S3Result<dto::CopyObjectOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let first = first_attributes(&mut call, &key, input.acl.as_ref())?;
        let new_headers = headers!(input, call);
        let replaces_headers =
            replaces(input.metadata_directive.as_ref().map(dto::MetadataDirective::as_str))?;
        let replaces_tags =
            replaces(input.tagging_directive.as_ref().map(dto::TaggingDirective::as_str))?;
        let algorithm = input
            .checksum_algorithm
            .as_ref()
            .map(|name| Algorithm::named(name.as_str()))
            .transpose()?;
        let conditions = source_conditions!(input);

        for _ in 0..MAX_COPY_ATTEMPTS {
            let (source, object) = self.source(&mut call, &input.copy_source, &conditions).await?;
            if source == key
                && !replaces_headers
                && algorithm.is_none()
                && input.storage_class.is_none()
            {
                return Err(s3_error!(
                    InvalidRequest,
                    "a copy of an object to itself must replace its metadata"
                ));
            }

            let etag = object.summary.etag.clone();
            let mut attributes = first.clone();
            attributes.insert(ETAG.into(), etag.clone().into());
            if input.acl.is_none() {
                attributes.extend(acl::inherited(&object.attributes));
            }
            match replaces_headers {
                true => new_headers.store(&mut attributes)?,
                false => Headers::of(&object.attributes).store(&mut attributes)?,
            }
            match replaces_tags {
                true => tags::store(input.tagging.as_deref(), &mut attributes)?,
                false => {
                    attributes.extend(object.summary.tags.clone().map(|tags| (TAGS.into(), tags)));
                }
            }
            let sums = self.sums_of_copy(&object, algorithm).await?;
            sums.store(&mut attributes);

            // No bytes move: the copy shares the chunks of its source. An empty source may be a
            // directory, which has no chunks to share.
            let body = match object.summary.size {
                0 => Body::Bytes(self.settings.layout(), bytes::Bytes::new()),
                _ => Body::Copy(object.opened.stat.status.id, etag.clone()),
            };
            match self.commit(&mut call, &key, body, &attributes).await {
                Ok(stat) => return Ok(copy_output(etag, &stat, &sums)),
                // The source was written or freed after it was read, so `attributes` are outdated.
                Err(CommitError::Stale) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(s3_error!(ServiceUnavailable, "the source keeps changing; nothing was copied"))
    }

    /// The checksums of a copy. Its contents are read only if the source lacks a checksum of them.
    async fn sums_of_copy(&self, object: &Object, wanted: Option<Algorithm>) -> S3Result<Sums> {
        let sums = Sums::of(&object.attributes);
        let algorithm = match (&sums.whole, wanted) {
            // A copy is made in one piece, so a checksum of the parts' checksums does not describe it.
            (Some(sum), _) if sum.of_parts.is_some() => wanted.unwrap_or(sum.algorithm),
            (Some(sum), Some(wanted)) if sum.algorithm == wanted => return Ok(sums),
            (_, Some(wanted)) => wanted,
            (_, None) => return Ok(sums),
        };

        let mut pieces = self.contents(object.clone(), 0..object.summary.size, None).await?;
        let mut hasher = Hasher::new(algorithm);
        while let Some(piece) = pieces.try_next().await? {
            hasher.update(&piece);
        }
        Ok(Sums::single(Some(Sum { algorithm, value: hasher.finish(), of_parts: None })))
    }

    pub(crate) async fn remove(
        &self,
        mut call: Call,
        input: dto::DeleteObjectInput,
    ) -> S3Result<dto::DeleteObjectOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        let mut conditions = conditions(&call)?;
        conditions.extend(further_conditions(
            input.if_match_size,
            input.if_match_last_modified_time.as_ref(),
        ));
        self.remove_one(&mut call.requester, key, conditions).await?;
        Ok(dto::DeleteObjectOutput::default())
    }

    async fn remove_one(
        &self,
        requester: &mut Requester,
        key: Key,
        conditions: Vec<Condition>,
    ) -> S3Result {
        requester.may_use(Kind::Write, &key)?;
        // A working file is no object, so there is nothing to remove.
        if is_reserved_key(&key.name)
            && let ObjectAnswer::Get(_, None) =
                self.query(ObjectQuery::Get(key.clone(), false)).await?
        {
            return Ok(());
        }
        self.perform(ObjectOp::Remove(key, conditions)).await.map(drop)
    }

    pub(crate) async fn remove_many(
        &self,
        mut call: Call,
        input: dto::DeleteObjectsInput,
    ) -> S3Result<dto::DeleteObjectsOutput> {
        let bucket = self.bucket(&input.bucket)?;
        if input.delete.objects.len() > MAX_PAGE {
            return Err(s3_error!(MalformedXML, "one request removes at most {MAX_PAGE} objects"));
        }
        if !call.requester.knows(&bucket) {
            call.requester.may(Kind::Write, &bucket, "")?;
        }
        self.bucket_attributes(&bucket).await?;

        let removals = stream::iter(input.delete.objects).map(|object| {
            let mut requester = call.requester.clone();
            let key = Key { bucket: bucket.clone(), name: object.key.clone() };
            let etag = object.e_tag.as_ref().map(|etag| etag.value().to_owned());
            let same =
                etag.map(|etag| if etag == "*" { Condition::Exists } else { Condition::Has(etag) });
            let conditions = same
                .into_iter()
                .chain(further_conditions(object.size, object.last_modified_time.as_ref()))
                .collect();
            async move {
                let removed = match object.version_id.as_deref() {
                    None | Some("null") => self.remove_one(&mut requester, key, conditions).await,
                    Some(_) => Err(unsupported("versioning")),
                };
                (object, removed)
            }
        });

        let mut deleted = Vec::new();
        let mut errors = Vec::new();
        for (object, removed) in removals.buffered(PARALLEL).collect::<Vec<_>>().await {
            let key = Some(object.key);
            let version_id = object.version_id;
            match removed {
                Ok(()) if input.delete.quiet == Some(true) => {}
                Ok(()) => {
                    deleted.push(dto::DeletedObject { key, version_id, ..Default::default() });
                }
                Err(error) => {
                    let code = Some(error.code().as_str().into());
                    let message = error.message().map(Into::into);
                    errors.push(dto::Error { key, version_id, code, message });
                }
            }
        }
        Ok(dto::DeleteObjectsOutput {
            deleted: Some(deleted),
            errors: Some(errors),
            ..Default::default()
        })
    }
}

fn copy_output(etag: String, stat: &Stat, sums: &Sums) -> dto::CopyObjectOutput {
    let result = dto::CopyObjectResult {
        e_tag: Some(ETag::Strong(etag)),
        last_modified: Some(timestamp(stat.status.modified_ms)),
        checksum_type: sums.whole.as_ref().map(Sum::kind),
        ..Default::default()
    };
    let copy_object_result = Some(with_sum!(&sums.whole, result));
    dto::CopyObjectOutput { copy_object_result, ..Default::default() }
}

fn further_conditions(
    size: Option<i64>,
    modified: Option<&Timestamp>,
) -> impl Iterator<Item = Condition> + use<> {
    let size = size.map(|size| Condition::Size(size as u64));
    size.into_iter().chain(modified.map(|time| Condition::ModifiedAt(seconds(time))))
}
