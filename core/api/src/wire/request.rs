//! Encodes the requests of a client.

use alloc::vec::Vec;

use synod_codec::{encode, frame};

use super::kind;
use crate::message::{Command, Query, Revision};
use crate::mvcc::Read;

pub fn write_command(id: u64, command: &Command, out: &mut Vec<u8>) {
    frame::write(kind::WRITE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(command, out);
    });
}

pub fn write_query(id: u64, query: &Query, out: &mut Vec<u8>) {
    frame::write(kind::READ, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(query, out);
    });
}

/// Appends a request to answer `query` from what the node has applied to `out`.
pub fn write_stale(id: u64, query: &Query, at_least: Revision, out: &mut Vec<u8>) {
    frame::write(kind::STALE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(&(at_least, query), out);
    });
}

pub fn write_status(id: u64, out: &mut Vec<u8>) {
    frame::write(kind::STATUS, 0, out, |out| out.extend_from_slice(&id.to_le_bytes()));
}

pub fn write_services(id: u64, out: &mut Vec<u8>) {
    frame::write(kind::SERVICES, 0, out, |out| out.extend_from_slice(&id.to_le_bytes()));
}

/// Appends [`Ask::Evaluate`](super::Ask::Evaluate) to `out`.
pub fn write_read(id: u64, read: &Read, at_least: Option<Revision>, out: &mut Vec<u8>) {
    frame::write(kind::EVALUATE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(&(at_least, read), out);
    });
}
