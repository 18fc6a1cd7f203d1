//! Owners, modes and access control lists. They are stored and shown, and nothing enforces them.

use std::collections::BTreeMap;

use serde_json::json;
use synod_fs_client::{Access, Attribute, Change, Error, Refusal};

use crate::webhdfs::{Call, Exception, Reply, empty, reply};

/// Maximum attempts of a change that conflicts with concurrent changes of the same attributes.
const ATTEMPTS: usize = 16;

/// An edit of an access control list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edit {
    Replace,
    Modify,
    Remove,
    RemoveDefault,
    RemoveAll,
}

/// Maps an ACL subject, such as `default:user:ann`, to its permissions, such as `r-x`.
type Entries<'a> = BTreeMap<&'a str, &'a str>;

impl Call {
    pub(crate) async fn acl_status(&self) -> Reply {
        let access = self.client.status(&self.path).await?.access;
        reply(&json!({ "AclStatus": {
            "entries": access.acl.split_terminator(',').collect::<Vec<_>>(),
            "owner": access.owner,
            "group": access.group,
            "permission": format!("{:o}", access.mode),
            "stickyBit": access.mode & 0o1000 != 0,
        } }))
    }

    pub(crate) async fn set_owner(&self) -> Reply {
        let (owner, group) = (self.text("owner"), self.text("group"));
        owner.or(group).ok_or_else(|| Exception::illegal("both owner and group are empty"))?;
        let changed = |old: &Access| Access {
            owner: owner.unwrap_or(&old.owner).into(),
            group: group.unwrap_or(&old.group).into(),
            ..old.clone()
        };
        self.update(changed).await
    }

    pub(crate) async fn set_permission(&self) -> Reply {
        let mode = self.access(0o755)?.mode;
        self.update(|old| Access { mode, ..old.clone() }).await
    }

    pub(crate) async fn edit_acl(&self, edit: Edit) -> Reply {
        let spec = match edit {
            Edit::Replace | Edit::Modify | Edit::Remove => self.required("aclspec")?,
            Edit::RemoveDefault | Edit::RemoveAll => String::new(),
        };
        let given = parse(&spec, edit).ok_or_else(|| {
            Exception::illegal("an ACL entry is [default:]user|group|mask|other:NAME:rwx")
        })?;
        self.update(|old| edited(old, edit, &given)).await
    }

    async fn update(&self, changed: impl Fn(&Access) -> Access) -> Reply {
        for _ in 0..ATTEMPTS {
            let from = Access::clone(&self.client.status(&self.path).await?.access);
            let to = changed(&from);
            match self.change(Change::Set(vec![Attribute::Access { from, to }])).await {
                Err(Error::Refused(Refusal::Superseded)) => {}
                set => return empty(set),
            }
        }
        Err(Refusal::Superseded.into())
    }
}

fn parse(spec: &str, edit: Edit) -> Option<Entries<'_>> {
    let entries = spec.split_terminator(',').map(|entry| {
        let unscoped = entry.strip_prefix("default:").unwrap_or(entry);
        let (kind, rest) = unscoped.split_once(':')?;
        let (name, rights) = rest.split_once(':').unwrap_or((rest, ""));
        let is_known = matches!((kind, name), ("user" | "group", _) | ("mask" | "other", ""));
        let has_rights = matches!(rights.as_bytes(), [b'r' | b'-', b'w' | b'-', b'x' | b'-']);
        let whom = &entry[..entry.len() - rest.len() + name.len()];
        (is_known && (has_rights || edit == Edit::Remove)).then_some((whom, rights))
    });
    entries.collect()
}

fn edited(old: &Access, edit: Edit, given: &Entries<'_>) -> Access {
    let mut entries = parse(&old.acl, Edit::Replace).unwrap_or_default();
    match edit {
        Edit::Replace | Edit::RemoveAll => entries.clone_from(given),
        Edit::Modify => entries.extend(given),
        Edit::Remove => entries.retain(|whom, _| !given.contains_key(whom)),
        Edit::RemoveDefault => entries.retain(|whom, _| !whom.starts_with("default:")),
    }
    // The three entries without a name are the mode.
    let mut mode = old.mode;
    for (whom, shift) in [("user:", 6), ("group:", 3), ("other:", 0)] {
        if let Some(rights) = entries.remove(whom) {
            let bits = rights.bytes().fold(0, |bits, right| bits << 1 | u16::from(right != b'-'));
            mode = mode & !(0o7 << shift) | bits << shift;
        }
    }
    let entries: Vec<_> = entries.iter().map(|(whom, rights)| format!("{whom}:{rights}")).collect();
    Access { mode, acl: entries.join(","), ..old.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_without_a_name_set_the_mode_and_the_others_are_kept() {
        let mut access = Access::new("ann", 0o644);
        for (edit, spec, acl) in [
            (Edit::Replace, "user::rwx,user:bo:r--,group::r-x,other::---", "user:bo:r--"),
            (Edit::Modify, "user:bo:rw-,default:user::rwx", "default:user::rwx,user:bo:rw-"),
            (Edit::Remove, "user:bo", "default:user::rwx"),
            (Edit::RemoveDefault, "", ""),
        ] {
            access = edited(&access, edit, &parse(spec, edit).unwrap());
            assert_eq!((access.mode, access.acl.as_str()), (0o750, acl));
        }
        for bad in ["user", "user:bo", "user:bo:rwxx", "other:bo:rwx", "all::rwx"] {
            assert_eq!(parse(bad, Edit::Modify), None, "{bad}");
        }
    }
}
