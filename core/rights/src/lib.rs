//! Access control: users, roles and tokens, as a replicated state machine.
//!
//! A user has roles, a role has [permissions](Permission), and a request has a [`Need`]. A request
//! is allowed only if one permission covers it. Passwords and tokens enter as hashes, which the
//! caller computes.
//!
//! | part | contents |
//! |---|---|
//! | `permission` | permissions, the needs of requests, and how they are matched |
//! | [`Command`], [`Listing`] | the requests and responses for administrators |
//! | [`Batch`], [`KeyGrant`] | the changes of the etcd API, and its rights to ranges of keys |
//! | [`AccessKey`] | the keys of S3's clients |
//! | `trust` | revocations, recorded keys, tokens for joining, and whether the cluster is secure |
//! | [`Rights`] | the state machine. Cloning is cheap, so nodes check requests against a clone |
//!
//! Guarantees:
//!
//! 1. [`ROOT`] exists and may do everything, regardless of any command.
//! 2. A [`Proof`] is valid only as long as the password or token that it was made with.
//! 3. A user who is removed and added again inherits no role, password, token or session.

#![no_std]

extern crate alloc;

mod access_key;
mod batch;
mod keys;
mod message;
mod permission;
mod state;
#[cfg(test)]
mod tests;
pub mod trust;

pub use access_key::AccessKey;
pub use batch::{Batch, Change};
pub use keys::{KeyGrant, KeyRange, KeySet};
pub use message::{Command, Digest, ListedToken, ListedUser, Listing, Password, Response, Token};
pub use permission::{Kind, Names, Need, Permission};
pub use state::{Proof, Rights, Standing};

/// The user who may do everything.
pub const ROOT: &str = "root";

/// The name under which nodes act. They may do everything too, and no user can have this name.
pub const NODE: &str = "node";

/// The name of this service. Its administrators can grant any right to any user.
pub const AUTH: &str = "auth";

/// Backups, as a service. `admin` on it allows taking them. `read` is not used, because `read` on
/// `*` must not reveal password hashes.
pub const BACKUP: &str = "backup";

/// The name of the key-value store, the only service with rights to ranges.
pub const KV: &str = "kv";

/// The cluster itself, as a service: its members, its metrics, its machines.
pub const CLUSTER: &str = "cluster";
