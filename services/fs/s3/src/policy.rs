//! Bucket policies that grant something to anyone. Every other statement is refused by name.

mod document;

use hyper::StatusCode;
use s3s::{S3Result, dto, s3_error};
use synod_fs_client::objects::public::{Action, BucketPolicy, Grants, POLICY, Patterns};
use synod_rights::Kind;

use crate::api::{Call, Gateway};
use crate::error::custom;
use crate::screen::unsupported;
use document::Refusal;

/// The meaning of a policy for the bucket with this name, or the error for the client.
fn parse(bucket: &str, text: &str) -> S3Result<Patterns> {
    document::parse(bucket, text).map_err(|refusal| match refusal {
        Refusal::Malformed(why) => s3_error!(MalformedPolicy, "the policy is not valid: {why}"),
        Refusal::Unsupported(part) => unsupported(&format!("a policy with {part}")),
    })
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
    use serde_json::{Value, json};

    use super::document::MAX_DOCUMENT_BYTES;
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
