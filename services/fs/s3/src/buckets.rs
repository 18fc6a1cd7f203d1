//! Makes, finds and removes buckets, and keeps their settings in the attributes of their directories.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use s3s::dto::{self, Bucket};
use s3s::{S3ErrorCode, S3Result, s3_error, xml};
use synod_fs_client::inode::Op;
use synod_fs_client::objects::public::{Acl, Action};
use synod_fs_client::objects::{
    Attributes, ObjectAnswer, ObjectOp, ObjectQuery, check_bucket_name,
};
use synod_fs_client::{Error, Path, Refusal, Status};
use synod_rights::Kind;
use tokio::time::{sleep, timeout};

use crate::access::Requester;
use crate::acl;
use crate::api::{Call, Gateway, owner, timestamp};
use crate::error::{custom, translate, unexpected};
use crate::screen::unsupported;

/// The region that is reported. Signatures may name any.
const REGION: &str = "us-east-1";
/// Time for which a request waits for the first buckets, and the interval between attempts to make them.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_PAUSE: Duration = Duration::from_millis(100);

/// The XML of a setting, as S3 defines it.
pub(crate) fn to_xml(setting: &impl xml::Serialize) -> Bytes {
    let mut bytes = Vec::new();
    setting
        .serialize(&mut xml::Serializer::new(&mut bytes))
        .expect("writing to memory does not fail");
    bytes.into()
}

/// `None` also if another client of the file system has stored something else.
pub(crate) fn from_xml<T: for<'xml> xml::Deserialize<'xml>>(bytes: Option<&Bytes>) -> Option<T> {
    T::deserialize(&mut xml::Deserializer::new(bytes?)).ok()
}

impl Gateway {
    /// Makes the buckets that the settings name, once the file system serves.
    pub(crate) async fn start(self, _work: Arc<str>) {
        // This task waits for as long as the node runs, because the cluster may form much later.
        // Requests wait for it only until `START_TIMEOUT`.
        while self.client.servers().await.is_err() {
            sleep(START_PAUSE).await;
        }
        for name in self.settings.buckets.iter() {
            let Ok(path) = self.bucket(name) else { continue };
            // A cluster that refuses writes must still serve the buckets that it has.
            while self.bucket_attributes(&path).await.is_err() {
                match self.client.make_bucket(&path, &Requester::Configured.name()).await {
                    Ok(_) | Err(Error::Refused(Refusal::Exists)) => break,
                    Err(Error::Unavailable(_) | Error::Unknown(_)) => sleep(START_PAUSE).await,
                    Err(error) => {
                        tracing::error!("s3: the bucket {name} cannot be made: {error}");
                        break;
                    }
                }
            }
        }
        self.has_buckets.send_replace(true);
    }

    /// A client that starts with the cluster must find the buckets of the settings.
    pub(crate) async fn await_first_buckets(&self) -> S3Result {
        if *self.has_buckets.borrow() {
            return Ok(());
        }
        let mut has_buckets = self.has_buckets.subscribe();
        let made = timeout(START_TIMEOUT, has_buckets.wait_for(|has_buckets| *has_buckets)).await;
        made.map(drop).map_err(|_| {
            s3_error!(
                ServiceUnavailable,
                "the buckets of the settings cannot be made yet; `synod status` gives the reason"
            )
        })
    }

    pub(crate) async fn all_buckets(&self) -> S3Result<Vec<(String, Status)>> {
        let mut entries = match self.client.list(&self.settings.root).await {
            Err(Error::Refused(Refusal::NotFound)) => Vec::new(),
            entries => entries.map_err(translate)?,
        };
        entries.retain(|(name, status)| status.is_directory() && check_bucket_name(name).is_ok());
        Ok(entries)
    }

    pub(crate) async fn bucket_attributes(&self, bucket: &Path) -> S3Result<Attributes> {
        match self.query(ObjectQuery::Bucket(bucket.clone())).await? {
            ObjectAnswer::Bucket(attributes) => Ok(attributes),
            _ => Err(unexpected()),
        }
    }

    /// The attributes of a bucket whose settings the requester may read.
    pub(crate) async fn bucket_settings(&self, mut call: Call, name: &str) -> S3Result<Attributes> {
        let bucket = self.bucket(name)?;
        call.requester.may(Kind::Read, &bucket, "")?;
        self.bucket_attributes(&bucket).await
    }

    pub(crate) async fn configure(
        &self,
        mut call: Call,
        bucket: &str,
        name: &str,
        value: Option<Bytes>,
    ) -> S3Result {
        let bucket = self.bucket(bucket)?;
        call.requester.may_configure(&bucket)?;
        self.bucket_attributes(&bucket).await?;
        let op =
            Op::SetAttribute { subject: (&bucket).into(), name: name.into(), value, exists: None };
        self.client.perform(op).await.map(drop).map_err(translate)
    }

    /// Checks that the requester may read this prefix, or that the bucket grants the action to anyone.
    pub(crate) async fn may_list(
        &self,
        call: &mut Call,
        action: Action,
        bucket: &Path,
        prefix: &str,
    ) -> S3Result {
        if call.requester.has(Kind::Read, bucket, prefix)
            || self.grants(bucket).await?.decide(action, prefix, None).is_some()
        {
            return Ok(());
        }
        call.requester.may(Kind::Read, bucket, prefix)
    }

    /// Checks that a bucket exists, for a requester who has any right in it or is granted the action.
    async fn check_bucket(&self, mut call: Call, action: Action, name: &str) -> S3Result {
        let bucket = self.bucket(name)?;
        match call.requester.knows(&bucket) {
            true => self.bucket_attributes(&bucket).await.map(drop),
            false => self.may_list(&mut call, action, &bucket, "").await,
        }
    }

    pub(crate) async fn buckets(
        &self,
        call: Call,
        input: dto::ListBucketsInput,
    ) -> S3Result<dto::ListBucketsOutput> {
        let max = input.max_buckets.map_or(usize::MAX, |max| max.max(1) as usize);
        let _memory = self.reserve_listing(&call, synod_fs_client::objects::MAX_PAGE).await;
        let mut entries = self.all_buckets().await?;
        entries.retain(|(name, _)| {
            name.starts_with(input.prefix.as_deref().unwrap_or_default())
                && Some(name) > input.continuation_token.as_ref()
                && self.bucket(name).is_ok_and(|bucket| call.requester.knows(&bucket))
        });
        let continuation_token = (entries.len() > max).then(|| entries[max - 1].0.clone());
        let describe = |(name, status): (String, Status)| Bucket {
            name: Some(name),
            creation_date: Some(timestamp(status.accessed_ms)),
            bucket_region: None,
        };
        Ok(dto::ListBucketsOutput {
            buckets: Some(entries.into_iter().take(max).map(describe).collect()),
            owner: Some(owner(&call.requester.name())),
            prefix: input.prefix,
            continuation_token,
        })
    }

    pub(crate) async fn make_bucket(
        &self,
        mut call: Call,
        input: dto::CreateBucketInput,
    ) -> S3Result<dto::CreateBucketOutput> {
        let bucket = self.bucket(&input.bucket)?;
        if input
            .create_bucket_configuration
            .is_some_and(|wanted| wanted.bucket.is_some() || wanted.location.is_some())
        {
            return Err(unsupported("a directory bucket"));
        }
        let acl = input.acl.map(|acl| acl::named(acl.as_str())).transpose()?;
        let made = dto::CreateBucketOutput { location: Some(format!("/{}", input.bucket)) };

        // Many clients make their bucket before each upload, also with the rights to one prefix.
        if call.requester.knows(&bucket) {
            match self.bucket_attributes(&bucket).await {
                // rclone sends the ACL of the files that it is about to upload, and accepts this error.
                Ok(present)
                    if acl.is_some_and(|acl| acl != Acl::of(&present).unwrap_or(Acl::Private)) =>
                {
                    return Err(s3_error!(
                        BucketAlreadyOwnedByYou,
                        "the bucket exists with another ACL, which only PutBucketAcl changes"
                    ));
                }
                Ok(_) => return Ok(made),
                Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => {}
                Err(error) => return Err(error),
            }
        }

        call.requester.may(Kind::Write, &bucket, "")?;
        let acl = acl.filter(|acl| *acl != Acl::Private);
        if let Some(acl) = acl {
            call.requester.may_configure(&bucket)?;
            call.audit(format_args!(
                "make the bucket {:?} with the ACL {}",
                bucket.as_str(),
                acl.name()
            ));
        }
        match self.client.make_bucket(&bucket, &call.requester.name()).await {
            Ok(stat) => {
                for (name, value) in acl::attributes(acl) {
                    let subject = stat.status.id.into();
                    let set = Op::SetAttribute { subject, name, value: Some(value), exists: None };
                    self.client.perform(set).await.map_err(|error| {
                        s3_error!(
                            InternalError,
                            "the bucket was made, but may lack its ACL: {error}"
                        )
                    })?;
                }
                Ok(made)
            }
            Err(Error::Refused(Refusal::Exists)) => match self.bucket_attributes(&bucket).await {
                Ok(_) => Err(s3_error!(
                    BucketAlreadyOwnedByYou,
                    "another request has just made the bucket"
                )),
                Err(_) => Err(s3_error!(BucketAlreadyExists, "the file {bucket} has this name")),
            },
            Err(error) => Err(translate(error)),
        }
    }

    pub(crate) async fn remove_bucket(
        &self,
        mut call: Call,
        input: dto::DeleteBucketInput,
    ) -> S3Result<dto::DeleteBucketOutput> {
        let bucket = self.bucket(&input.bucket)?;
        call.requester.may(Kind::Write, &bucket, "")?;
        // A user with rights to one bucket could otherwise replace it with one that has no quota.
        if !call.requester.has(Kind::Write, &self.settings.root, "")
            && self.bucket_attributes(&bucket).await.is_ok()
            && self
                .client
                .quotas(&bucket)
                .await
                .map_err(translate)?
                .iter()
                .any(|(path, _)| path == bucket.as_str())
        {
            call.requester.may(Kind::Admin, &bucket, "")?;
        }
        self.perform(ObjectOp::RemoveBucket(bucket)).await?;
        Ok(dto::DeleteBucketOutput::default())
    }

    pub(crate) async fn find_bucket(
        &self,
        call: Call,
        input: dto::HeadBucketInput,
    ) -> S3Result<dto::HeadBucketOutput> {
        self.check_bucket(call, Action::List, &input.bucket).await?;
        Ok(dto::HeadBucketOutput { bucket_region: Some(REGION.into()), ..Default::default() })
    }

    pub(crate) async fn location(
        &self,
        call: Call,
        input: dto::GetBucketLocationInput,
    ) -> S3Result<dto::GetBucketLocationOutput> {
        self.check_bucket(call, Action::Locate, &input.bucket).await.map(|()| Default::default())
    }

    pub(crate) async fn versioning(
        &self,
        call: Call,
        input: dto::GetBucketVersioningInput,
    ) -> S3Result<dto::GetBucketVersioningOutput> {
        self.check_bucket(call, Action::List, &input.bucket).await.map(|()| Default::default())
    }

    pub(crate) async fn encryption(
        &self,
        call: Call,
        input: dto::GetBucketEncryptionInput,
    ) -> S3Result<dto::GetBucketEncryptionOutput> {
        self.lacks(call, &input.bucket, "ServerSideEncryptionConfigurationNotFoundError").await
    }

    pub(crate) async fn object_lock(
        &self,
        call: Call,
        input: dto::GetObjectLockConfigurationInput,
    ) -> S3Result<dto::GetObjectLockConfigurationOutput> {
        self.lacks(call, &input.bucket, "ObjectLockConfigurationNotFoundError").await
    }

    async fn lacks<T>(&self, call: Call, bucket: &str, code: &'static str) -> S3Result<T> {
        self.check_bucket(call, Action::List, bucket).await?;
        Err(custom(code, StatusCode::NOT_FOUND, "synod does not support this feature"))
    }
}
