//! Bucket policies that grant something to anyone. Every other statement is refused by name.

use std::collections::BTreeMap;

use hyper::StatusCode;
use s3s::{S3Error, S3Result, dto, s3_error};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use synod_auth_core::Kind;
use synod_fs_client::objects::public::{Action, BucketPolicy, Grants, POLICY, Patterns};

use crate::api::{Call, Gateway};
use crate::error::{custom, translate};
use crate::screen::unsupported;

/// Amazon's limit.
const MAX_DOCUMENT_BYTES: usize = 20 << 10;

/// The actions on `arn:aws:s3:::BUCKET/KEY`.
const OF_OBJECTS: &[(&str, Action)] = &[
    ("s3:GetObject", Action::Get),
    ("s3:PutObject", Action::Put),
    ("s3:DeleteObject", Action::Delete),
    ("s3:AbortMultipartUpload", Action::Abort),
    ("s3:ListMultipartUploadParts", Action::ListParts),
];
/// The actions on `arn:aws:s3:::BUCKET`.
const OF_BUCKET: &[(&str, Action)] = &[
    ("s3:ListBucket", Action::List),
    ("s3:ListBucketMultipartUploads", Action::ListUploads),
    ("s3:GetBucketLocation", Action::Locate),
];

/// The elements of a JSON object that have no field. Unlike a `Value`, a struct also refuses an
/// element that appears twice, as in `"Effect": "Deny", "Effect": "Allow"`.
type Others = BTreeMap<String, IgnoredAny>;

#[derive(Deserialize)]
#[serde(untagged, expecting = "an element has the wrong type, or appears twice")]
enum OneOrMany<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> OneOrMany<T> {
    fn all(&self) -> &[T] {
        match self {
            Self::Many(items) => items,
            Self::One(item) => std::slice::from_ref(item),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: OneOrMany<Statement>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: Option<String>,
    principal: Option<Value>,
    action: Option<OneOrMany<String>>,
    resource: Option<OneOrMany<String>>,
    condition: Option<Condition>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Condition {
    string_equals: Option<Comparison>,
    string_like: Option<Comparison>,
    #[serde(flatten)]
    others: Others,
}

#[derive(Deserialize)]
struct Comparison {
    #[serde(rename = "s3:prefix")]
    prefix: Option<OneOrMany<String>>,
    #[serde(flatten)]
    others: Others,
}

fn malformed(why: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedPolicy, "the policy is not valid: {why}")
}

fn refuse(part: impl std::fmt::Display) -> S3Error {
    unsupported(&format!("a policy with {part}"))
}

fn refuse_others(others: &Others, noun: &str) -> S3Result {
    others.keys().next().map_or(Ok(()), |name| Err(refuse(format!("the {noun} {name}"))))
}

/// Checks that a text has no wildcard or variable.
fn check_literal(text: &str) -> S3Result {
    if text.contains(['*', '?']) || text.contains("${") {
        return Err(refuse(format!("a variable, or a wildcard other than a final *, in {text:?}")));
    }
    Ok(())
}

fn check_pattern(text: &str) -> S3Result {
    check_literal(text.strip_suffix('*').unwrap_or(text))
}

/// The meaning of a policy for the bucket with this name.
fn parse(bucket: &str, text: &str) -> S3Result<Patterns> {
    if text.len() > MAX_DOCUMENT_BYTES {
        return Err(malformed("it is longer than 20 KiB"));
    }
    let document: Document = serde_json::from_str(text).map_err(malformed)?;
    refuse_others(&document.others, "element")?;
    if !matches!(document.version.as_deref(), None | Some("2012-10-17" | "2008-10-17")) {
        return Err(malformed("Version is 2012-10-17 or 2008-10-17"));
    }

    let mut patterns = Patterns::new();
    for statement in document.statement.all() {
        statement.check_audience()?;
        statement.add_to(&mut patterns, bucket)?;
    }
    if patterns.is_empty() {
        return Err(malformed("it has no statement"));
    }
    Ok(patterns)
}

impl Statement {
    /// Checks that the statement allows something to anyone. The rights of users are those of their roles.
    fn check_audience(&self) -> S3Result {
        refuse_others(&self.others, "element")?;
        match self.effect.as_deref() {
            Some("Allow") => {}
            Some("Deny") => return Err(refuse("the effect Deny")),
            _ => return Err(malformed("Effect is Allow or Deny")),
        }
        let principal = self.principal.as_ref().ok_or_else(|| malformed("Principal is missing"))?;
        if ![json!("*"), json!({ "AWS": "*" }), json!({ "AWS": ["*"] })].contains(principal) {
            return Err(refuse(format!("the principal {principal}")));
        }
        Ok(())
    }

    fn add_to(&self, patterns: &mut Patterns, bucket: &str) -> S3Result {
        let names = self.action.as_ref().map_or(&[][..], OneOrMany::all);
        if names.is_empty() {
            return Err(malformed("Action is missing"));
        }
        let prefixes = self.condition.as_ref().map(Condition::prefixes).transpose()?.flatten();
        let (keys, names_bucket) = self.resources(bucket)?;
        let has = |wanted: &str| names.iter().any(|name| name.eq_ignore_ascii_case(wanted));

        for name in names {
            // Policies for web sites often have both. Each object has one version, so this adds nothing.
            if name.eq_ignore_ascii_case("s3:GetObjectVersion") && has("s3:GetObject") {
                continue;
            }
            let find = |table: &[(&str, Action)]| {
                table.iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|row| row.1)
            };
            let (action, targets) = match (find(OF_OBJECTS), find(OF_BUCKET)) {
                (Some(action), _) => (action, keys.clone()),
                (_, Some(action)) if names_bucket => {
                    (action, prefixes.clone().unwrap_or(vec!["*"]))
                }
                (_, Some(action)) => (action, Vec::new()),
                (None, None) => return Err(refuse(format!("the action {name}"))),
            };
            if targets.is_empty() {
                return Err(malformed(format!("{name} applies to no Resource of its statement")));
            }
            // Only a listing has a prefix, so such a statement would never allow the action.
            if prefixes.is_some() && action != Action::List {
                return Err(malformed(format!("the condition s3:prefix does not apply to {name}")));
            }
            for target in targets {
                patterns.entry(target.into()).or_default().insert(action);
            }
        }
        Ok(())
    }

    /// The patterns of keys among the resources, and whether the bucket itself is one of them.
    fn resources(&self, bucket: &str) -> S3Result<(Vec<&str>, bool)> {
        let own = format!("arn:aws:s3:::{bucket}");
        let mut keys = Vec::new();
        let mut names_bucket = false;
        for resource in self.resource.iter().flat_map(OneOrMany::all) {
            let key = resource.strip_prefix(&own).and_then(|rest| rest.strip_prefix('/'));
            match key {
                Some(key) => {
                    check_pattern(key)?;
                    keys.push(key);
                }
                None if *resource == own => names_bucket = true,
                None => {
                    return Err(malformed(format!("{resource} is neither {own} nor {own}/KEY")));
                }
            }
        }
        Ok((keys, names_bucket))
    }
}

impl Condition {
    /// The patterns for the prefix of a listing. `None` if the condition is empty.
    fn prefixes(&self) -> S3Result<Option<Vec<&str>>> {
        refuse_others(&self.others, "condition")?;
        let (comparison, check): (_, fn(&str) -> S3Result) =
            match (&self.string_equals, &self.string_like) {
                (None, None) => return Ok(None),
                (Some(equal), None) => (equal, check_literal),
                (None, Some(like)) => (like, check_pattern),
                (Some(_), Some(_)) => return Err(refuse("both StringEquals and StringLike")),
            };
        refuse_others(&comparison.others, "condition key")?;
        let prefixes = comparison.prefix.iter().flat_map(OneOrMany::all);
        prefixes
            .map(|prefix| check(prefix).map(|()| prefix.as_str()))
            .collect::<S3Result<_>>()
            .map(Some)
    }
}

impl Gateway {
    pub(crate) async fn policy(
        &self,
        mut call: Call,
        input: dto::GetBucketPolicyInput,
    ) -> S3Result<dto::GetBucketPolicyOutput> {
        let bucket = self.bucket(&input.bucket)?;
        // Clients ask for the policy in passing, also with the rights to one prefix.
        if !call.requester.knows(&bucket) {
            call.requester.may(Kind::Read, &bucket, "")?;
        }
        let policy = BucketPolicy::of(&bucket, &self.bucket_attributes(&bucket).await?);
        let policy = policy.ok_or_else(|| {
            custom("NoSuchBucketPolicy", StatusCode::NOT_FOUND, "The bucket policy does not exist")
        })?;
        call.requester.may(Kind::Read, &bucket, "")?;
        call.arrival.exchange.reply(hyper::header::CONTENT_TYPE, "application/json");
        Ok(dto::GetBucketPolicyOutput { policy: Some(policy.document) })
    }

    pub(crate) async fn policy_status(
        &self,
        call: Call,
        input: dto::GetBucketPolicyStatusInput,
    ) -> S3Result<dto::GetBucketPolicyStatusOutput> {
        let attributes = self.bucket_settings(call, &input.bucket).await?;
        let grants = Grants::of(&self.bucket(&input.bucket)?, &attributes);
        let is_public = Some(!grants.patterns().is_empty());
        Ok(dto::GetBucketPolicyStatusOutput {
            policy_status: Some(dto::PolicyStatus { is_public }),
        })
    }

    pub(crate) async fn set_policy(
        &self,
        mut call: Call,
        input: dto::PutBucketPolicyInput,
    ) -> S3Result<dto::PutBucketPolicyOutput> {
        let bucket = self.bucket(&input.bucket)?;
        call.requester.may_configure(&bucket)?;
        self.bucket_attributes(&bucket).await?;
        let patterns = parse(&input.bucket, &input.policy)?;
        // An older node would refuse the requests that the others serve.
        if !self.client.has_level_6().await.map_err(translate)? {
            return Err(s3_error!(
                NotImplemented,
                "bucket policies need feature level 6: upgrade and start every node"
            ));
        }

        call.audit(format_args!(
            "give {:?} a policy that allows anyone {patterns:?}",
            bucket.as_str()
        ));
        let policy = BucketPolicy { bucket: input.bucket, patterns, document: input.policy };
        self.configure(call, &policy.bucket, POLICY, Some(policy.encode())).await?;
        Ok(dto::PutBucketPolicyOutput::default())
    }

    pub(crate) async fn clear_policy(
        &self,
        mut call: Call,
        input: dto::DeleteBucketPolicyInput,
    ) -> S3Result<dto::DeleteBucketPolicyOutput> {
        let bucket = self.bucket(&input.bucket)?;
        call.requester.may_configure(&bucket)?;
        call.audit(format_args!("remove the policy of {:?}", bucket.as_str()));
        self.configure(call, &input.bucket, POLICY, None).await.map(|()| Default::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A policy that lets anyone read `box`, with these elements in place of the statement's own.
    fn policy(changes: &Value) -> String {
        let mut statement = json!({
            "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*",
        });
        statement.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
    }

    #[test]
    fn the_usual_statements_grant_what_they_name() {
        let listing = |condition| json!({ "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box", "Condition": condition });
        for (changes, expected) in [
            (json!({ "Sid": "PublicReadGetObject" }), r#"{"*": {Get}}"#),
            (json!({ "Action": ["S3:getobject", "s3:GetObjectVersion"] }), r#"{"*": {Get}}"#),
            (
                json!({
                    "Principal": { "AWS": ["*"] },
                    "Action": ["s3:PutObject", "s3:GetBucketLocation"],
                    "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/in/*", "arn:aws:s3:::box/a"],
                }),
                r#"{"*": {Locate}, "a": {Put}, "in/*": {Put}}"#,
            ),
            (listing(json!({})), r#"{"*": {List}}"#),
            (listing(json!({ "StringEquals": { "s3:prefix": ["a/"] } })), r#"{"a/": {List}}"#),
            (listing(json!({ "StringLike": { "s3:prefix": "a/*" } })), r#"{"a/*": {List}}"#),
        ] {
            assert_eq!(format!("{:?}", parse("box", &policy(&changes)).unwrap()), expected);
        }
    }

    #[test]
    fn any_other_statement_is_refused_by_name() {
        let condition =
            |operator: &str, key: &str| json!({ "Condition": { operator: { key: "a*" } } });
        let changed = [
            (json!({ "Effect": "Deny" }), "the effect Deny"),
            (json!({ "Effect": "allow" }), "Effect is"),
            (json!({ "Principal": { "AWS": ["*", "ann"] } }), "the principal {"),
            (json!({ "Principal": null }), "Principal is missing"),
            (json!({ "NotResource": "x" }), "the element NotResource"),
            (json!({ "Action": "s3:*" }), "the action s3:*"),
            (json!({ "Action": "s3:GetObjectVersion" }), "the action s3:GetObjectVersion"),
            (json!({ "Action": [] }), "Action is missing"),
            (json!({ "Action": "s3:ListBucket" }), "s3:ListBucket applies to no Resource"),
            (json!({ "Resource": "arn:aws:s3:::box" }), "s3:GetObject applies to no Resource"),
            (json!({ "Resource": "arn:aws:s3:::box2/*" }), "box2/* is neither"),
            (json!({ "Resource": "arn:aws:s3:::box/*.png" }), "wildcard"),
            (json!({ "Resource": "arn:aws:s3:::box/${aws:username}/*" }), "variable"),
            (condition("IpAddress", "aws:SourceIp"), "the condition IpAddress"),
            (condition("StringLike", "aws:Referer"), "the condition key aws:Referer"),
            (condition("StringLike", "s3:prefix"), "does not apply to s3:GetObject"),
            (condition("StringEquals", "s3:prefix"), "wildcard"),
            (json!({ "Sid": "x".repeat(MAX_DOCUMENT_BYTES) }), "20 KiB"),
        ];
        let twice = policy(&json!({})).replace(r#""Effect""#, r#""Effect":"Deny","Effect""#);
        let texts = [(twice, "twice"), (r#"{"Statement":[]}"#.into(), "no statement")];
        for (text, why) in
            changed.map(|(changes, why)| (policy(&changes), why)).iter().chain(&texts)
        {
            let error = parse("box", text).unwrap_err();
            assert!(error.message().unwrap().contains(why), "{text:.200}: {error:?}");
        }
    }
}
