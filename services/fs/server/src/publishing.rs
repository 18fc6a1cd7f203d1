//! Writes to the audit log the commands of the native port that can make objects public.

use synod_fs_namespace::Command;
use synod_fs_namespace::inode::{Op, Subject};
use synod_fs_namespace::objects::public::{POLICY, is_granting};
use synod_fs_namespace::objects::{ACL, Attributes, Key, ObjectOp};
use synod_http::Caller;
use synod_rights::NODE;

/// Call this after the command is authorized, and before it is proposed.
pub(crate) fn audit(caller: &Caller, command: &Command) {
    let Command::Inode(_, _, op) = command else { return };
    // The S3 port is a client too. It writes its own lines, with the user of the access key. Without
    // certificates it has no name, and only its settings of buckets get a second line here.
    let subject = match (op, caller.name()) {
        (_, Some(NODE)) => None,
        (Op::SetAttribute { subject, name, value: Some(value), .. }, _) => grants(name, value)
            .then(|| match subject {
                Subject::Path(path) => format!("{:?}", path.as_str()),
                Subject::Id(id) => format!("inode {}", id.0),
            }),
        (op, Some(_)) => op.object_op().and_then(published_by),
        _ => None,
    };
    if let Some(subject) = subject {
        let (user, address) = (caller.name(), caller.address());
        tracing::warn!(target: "audit", user, %address, "requested: give {subject} a public ACL or a policy");
    }
}

fn grants(name: &str, value: &[u8]) -> bool {
    name == POLICY || name == ACL && is_granting(value)
}

fn published_by(op: &ObjectOp) -> Option<String> {
    let any = |attributes: &Attributes| attributes.iter().any(|(name, value)| grants(name, value));
    let Key { bucket, name } = match op {
        ObjectOp::MakeBucket(path, _, attributes) if any(attributes) => {
            return Some(format!("{:?}", path.as_str()));
        }
        ObjectOp::Put(put) | ObjectOp::PutCopy(put) if any(&put.attributes) => &put.key,
        ObjectOp::BeginUpload(key, _, attributes) if any(attributes) => key,
        ObjectOp::SetAttribute(key, name, Some(value)) if grants(name, value) => key,
        _ => return None,
    };
    Some(format!("{:?}", format!("{}/{name}", bucket.as_str())))
}
