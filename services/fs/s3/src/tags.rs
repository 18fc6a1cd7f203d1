//! The tags of objects and buckets. The attribute holds the pairs of key and value, in order.

use bytes::Bytes;
use s3s::dto::{self, Tag, Tagging};
use s3s::{S3Result, s3_error};
use synod_fs_client::objects::{Attributes, ObjectOp, TAGS};
use synod_rights::Kind;

use crate::api::{Call, Gateway};
use crate::buckets::from_xml;
use crate::screen::parameters;

/// Amazon's limits: the tags of an object and of a bucket, and the characters of a key and a value.
const MAX_OF_OBJECT: usize = 10;
const MAX_OF_BUCKET: usize = 50;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;

pub(crate) type Pair = (String, String);

pub(crate) fn pair(tag: &Tag) -> Pair {
    (tag.key.clone().unwrap_or_default(), tag.value.clone().unwrap_or_default())
}

pub(crate) fn decode(bytes: Option<&Bytes>) -> Vec<Pair> {
    bytes.and_then(|bytes| synod_codec::decode(bytes).ok()).unwrap_or_default()
}

/// The attribute's value; `None` if there is no tag.
fn encode(pairs: impl Iterator<Item = Pair>, max: usize) -> S3Result<Option<Bytes>> {
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort();
    let fits = |(key, value): &Pair| {
        (1..=MAX_KEY_CHARS).contains(&key.chars().count())
            && value.chars().count() <= MAX_VALUE_CHARS
    };
    if pairs.len() > max
        || !pairs.iter().all(fits)
        || !pairs.is_sorted_by(|one, next| one.0 < next.0)
    {
        return Err(s3_error!(
            InvalidTag,
            "there are at most {max} tags, with different keys of 1 to {MAX_KEY_CHARS} characters and values of up to {MAX_VALUE_CHARS}"
        ));
    }
    let bytes = synod_codec::to_vec(&pairs);
    Ok((!pairs.is_empty()).then(|| bytes.into()))
}

/// Adds the tags of a new object from a header, which has them as a query.
pub(crate) fn store(query: Option<&str>, attributes: &mut Attributes) -> S3Result {
    let value = encode(parameters(query.unwrap_or_default()), MAX_OF_OBJECT)?;
    attributes.extend(value.map(|value| (TAGS.into(), value)));
    Ok(())
}

/// Adds the tags of a new object from a form.
pub(crate) fn store_xml(xml: Option<&str>, attributes: &mut Attributes) -> S3Result {
    let Some(xml) = xml else { return Ok(()) };
    let tagging: Option<Tagging> = from_xml(Some(&xml.to_owned().into()));
    let tagging =
        tagging.ok_or_else(|| s3_error!(MalformedXML, "the field tagging is no set of tags"))?;
    let value = encode(tagging.tag_set.iter().map(pair), MAX_OF_OBJECT)?;
    attributes.extend(value.map(|value| (TAGS.into(), value)));
    Ok(())
}

fn tag_set(bytes: Option<&Bytes>) -> Vec<Tag> {
    decode(bytes)
        .into_iter()
        .map(|(key, value)| Tag { key: Some(key), value: Some(value) })
        .collect()
}

impl Gateway {
    pub(crate) async fn object_tags(
        &self,
        mut call: Call,
        input: dto::GetObjectTaggingInput,
    ) -> S3Result<dto::GetObjectTaggingOutput> {
        // As at Amazon, publishing an object does not publish its tags.
        let key = self.key(&input.bucket, &input.key)?;
        call.requester.may_use(Kind::Read, &key)?;
        let (object, _) = self.find(&mut call, &key, false).await?;
        Ok(dto::GetObjectTaggingOutput {
            tag_set: tag_set(object.summary.tags.as_ref()),
            version_id: None,
        })
    }

    pub(crate) async fn set_object_tags(
        &self,
        call: Call,
        input: dto::PutObjectTaggingInput,
    ) -> S3Result<dto::PutObjectTaggingOutput> {
        let value = encode(input.tagging.tag_set.iter().map(pair), MAX_OF_OBJECT)?;
        self.tag(call, &input.bucket, &input.key, value).await.map(|()| Default::default())
    }

    pub(crate) async fn clear_object_tags(
        &self,
        call: Call,
        input: dto::DeleteObjectTaggingInput,
    ) -> S3Result<dto::DeleteObjectTaggingOutput> {
        self.tag(call, &input.bucket, &input.key, None).await.map(|()| Default::default())
    }

    async fn tag(
        &self,
        mut call: Call,
        bucket: &str,
        name: &str,
        value: Option<Bytes>,
    ) -> S3Result {
        let key = self.key(bucket, name)?;
        call.requester.may_use(Kind::Write, &key)?;
        self.perform(ObjectOp::SetAttribute(key, TAGS.into(), value)).await.map(drop)
    }

    pub(crate) async fn bucket_tags(
        &self,
        call: Call,
        input: dto::GetBucketTaggingInput,
    ) -> S3Result<dto::GetBucketTaggingOutput> {
        let attributes = self.bucket_settings(call, &input.bucket).await?;
        let tags = attributes
            .get(TAGS)
            .ok_or_else(|| s3_error!(NoSuchTagSet, "the bucket has no tags"))?;
        Ok(dto::GetBucketTaggingOutput { tag_set: tag_set(Some(tags)) })
    }

    pub(crate) async fn set_bucket_tags(
        &self,
        call: Call,
        input: dto::PutBucketTaggingInput,
    ) -> S3Result<dto::PutBucketTaggingOutput> {
        let value = encode(input.tagging.tag_set.iter().map(pair), MAX_OF_BUCKET)?;
        self.configure(call, &input.bucket, TAGS, value).await.map(|()| Default::default())
    }

    pub(crate) async fn clear_bucket_tags(
        &self,
        call: Call,
        input: dto::DeleteBucketTaggingInput,
    ) -> S3Result<dto::DeleteBucketTaggingOutput> {
        self.configure(call, &input.bucket, TAGS, None).await.map(|()| Default::default())
    }
}
