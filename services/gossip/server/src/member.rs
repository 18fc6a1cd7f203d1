//! The public record of a member, and the limits on names and facts.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Error, Health};

/// The longest name, group or key.
pub const MAX_NAME_BYTES: usize = 64;
/// The longest value: a fact travels in one datagram.
pub const MAX_VALUE_BYTES: usize = 768;
pub const MAX_FACTS: usize = 256;

/// A member as the local node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// Unique in the group.
    pub name: String,
    /// The member's gossip address.
    pub address: SocketAddr,
    /// The member's state according to the failure detector.
    pub health: Health,
    /// A version that rises whenever the member refutes a suspicion or returns.
    pub incarnation: u64,
    /// The facts that the member has published.
    pub facts: BTreeMap<String, String>,
}

/// Checks that a fact may be published.
///
/// # Errors
/// [`Error::Invalid`], naming the limit.
pub fn check_fact(key: &str, value: &str) -> Result<(), Error> {
    check_name("key", key)?;
    if value.len() > MAX_VALUE_BYTES {
        let size = value.len();
        return Err(Error::Invalid(format!(
            "the value has {size} bytes, but a fact must fit one datagram: at most {MAX_VALUE_BYTES}"
        )));
    }
    Ok(())
}

pub(crate) fn check_name(what: &str, name: &str) -> Result<(), Error> {
    let is_separator =
        |letter: char| letter.is_whitespace() || letter.is_control() || letter == '=';
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(is_separator) {
        return Err(Error::Invalid(format!(
            "a {what} must have 1 to {MAX_NAME_BYTES} bytes, without spaces, control characters or '='"
        )));
    }
    Ok(())
}
