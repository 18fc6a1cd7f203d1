//! Checks the list of peers of a replica or of a participant in an election.

use std::num::NonZeroU16;
use std::{fmt, io};

/// Returns the address of `own_id`, if all ids and addresses are distinct and well-formed. Names are
/// not resolved, because that may fail while a peer's machine is down.
pub(crate) fn check(own_id: u64, peers: &[(u64, String)]) -> io::Result<&str> {
    for (position, (id, address)) in peers.iter().enumerate() {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        if host.is_empty() || host.contains(['/', ' ']) || port.parse::<NonZeroU16>().is_err() {
            return Err(invalid(format!("peer {id} needs a host:port, and has {address:?}")));
        }

        for (other_id, other_address) in &peers[..position] {
            if other_id == id {
                return Err(invalid(format!("two peers have the id {id}")));
            }
            if other_address == address {
                return Err(invalid(format!("two peers have the address {address}")));
            }
        }
    }

    match peers.iter().find(|(id, _)| *id == own_id) {
        Some((_, address)) => Ok(address),
        None => Err(invalid(format!("this node's id, {own_id}, is not among the peers"))),
    }
}

/// The error for settings that are refused before the directory is created.
pub(crate) fn invalid(reason: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{reason}; nothing was changed"))
}
