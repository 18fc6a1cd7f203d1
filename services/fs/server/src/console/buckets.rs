//! Lists the buckets with all that is public in them, for the console and for `doctor`.

use std::collections::BTreeMap;

use synod_consensus::StateMachine;
use synod_fs_client::buckets::{Bucket, Buckets, Exposure, PublicKeys};
use synod_fs_client::{Error, Refusal};
use synod_fs_namespace::inode::{InodeAnswer, InodeQuery};
use synod_fs_namespace::objects::public::{Acl, Action, Grants};
use synod_fs_namespace::objects::{Attributes, ObjectAnswer, ObjectQuery, check_bucket_name};
use synod_fs_namespace::{Answer, Namespace, Path, Query, Status};
use synod_http::Caller;
use synod_io::task::spawn_read_only;
use synod_rights::Kind;

use super::Console;

/// The most files with a public ACL that one call examines. This bounds its cost.
const MAX_EXAMINED: usize = 10_000;
/// The most public objects that are named for each bucket.
const MAX_NAMED: usize = 5;

impl Console {
    /// The buckets that the caller may read.
    pub(super) async fn buckets(&self, caller: &Caller) -> Result<Buckets, Error> {
        let root = self.s3.root.clone();
        let entries = match self.client.list(&root).await {
            Err(Error::Refused(Refusal::NotFound)) => Vec::new(),
            entries => entries?,
        };
        let readable = entries.into_iter().filter_map(|(name, status)| {
            let path = root.join(&name).ok()?;
            let is_bucket = status.is_directory() && check_bucket_name(&name).is_ok();
            (is_bucket && crate::permit::has(caller, Kind::Read, &path)).then_some((path, status))
        });
        let readable = Vec::from_iter(readable);

        // An outdated copy could call a public bucket private.
        let outdated = || Error::Unavailable("this node cannot read the current state".into());
        self.master.catch_up().await.map_err(|_| outdated())?;
        let state = self.master.group.look(Namespace::clone).await.ok_or_else(outdated)?;
        spawn_read_only(move || describe(&state, &root, &readable)).await.map_err(|_| outdated())
    }
}

fn describe(state: &Namespace, root: &Path, buckets: &[(Path, Status)]) -> Buckets {
    let (files, unexamined) = state.published_files(MAX_EXAMINED);
    let mut published = BTreeMap::<&str, Vec<&str>>::new();
    for (bucket, name) in files.iter().filter_map(|path| split(root, path)) {
        published.entry(bucket).or_default().push(name);
    }

    let buckets = buckets.iter().map(|(path, status)| {
        let attributes = attributes(state, path).unwrap_or_default();
        let patterns = Grants::of(path, &attributes).patterns();
        let public = patterns.into_iter().filter_map(|(keys, actions)| {
            let allows = Vec::from_iter(actions.into_iter().filter_map(verb).map(String::from));
            (!allows.is_empty()).then_some(PublicKeys { keys, allows })
        });
        let name = path.name().expect("a bucket is an entry of a directory");
        let objects = published.get(name).map_or(&[][..], Vec::as_slice);
        let exposure = Exposure {
            name: name.into(),
            acl: Acl::of(&attributes).map(|acl| acl.name().into()),
            public: public.collect(),
            public_objects: objects.len() as u64,
            examples: objects.iter().take(MAX_NAMED).map(|&object| object.into()).collect(),
        };
        let owner = status.access.owner.clone();
        Bucket { path: path.as_str().into(), entries: status.size, owner, exposure }
    });
    Buckets {
        root: root.as_str().into(),
        buckets: buckets.collect(),
        unexamined: unexamined as u64,
    }
}

/// The name of the bucket that holds a file, and the rest of the file's path.
pub(super) fn split<'a>(root: &Path, path: &'a Path) -> Option<(&'a str, &'a str)> {
    let below = path.as_str().strip_prefix(root.as_str().trim_end_matches('/'))?;
    below.strip_prefix('/')?.split_once('/')
}

/// The word for an action. `None` if the action shows and changes nothing by itself.
fn verb(action: Action) -> Option<&'static str> {
    match action {
        Action::Get => Some("read"),
        Action::List => Some("list"),
        Action::Put => Some("write"),
        Action::Delete => Some("delete"),
        Action::Abort => Some("abort uploads"),
        Action::ListParts => Some("list parts"),
        Action::ListUploads => Some("list uploads"),
        Action::Locate | Action::Publish => None,
    }
}

fn attributes(state: &Namespace, bucket: &Path) -> Option<Attributes> {
    let query = Query::Inode(InodeQuery::Object(ObjectQuery::Bucket(bucket.clone()).into()));
    let Ok(Answer::Inode(Ok(answer))) = state.read(&query) else { return None };
    let InodeAnswer::Object(ObjectAnswer::Bucket(attributes)) = *answer else { return None };
    Some(attributes)
}
