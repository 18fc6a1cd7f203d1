//! The facts that pass from one file to another, from feature level 6 on. Protection passes on.
//! Public access and lifecycle rules do not, because nobody has asked for them at the new place.

use super::{ACL, PREFIX, TAGS};

/// The value of [`ACL`] that a private object passes on to its replacement.
pub(crate) const PRIVATE: &[u8] = b"private";
/// The value of [`ACL`] on a file that may become a private object. It grants nothing, like `private`,
/// but does not pass to a replacement, and a rename can end it.
pub const WITHHELD: &[u8] = b"withheld";

/// Whether a duplicate of a file or directory gets this extended attribute.
pub fn is_inherited(name: &str, value: &[u8], is_directory: bool) -> bool {
    match name {
        ACL => value == PRIVATE || value == WITHHELD,
        TAGS => true,
        // Any other setting of a bucket could publish or delete its objects.
        _ => !(is_directory && name.starts_with(PREFIX)),
    }
}
