//! The requests, events and view of a replica.

use core::fmt;

use bytes::Bytes;
use serde::Serialize;
use synod_engine::{NodeId, Token};

use super::Entry;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Sets or deletes a key. Ends at once in [`Event::Written`] or [`Event::Refused`].
    Write {
        key: Bytes,
        /// The new value. `None` deletes the key.
        value: Option<Bytes>,
        /// The writer's clock, in any unit that all nodes share. It orders concurrent writes.
        time: u64,
    },
    /// Adds a peer. No event follows.
    AddPeer(NodeId),
    /// Removes a peer and drops the pending mail to it. No event follows.
    RemovePeer(NodeId),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// The write is in this node's memory, and is being propagated to the others.
    Written(Token, Entry),
    /// The write was refused. No state changed.
    Refused(Token, Refusal),
    /// A peer had a newer entry.
    Learned(Entry),
    /// The death certificate of this key was dropped.
    Expired(Bytes),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Refusal {
    /// Key and value together exceed this many bytes.
    TooLarge(usize),
    /// The key is new, and the table has this many entries already.
    Full(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct View {
    /// Keys that have a value.
    pub values: usize,
    /// Active death certificates.
    pub certificates: usize,
    pub dormant: usize,
    /// Mail messages that await a receipt.
    pub mail: usize,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written(token, entry) => write!(f, "wrote {entry} for {token}"),
            Self::Refused(token, refusal) => write!(f, "refused {token}: {refusal}"),
            Self::Learned(entry) => write!(f, "learned {entry}"),
            Self::Expired(key) => write!(f, "dropped the certificate of {}", key.escape_ascii()),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge(max_bytes) => write!(f, "key and value exceed {max_bytes} bytes"),
            Self::Full(max_entries) => write!(f, "the table is full with {max_entries} entries"),
        }
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { values, certificates, dormant, mail } = self;
        write!(f, "{values} values, {certificates} certificates, {dormant} dormant, {mail} letters")
    }
}
