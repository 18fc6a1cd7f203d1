//! The rights that ACLs and policies give to anyone.

use synod_fs_namespace::objects::public::Action::{
    Abort, Delete, Get, List, ListParts, ListUploads, Publish, Put,
};
use synod_fs_namespace::objects::public::{Acl, Action, BucketPolicy, Grants, Ground, POLICY};
use synod_fs_namespace::objects::{ACL, Attributes};

fn grants(at: &str, acl: Option<&'static str>, patterns: &[(&str, Action)]) -> Grants {
    let patterns = patterns.iter().map(|(name, action)| ((*name).into(), [*action].into()));
    let policy = BucketPolicy {
        bucket: "box".into(),
        patterns: patterns.collect(),
        document: String::new(),
    };
    let mut attributes = Attributes::from([(POLICY.into(), policy.encode())]);
    attributes.extend(acl.map(|acl| (ACL.into(), acl.into())));
    Grants::of(&at.parse().unwrap(), &attributes)
}

#[test]
fn only_its_own_acl_makes_an_object_readable() {
    // The columns are the ACLs of the object: none, private, public-read, public-read-write.
    let owns = [None, Some(Acl::Private), Some(Acl::Public), Some(Acl::Writable)];
    for (acl, lists, writes) in [
        (None, false, false),
        (Some("private"), false, false),
        (Some("Public-Read"), false, false),
        (Some("public-read"), true, false),
        (Some("public-read-write"), true, true),
    ] {
        let grants = grants("/buckets/box", acl, &[]);
        let allows = |action| owns.map(|own| grants.decide(action, "k", own).is_some());
        assert_eq!(allows(Get), [false, false, true, true], "{acl:?}");
        assert_eq!(allows(List), [lists; 4], "{acl:?}");
        assert_eq!([Put, Delete, Abort, Publish].map(allows), [[writes; 4]; 4], "{acl:?}");
        assert_eq!([ListParts, ListUploads].map(allows), [[false; 4]; 2], "{acl:?}");
        assert_eq!(grants.patterns().is_empty(), !lists);
    }
}

#[test]
fn a_policy_allows_only_its_actions_on_its_keys_of_its_bucket() {
    let patterns = [("pub/*", Get), ("logo", Get), ("in/*", Put)];
    let own = grants("/buckets/box", None, &patterns);
    for (action, name, is_allowed) in [
        (Get, "pub/a/b", true),
        (Get, "pub/.put-0123456789abcdef01234567", false),
        (Get, "pub/.job-0123456789abcdef/input-0", false),
        (Get, "pub", false),
        (Get, "logo", true),
        (Get, "logo2", false),
        (List, "pub/", false),
        (Get, "in/a", false),
        (Put, "in/a", true),
        (Publish, "in/a", false),
    ] {
        let ground = own.decide(action, name, Some(Acl::Private));
        assert_eq!(ground, is_allowed.then_some(Ground::Policy), "{action:?} {name}");
    }
    assert_eq!(grants("/buckets/renamed", None, &patterns).decide(Get, "logo", None), None);
}
