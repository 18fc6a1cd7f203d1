//! Decides what anyone may do to a bucket and its objects without a login.
//!
//! [`Grants::decide`] is the only rule. S3's requests, the calls that report ACLs, the console and
//! `doctor` all use it. Its inputs are three attributes: the bucket's ACL, the bucket's policy, and
//! the object's ACL. No other port serves callers without a login because of them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ACL, Attributes};
use crate::Path;
use crate::working::is_reserved_key;

/// The attribute that holds a [`BucketPolicy`].
pub const POLICY: &str = "s3.policy";

/// The value of the attribute [`ACL`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Acl {
    /// Grants nothing.
    Private,
    /// Anyone may read the object, or list the bucket.
    Public,
    /// Like `Public`. On a bucket, anyone may also put and delete objects.
    Writable,
}

impl Acl {
    /// The name in S3, which is also the stored value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Public => "public-read",
            Self::Writable => "public-read-write",
        }
    }

    /// The ACL among these attributes.
    pub fn of(attributes: &Attributes) -> Option<Self> {
        attributes.get(ACL).map(|value| Self::decode(value))
    }

    /// Another client of the file system may have stored any bytes. Unknown ones grant nothing.
    fn decode(value: &[u8]) -> Self {
        let mut granting = [Self::Public, Self::Writable].into_iter();
        granting.find(|acl| acl.name().as_bytes() == value).unwrap_or(Self::Private)
    }
}

/// Whether this value of the attribute [`ACL`] grants anything.
pub fn is_granting(value: &[u8]) -> bool {
    Acl::decode(value) != Acl::Private
}

/// A kind of request that can be granted to anyone. The order is part of the stored format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Reads an object.
    Get,
    /// Lists the keys with a prefix.
    List,
    /// Stores an object, at once or in parts.
    Put,
    Delete,
    Abort,
    ListParts,
    /// Lists the uploads with a prefix.
    ListUploads,
    /// Asks for the bucket's region.
    Locate,
    /// Gives a new object a public ACL.
    Publish,
}

/// Actions by the keys, or the prefixes of listings, to which they apply. A final `*` stands for any text.
pub type Patterns = BTreeMap<String, BTreeSet<Action>>;

/// The value of the attribute [`POLICY`]. The fields are part of the stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BucketPolicy {
    /// The name of the bucket that the document names.
    pub bucket: String,
    /// The meaning of the document.
    pub patterns: Patterns,
    /// The JSON text as the client has sent it.
    pub document: String,
}

impl BucketPolicy {
    /// The policy among the attributes of this bucket.
    pub fn of(bucket: &Path, attributes: &Attributes) -> Option<Self> {
        let policy: Self = synod_codec::decode(attributes.get(POLICY)?).ok()?;
        // A rename or a restore can carry the attribute to a bucket that nobody has published.
        (Some(policy.bucket.as_str()) == bucket.name()).then_some(policy)
    }

    /// The value of the attribute.
    pub fn encode(&self) -> Bytes {
        synod_codec::to_vec(self).into()
    }
}

/// The setting that allows a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ground {
    /// The object's ACL for reading it, and the bucket's for anything else.
    Acl,
    /// The bucket's policy.
    Policy,
}

/// The rights that one bucket grants to anyone.
#[derive(Clone, Debug)]
pub struct Grants {
    acl: Acl,
    policy: Patterns,
}

impl Grants {
    /// Reads the attributes of a bucket.
    pub fn of(bucket: &Path, attributes: &Attributes) -> Self {
        let policy = BucketPolicy::of(bucket, attributes);
        Self {
            acl: Acl::of(attributes).unwrap_or(Acl::Private),
            policy: policy.map(|policy| policy.patterns).unwrap_or_default(),
        }
    }

    /// Decides on a request without a login. `name` is the key, or the prefix of a listing. `own` is
    /// the ACL of the object that has the key, if both exist.
    pub fn decide(&self, action: Action, name: &str, own: Option<Acl>) -> Option<Ground> {
        // As at Amazon, only an object's own ACL allows reading it. All else is a right to the bucket.
        let is_granted = match action {
            Action::Get => own.is_some_and(|acl| acl != Acl::Private),
            _ => actions_of(self.acl).contains(&action),
        };
        if is_granted {
            return Some(Ground::Acl);
        }

        // A leader of 0.1.6 reports a working file as an object.
        if action == Action::Get && is_reserved_key(name) {
            return None;
        }

        // As at Amazon, `private` is no denial to a policy. Some clients send it with every upload.
        let covers = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        let mut patterns = self.policy.iter();
        patterns
            .any(|(pattern, actions)| actions.contains(&action) && covers(pattern))
            .then_some(Ground::Policy)
    }

    /// The actions that [`decide`](Self::decide) allows for objects without an ACL. Empty if the
    /// bucket is private.
    pub fn patterns(&self) -> Patterns {
        let mut patterns = self.policy.clone();
        if self.acl != Acl::Private {
            patterns.entry("*".into()).or_default().extend(actions_of(self.acl));
        }
        patterns
    }
}

/// The actions that the ACL of a bucket allows.
fn actions_of(acl: Acl) -> &'static [Action] {
    use Action::{Abort, Delete, List, Locate, Publish, Put};
    match acl {
        Acl::Private => &[],
        Acl::Public => &[List, Locate],
        Acl::Writable => &[List, Locate, Put, Delete, Abort, Publish],
    }
}
