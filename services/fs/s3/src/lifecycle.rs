//! The rules that remove old objects and abandoned uploads. The attribute holds their XML.
//!
//! Every node applies them, which needs no coordination: an object is removed only if it is still the
//! one that was listed. Ages come from the clocks of all members, because any of them may have stamped
//! an object, and any may be wrong.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use s3s::dto::{self, BucketLifecycleConfiguration, ExpirationStatus, LifecycleRule};
use s3s::{S3ErrorCode, S3Result, s3_error};
use synod_fs_client::Path;
use synod_fs_client::objects::{
    Condition, Key, MAX_PAGE, ObjectAnswer, ObjectOp, ObjectQuery, Page, Summary, Upload,
};
use synod_http::HttpServer;
use synod_io::clock::{self, History};
use synod_io::random;
use tokio::time::sleep;

use crate::api::{Call, Gateway, seconds};
use crate::buckets::{from_xml, to_xml};
use crate::error::unexpected;
use crate::screen::unsupported;
use crate::tags::{self, Pair};
use crate::write::PARALLEL;

const NAME: &str = "s3.lifecycle";
/// The number of times in a day that a node applies the rules.
const ROUNDS: u64 = 24;
const MAX_ID_BYTES: usize = 255;
const DAY_S: u64 = 86_400;

/// The meaning of one rule.
struct Rule {
    prefix: String,
    tags: Vec<Pair>,
    sizes: Range<u64>,
    days: Option<u64>,
    date_s: Option<u64>,
    upload_days: Option<u64>,
}

impl Rule {
    fn of(rule: &LifecycleRule) -> S3Result<Self> {
        let expiration = rule.expiration.clone().unwrap_or_default();
        if rule.noncurrent_version_expiration.is_some()
            || rule.noncurrent_version_transitions.is_some()
            || expiration.expired_object_delete_marker == Some(true)
        {
            return Err(unsupported("versioning, and so a rule about versions,"));
        }
        if rule.transitions.is_some() {
            return Err(unsupported("a transition to another storage class"));
        }

        let filter = rule.filter.clone().unwrap_or_default();
        let all = filter.and.unwrap_or_default();
        let size = |size: Option<i64>| size.map(|size| size.max(0) as u64);
        let above = size(filter.object_size_greater_than.max(all.object_size_greater_than));
        let below = size(filter.object_size_less_than.or(all.object_size_less_than));
        let days = |days: Option<i32>| match days {
            Some(..=0) => Err(s3_error!(InvalidArgument, "a number of days must be above 0")),
            days => Ok(days.map(|days| days as u64)),
        };
        let mut prefixes = [rule.prefix.clone(), filter.prefix, all.prefix]
            .into_iter()
            .flatten()
            .filter(|prefix| !prefix.is_empty());
        let meaning = Self {
            prefix: prefixes.next().unwrap_or_default(),
            tags: filter.tag.iter().chain(all.tags.iter().flatten()).map(tags::pair).collect(),
            sizes: above.map_or(0, |above| above + 1)..below.unwrap_or(u64::MAX),
            days: days(expiration.days)?,
            date_s: expiration.date.as_ref().map(seconds),
            upload_days: days(
                rule.abort_incomplete_multipart_upload
                    .as_ref()
                    .and_then(|abort| abort.days_after_initiation),
            )?,
        };

        let why = match &meaning {
            _ if prefixes.next().is_some() => "a rule has one prefix",
            Self { days: None, date_s: None, upload_days: None, .. } => "a rule needs an action",
            Self { days: Some(_), date_s: Some(_), .. } => {
                "an expiration has either days or a date"
            }
            Self { date_s: Some(date_s), .. } if date_s % DAY_S != 0 => {
                "a date must be at midnight UTC"
            }
            Self { upload_days: Some(_), tags, sizes, .. }
                if !tags.is_empty() || *sizes != (0..u64::MAX) =>
            {
                "uploads can be selected only by their prefix"
            }
            _ => return Ok(meaning),
        };
        Err(s3_error!(InvalidArgument, "{why}"))
    }

    fn has_expired(&self, object: &Summary, ages: &Ages) -> bool {
        let is_due = self.days.is_some_and(|days| ages.is_older(object.stored_ms, days))
            || self.date_s.is_some_and(|date_s| date_s <= ages.clocks.settled_ms() / 1_000);
        let is_folder = object.stored_ms == u64::MAX;
        let has_tags = || {
            let own = tags::decode(object.tags.as_ref());
            self.tags.iter().all(|tag| own.contains(tag))
        };
        is_due && !is_folder && self.sizes.contains(&object.size) && has_tags()
    }
}

/// The time of one round.
struct Ages {
    clocks: History,
    day_ms: u64,
}

impl Ages {
    fn is_older(&self, stamp_ms: u64, days: u64) -> bool {
        self.clocks.age_ms(stamp_ms) >= days * self.day_ms
    }
}

impl Gateway {
    pub(crate) async fn lifecycle(
        &self,
        call: Call,
        input: dto::GetBucketLifecycleConfigurationInput,
    ) -> S3Result<dto::GetBucketLifecycleConfigurationOutput> {
        let stored: Option<BucketLifecycleConfiguration> =
            from_xml(self.bucket_settings(call, &input.bucket).await?.get(NAME));
        let stored = stored.ok_or_else(|| {
            s3_error!(NoSuchLifecycleConfiguration, "the bucket has no lifecycle rules")
        })?;
        Ok(dto::GetBucketLifecycleConfigurationOutput {
            rules: Some(stored.rules),
            ..Default::default()
        })
    }

    pub(crate) async fn set_lifecycle(
        &self,
        call: Call,
        input: dto::PutBucketLifecycleConfigurationInput,
    ) -> S3Result<dto::PutBucketLifecycleConfigurationOutput> {
        let mut all = input
            .lifecycle_configuration
            .ok_or_else(|| s3_error!(MalformedXML, "the request has no rules"))?;
        let mut ids = BTreeSet::new();
        for rule in &mut all.rules {
            if ![ExpirationStatus::ENABLED, ExpirationStatus::DISABLED]
                .contains(&rule.status.as_str())
            {
                return Err(s3_error!(MalformedXML, "the status of a rule is Enabled or Disabled"));
            }
            let id = rule.id.get_or_insert_with(|| format!("{:016x}", random::u64()));
            if id.len() > MAX_ID_BYTES || !ids.insert(id.clone()) {
                return Err(s3_error!(
                    InvalidArgument,
                    "the ids of rules must differ, and have at most {MAX_ID_BYTES} bytes"
                ));
            }
            Rule::of(rule)?;
        }
        self.configure(call, &input.bucket, NAME, Some(to_xml(&all)))
            .await
            .map(|()| Default::default())
    }

    pub(crate) async fn clear_lifecycle(
        &self,
        call: Call,
        input: dto::DeleteBucketLifecycleInput,
    ) -> S3Result<dto::DeleteBucketLifecycleOutput> {
        self.configure(call, &input.bucket, NAME, None).await.map(|()| Default::default())
    }

    pub(crate) async fn follow_lifecycles(self, http: HttpServer) {
        // Steps of the clock are noticed from its first reading on.
        let _ = clock::stamp_ms();
        let day_ms = self.settings.lifecycle_day_ms;
        let interval_ms = day_ms / ROUNDS;
        // The nodes of a cluster start together, and should not list the same buckets at once.
        sleep(Duration::from_millis(random::u64() % interval_ms)).await;
        loop {
            // The first pause lets NTP set the clock after a boot, and clients resume their uploads.
            sleep(Duration::from_millis(interval_ms)).await;
            let Some(clocks) = http.clocks_of_members().await else {
                tracing::warn!("s3: lifecycle rules wait until most members report their clocks");
                continue;
            };
            let ages = Ages { clocks, day_ms };

            // A file system that is unavailable is reported by its own health.
            for (name, _) in self.all_buckets().await.unwrap_or_default() {
                match self.apply_rules(&name, &ages).await {
                    Err(error)
                        if ![S3ErrorCode::NoSuchBucket, S3ErrorCode::ServiceUnavailable]
                            .contains(error.code()) =>
                    {
                        tracing::warn!(
                            "s3: the lifecycle rules of {name} have failed: {}",
                            error.message().unwrap_or_default()
                        );
                    }
                    _ => {}
                }
            }
        }
    }

    async fn apply_rules(&self, name: &str, ages: &Ages) -> S3Result {
        let bucket = self.bucket(name)?;
        let attributes = self.bucket_attributes(&bucket).await?;
        let all =
            from_xml::<BucketLifecycleConfiguration>(attributes.get(NAME)).unwrap_or_default();
        let enabled =
            all.rules.iter().filter(|rule| rule.status.as_str() == ExpirationStatus::ENABLED);
        let rules: Vec<Rule> = enabled.map(Rule::of).collect::<S3Result<_>>()?;
        let whole = Page {
            bucket: bucket.clone(),
            prefix: String::new(),
            after: String::new(),
            delimiter: String::new(),
            max: MAX_PAGE as u16,
        };
        for rule in &rules {
            let page = Page { prefix: rule.prefix.clone(), ..whole.clone() };
            let mut next = (rule.days.is_some() || rule.date_s.is_some()).then(|| page.clone());
            while let Some(page) = next {
                next = self.expire_objects(rule, ages, page).await?;
                // A rule that was set by mistake must end with its removal, not with its round.
                if self.bucket_attributes(&bucket).await?.get(NAME) != attributes.get(NAME) {
                    return Ok(());
                }
            }
        }
        self.expire_uploads(&rules, ages, whole).await
    }

    /// Whether an upload has received no part for `stale_upload_days`.
    async fn is_stale(&self, key: &Key, upload: &Upload, ages: &Ages) -> bool {
        let days = self.settings.stale_upload_days.into();
        let is_old = |time_ms| ages.is_older(time_ms, days);
        if days == 0 || !is_old(upload.started_ms) {
            return false;
        }
        // After a failure, the upload has ended, or the next round asks again.
        let answer = self.client.query_objects(ObjectQuery::Upload(key.clone(), upload.id, true));
        let Ok(ObjectAnswer::Upload(_, parts)) = answer.await else { return false };
        parts.iter().all(|part| is_old(part.modified_ms))
    }

    /// Removes the expired objects of one page. Returns the next page.
    async fn expire_objects(&self, rule: &Rule, ages: &Ages, page: Page) -> S3Result<Option<Page>> {
        let answer = self.query(ObjectQuery::List(page.clone(), !rule.tags.is_empty())).await?;
        let ObjectAnswer::List(entries, next) = answer else { return Err(unexpected()) };
        let is_expired = |object: &Summary| rule.has_expired(object, ages);
        let expired = entries.into_iter().filter_map(|(name, object)| {
            let object = object.filter(is_expired)?;
            let conditions = vec![
                Condition::Has(object.etag),
                Condition::ModifiedAt(object.modified_ms / 1_000),
                // A file that was undeleted or moved back since the listing has the same tag and time.
                Condition::StoredBy(object.stored_ms),
            ];
            Some(ObjectOp::Remove(key(&page.bucket, name), conditions))
        });
        self.expire(expired.collect()).await?;
        Ok(next.map(|after| Page { after, ..page }))
    }

    async fn expire_uploads(&self, rules: &[Rule], ages: &Ages, mut page: Page) -> S3Result {
        let mut after_id = 0;
        loop {
            let answer = self.query(ObjectQuery::Uploads(page.clone(), after_id)).await?;
            let ObjectAnswer::Uploads(entries, has_more) = answer else { return Err(unexpected()) };
            let mut aborts = Vec::new();
            for (name, upload) in
                entries.into_iter().filter_map(|(name, upload)| Some((name, upload?)))
            {
                (page.after, after_id) = (name.clone(), upload.id);
                let key = key(&page.bucket, name);
                let matching = rules.iter().filter(|rule| key.name.starts_with(&rule.prefix));
                // A bucket's own rule replaces the default, also if it allows more time.
                let has_expired = match matching.filter_map(|rule| rule.upload_days).min() {
                    Some(days) => ages.is_older(upload.started_ms, days),
                    None => self.is_stale(&key, &upload, ages).await,
                };
                aborts.extend(has_expired.then_some(ObjectOp::AbortUpload(key, upload.id)));
            }
            self.expire(aborts).await?;
            if !has_more {
                return Ok(());
            }
        }
    }

    async fn expire(&self, ops: Vec<ObjectOp>) -> S3Result {
        let removals = stream::iter(ops).map(|op| async move {
            match self.perform(op).await {
                Ok(_) => drop(self.counters.expired.inc()),
                // A client or another node was faster.
                Err(error)
                    if [S3ErrorCode::PreconditionFailed, S3ErrorCode::NoSuchUpload]
                        .contains(error.code()) => {}
                Err(error) => return Err(error),
            }
            Ok(())
        });
        removals.buffer_unordered(PARALLEL).try_collect().await
    }
}

fn key(bucket: &Path, name: String) -> Key {
    Key { bucket: bucket.clone(), name }
}
