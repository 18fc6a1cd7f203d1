//! Who may do what: users, roles and tokens, as a replicated state machine.
//!
//! A user has roles, a role has [permissions](Permission), and a request has a [`Need`]. It is allowed if one
//! permission covers it; nothing is allowed otherwise. Passwords and tokens enter as hashes: whoever asks makes them.
//!
//! | part | what it is |
//! |---|---|
//! | `permission` | what can be granted, what is needed, and when the one covers the other |
//! | [`Command`], [`Listing`] | what administrators say and hear |
//! | [`Rights`] | the state machine. A copy takes no time, so that nodes check requests against one |
//!
//! Promises:
//!
//! 1. [`ROOT`] exists and may do everything, whatever was commanded.
//! 2. A [`Proof`] counts only while the password or token that it was made with does.
//! 3. A user who is removed and added again has nothing of the old one: no role, password, token or session.

#![no_std]

extern crate alloc;

mod message;
mod permission;
mod state;
#[cfg(test)]
mod tests;

pub use message::{Command, Digest, ListedToken, ListedUser, Listing, Password, Response, Token};
pub use permission::{Kind, Names, Need, Permission};
pub use state::{Proof, Rights, Standing};

/// The user who may do everything.
pub const ROOT: &str = "root";

/// What nodes are called, who may do everything too. No user has this name.
pub const NODE: &str = "node";

/// This service. Who administers it can give anybody any right.
pub const AUTH: &str = "auth";

/// The cluster itself, as a service: its members, its metrics, its machines.
pub const CLUSTER: &str = "cluster";
