//! Estimates the memory of users and roles, for the node's quota. No result depends on these figures.

use super::{Rights, User};
use crate::{KeyGrant, Permission};

/// A user or a role with its name, and the first node of its set. A password adds nothing, so it can
/// be changed on a full node.
const ROW_BYTES: usize = 1 << 10;
/// A token, which is in two maps with its own name and its user's.
const TOKEN_BYTES: usize = 1 << 10;
/// A permission, a range of keys or a role of a user, beside its text.
const ITEM_BYTES: usize = 128;

impl Rights {
    /// Walks all rows. Rights change rarely, and their number is limited.
    pub(super) fn used_bytes(&self) -> usize {
        let of_user =
            |user: &User| user.roles.iter().map(|role| ITEM_BYTES + role.len()).sum::<usize>();
        let of_permission =
            |right: &Permission| ITEM_BYTES + right.service.len() + right.prefix.len();
        let of_grant =
            |grant: &KeyGrant| ITEM_BYTES + grant.range.key.len() + grant.range.range_end.len();
        ROW_BYTES * (self.users.len() + self.roles.len())
            + TOKEN_BYTES * self.bearers.len()
            + self.users.values().map(of_user).sum::<usize>()
            + self.roles.values().flatten().map(of_permission).sum::<usize>()
            + self.key_grants.values().flatten().map(of_grant).sum::<usize>()
            + self.trust.used_bytes()
    }
}
