//! The list of buckets that the file server gives to the console and to `doctor`, as JSON.

use serde::{Deserialize, Serialize};

/// The route of the console's calls. The body `"buckets"` asks for [`Buckets`].
pub const CONSOLE_ROUTE: &str = "/fs/console";

/// The buckets that the caller may read.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Buckets {
    /// The directory that holds the buckets.
    pub root: String,
    pub buckets: Vec<Bucket>,
    /// Number of files with a public ACL that were too many to examine.
    pub unexamined: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Bucket {
    pub path: String,
    /// Number of entries directly in the bucket's directory.
    pub entries: u64,
    pub owner: String,
    #[serde(flatten)]
    pub exposure: Exposure,
}

/// The public access to one bucket. `doctor --json` prints only this part.
#[derive(Debug, Serialize, Deserialize)]
pub struct Exposure {
    pub name: String,
    pub acl: Option<String>,
    pub public: Vec<PublicKeys>,
    /// Number of objects with a public ACL of their own.
    pub public_objects: u64,
    /// The names of a few of these objects.
    pub examples: Vec<String>,
}

/// A pattern of keys, and the verbs for what anyone may do with them.
#[derive(Debug, Serialize, Deserialize)]
pub struct PublicKeys {
    pub keys: String,
    pub allows: Vec<String>,
}
