//! The tree alone, with its invariants checked after each step.

use bytes::Bytes;

use super::*;
use crate::objects::ACL;
use crate::quotas::{Amount, QUOTA};

#[test]
fn quotas_and_indexes_follow_links_copies_and_removals() {
    let (mut tree, mut context) = (Tree::default(), Context::default());
    context.enable(Feature::Quotas);
    let path = "/a/b/file".parse().unwrap();
    let entry = tree.make_parents(&path, "ann", &mut context).unwrap();
    let file = tree.add(entry, Some(Layout::default()), Access::new("ann", 0o644), &mut context);
    let top = tree.lookup((ROOT, "a")).unwrap();
    let limit = Amount { bytes: 100, files: 10 }.encode();
    tree.set_attribute(top, QUOTA.into(), Some(limit), None, &context).unwrap();
    tree.set_attribute(file, ACL.into(), Some(Bytes::from("private")), None, &context).unwrap();

    // A file counts once for each name.
    tree.link((top, "twin"), file, &context);
    tree.count_link(file, &context);
    tree.set_length(file, 7, &context);
    assert_eq!(tree.quota(top).unwrap().used, Amount { bytes: 14, files: 3 });
    tree.assert_invariants(&context);

    // The two names of the file become two names of one copy.
    assert_eq!(tree.copy(top, (ROOT, "copy"), false, &mut context).len(), 3);
    tree.assert_invariants(&context);

    assert!(!tree.remove_name((top, "twin"), file, &context));
    assert!(!tree.has_private_file(top) && tree.has_private_file(entry.0));
    assert!(tree.remove_name(entry, file, &context));
    tree.remove(file);
    assert_eq!(tree.quota(top).unwrap().used, Amount { bytes: 0, files: 1 });
    tree.assert_invariants(&context);
}

#[test]
fn nested_quotas_are_counted_when_they_are_enabled() {
    let (mut tree, mut context) = (Tree::default(), Context::default());
    for path in ["/a/file", "/a/b/file", "/a/b/c/file"] {
        let path = path.parse().unwrap();
        let entry = tree.make_parents(&path, "ann", &mut context).unwrap();
        let file =
            tree.add(entry, Some(Layout::default()), Access::new("ann", 0o644), &mut context);
        tree.set_length(file, 7, &context);
    }
    let outer = tree.lookup((ROOT, "a")).unwrap();
    let inner = tree.lookup((outer, "b")).unwrap();
    for directory in [outer, inner] {
        let limit = Amount { bytes: 100, files: 10 }.encode();
        tree.set_attribute(directory, QUOTA.into(), Some(limit), None, &context).unwrap();
    }

    context.enable(Feature::Quotas);
    tree.follow_all_quotas(&context);
    assert_eq!(tree.quota(inner).unwrap().used, Amount { bytes: 14, files: 3 });
    assert_eq!(tree.quota(outer).unwrap().used, Amount { bytes: 21, files: 5 });
}
