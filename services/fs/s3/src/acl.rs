//! Sets and reports ACLs. They hold the rights of anyone; all other rights are those of synod's users.

use s3s::dto::{self, AccessControlPolicy, Grant, Grantee, Permission, Type};
use s3s::{S3Result, s3_error};
use synod_fs_client::objects::public::{Acl, Action, Grants, Ground};
use synod_fs_client::objects::{ACL, Attributes, Key, ObjectAnswer, ObjectOp, ObjectQuery};
use synod_rights::Kind;

use crate::api::{Call, Gateway, owner};
use crate::error::{no_key, translate, unexpected};
use crate::screen::unsupported;

/// The group that stands for anyone.
const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
/// The same group, in the report of a right that only the bucket's policy gives. `s3cmd mv` writes the
/// reported ACL to its target. With [`ALL_USERS`], an object would stay public outside its prefix.
const BY_POLICY: &str = "http://acs.amazonaws.com/groups/global/AllUsers#bucket-policy";

pub(crate) fn named(name: &str) -> S3Result<Acl> {
    match name {
        // The users who may read a bucket may read all its objects anyway.
        "private" | "bucket-owner-read" | "bucket-owner-full-control" => Ok(Acl::Private),
        "public-read" => Ok(Acl::Public),
        "public-read-write" => Ok(Acl::Writable),
        other => Err(unsupported(&format!("the ACL {other}"))),
    }
}

/// The first attributes of a bucket or object with this ACL.
pub(crate) fn attributes(acl: Option<Acl>) -> Attributes {
    Attributes::from_iter(acl.map(|acl| (ACL.into(), acl.name().into())))
}

/// The attributes that a copy takes from its source, unless its request has an ACL. A public ACL is
/// never copied, as at Amazon.
pub(crate) fn inherited(source: &Attributes) -> Attributes {
    attributes(Acl::of(source).filter(|acl| *acl == Acl::Private))
}

/// Writes an object's new ACL to the audit log, if it grants anything.
pub(crate) fn audit(call: &Call, key: &Key, acl: Acl) {
    if acl != Acl::Private {
        let path = format!("{}/{}", key.bucket.as_str(), key.name);
        call.audit(format_args!("give the object {path:?} the ACL {}", acl.name()));
    }
}

/// The ACL that a request sets: by its name, or by grants that amount to one.
fn requested(name: Option<&str>, policy: Option<AccessControlPolicy>) -> S3Result<Acl> {
    let AccessControlPolicy { grants, owner } = match (name, policy) {
        (Some(name), None) => return named(name),
        (None, Some(policy)) => policy,
        _ => {
            return Err(s3_error!(
                InvalidRequest,
                "give an ACL either in x-amz-acl or in the body"
            ));
        }
    };
    let owner = owner.and_then(|owner| owner.id);
    let mut reads = false;
    let mut writes = false;
    for Grant { grantee, permission } in grants.unwrap_or_default() {
        let (id, group) = grantee.map_or((None, None), |grantee| (grantee.id, grantee.uri));
        match (group.as_deref(), permission.as_ref().map(Permission::as_str)) {
            (None, Some(Permission::FULL_CONTROL)) if id.is_some() && id == owner => {}
            (Some(ALL_USERS), Some(Permission::READ)) => reads = true,
            (Some(ALL_USERS), Some(Permission::WRITE)) => writes = true,
            // This describes the policy, which an ACL cannot change.
            (Some(BY_POLICY), _) => {}
            _ => return Err(unsupported("a grant to another user")),
        }
    }
    match (reads, writes) {
        (false, false) => Ok(Acl::Private),
        (true, false) => Ok(Acl::Public),
        (true, true) => Ok(Acl::Writable),
        (false, true) => Err(unsupported("a grant to write without one to read")),
    }
}

/// The groups that stand for anyone who has a right for this reason.
fn groups(ground: Option<Ground>) -> &'static [&'static str] {
    match ground {
        None => &[],
        Some(Ground::Acl) => &[ALL_USERS],
        Some(Ground::Policy) => &[BY_POLICY],
    }
}

/// The list of grants, given the groups that may read and write.
fn report(owner: &str, readers: &[&str], writers: &[&str]) -> Vec<Grant> {
    let grant = |permission, kind, id: Option<&str>, uri: Option<&str>| {
        let [id, uri] = [id, uri].map(|text| text.map(str::to_owned));
        let grantee = Grantee {
            type_: Type::from_static(kind),
            display_name: id.clone(),
            id,
            uri,
            email_address: None,
        };
        Grant { grantee: Some(grantee), permission: Some(Permission::from_static(permission)) }
    };
    let reads = readers.iter().map(|group| (Permission::READ, *group));
    let writes = writers.iter().map(|group| (Permission::WRITE, *group));
    reads
        .chain(writes)
        .map(|(permission, group)| grant(permission, Type::GROUP, None, Some(group)))
        .chain([grant(Permission::FULL_CONTROL, Type::CANONICAL_USER, Some(owner), None)])
        .collect()
}

impl Gateway {
    pub(crate) async fn bucket_acl(
        &self,
        call: Call,
        input: dto::GetBucketAclInput,
    ) -> S3Result<dto::GetBucketAclOutput> {
        let bucket = self.bucket(&input.bucket)?;
        let grants = Grants::of(&bucket, &self.bucket_settings(call, &input.bucket).await?);
        // On a bucket, `READ` means listing. The empty name stands for all keys.
        let [readers, writers] =
            [Action::List, Action::Put].map(|action| groups(grants.decide(action, "", None)));
        let name = self.client.status(&bucket).await.map_err(translate)?.access.owner.clone();
        Ok(dto::GetBucketAclOutput {
            grants: Some(report(&name, readers, writers)),
            owner: Some(owner(&name)),
        })
    }

    pub(crate) async fn set_bucket_acl(
        &self,
        mut call: Call,
        input: dto::PutBucketAclInput,
    ) -> S3Result<dto::PutBucketAclOutput> {
        let bucket = self.bucket(&input.bucket)?;
        call.requester.may_configure(&bucket)?;
        let name = input.acl.as_ref().map(dto::BucketCannedACL::as_str);
        let name = requested(name, input.access_control_policy)?.name();

        call.audit(format_args!("give the bucket {:?} the ACL {name}", bucket.as_str()));
        self.configure(call, &input.bucket, ACL, Some(name.into())).await?;
        Ok(dto::PutBucketAclOutput::default())
    }

    pub(crate) async fn object_acl(
        &self,
        mut call: Call,
        input: dto::GetObjectAclInput,
    ) -> S3Result<dto::GetObjectAclOutput> {
        // As at Amazon, publishing an object does not publish its ACL.
        let key = self.key(&input.bucket, &input.key)?;
        call.requester.may_use(Kind::Read, &key)?;
        let answer = self.query(ObjectQuery::Get(key.clone(), false)).await?;
        let ObjectAnswer::Get(bucket, object) = answer else { return Err(unexpected()) };
        let object = object.ok_or_else(no_key)?;

        let own = Acl::of(&object.attributes);
        let grants = Grants::of(&key.bucket, &bucket);
        let readers = groups(grants.decide(Action::Get, &key.name, own));
        // Amazon also reports this grant, which has no meaning on an object.
        let writers = groups((own == Some(Acl::Writable)).then_some(Ground::Acl));
        let name = &object.summary.owner;
        Ok(dto::GetObjectAclOutput {
            grants: Some(report(name, readers, writers)),
            owner: Some(owner(name)),
            ..Default::default()
        })
    }

    pub(crate) async fn set_object_acl(
        &self,
        mut call: Call,
        input: dto::PutObjectAclInput,
    ) -> S3Result<dto::PutObjectAclOutput> {
        let key = self.key(&input.bucket, &input.key)?;
        call.requester.may_publish(&key)?;
        let name = input.acl.as_ref().map(dto::ObjectCannedACL::as_str);
        let acl = requested(name, input.access_control_policy)?;

        audit(&call, &key, acl);
        let value = Some(acl.name().into());
        self.perform(ObjectOp::SetAttribute(key, ACL.into(), value)).await?;
        Ok(dto::PutObjectAclOutput::default())
    }
}
