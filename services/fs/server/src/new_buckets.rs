//! Closes the buckets that clients of files make by their paths, such as `fs mkdir` and WebHDFS.
//!
//! The bucket is made by a command of its own, so members of every release apply the same change.

use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::objects::{BUCKET_MODE, check_bucket_name};
use synod_fs_namespace::{Access, Change, Command, Namespace};
use synod_io::random;

use crate::master::Master;

impl Master {
    /// The command that must precede `command`, if that would make a bucket.
    pub(crate) async fn bucket_for(&self, command: &Command) -> Option<Command> {
        let (directory, access) = match command {
            Command::Change(_, path, Change::MakeDirectory(access)) => (path.clone(), access),
            Command::Change(_, path, Change::Create { access, .. }) => (path.parent(), access),
            _ => return None,
        };
        let root = &self.bucket_root;
        let name = directory.names().nth(root.names().count())?;
        if !directory.starts_with(root) || check_bucket_name(name).is_err() {
            return None;
        }

        let bucket = root.join(name).ok()?;
        let path = bucket.clone();
        if self.group.look(move |state: &Namespace| state.find(&path)).await.flatten().is_some() {
            return None;
        }
        // If another client makes the bucket first, this changes nothing.
        let make = Change::MakeDirectory(Access::new(&access.owner, BUCKET_MODE));
        Some(Command::Change(RequestId { session: random::u64(), number: 0 }, bucket, make))
    }
}
