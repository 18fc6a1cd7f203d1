//! The link as release 0.1.6 speaks it. The next release deletes this module.
//!
//! Every frame is compact, has kind 0, and begins with the number of its variant.

use std::io;

use synod_codec::frame::{self, Frame};
use synod_codec::{decode, encode};
use synod_net::hello::Version;

use super::{Down, Up};

pub(super) const VERSION: Version = Version::WITHOUT_HELLO;

pub(super) fn write_up(up: &Up, out: &mut Vec<u8>) {
    frame::write(0, 0, out, |out| match up {
        Up::Report(report) => encode(&(0u8, report), out),
        Up::Left { worker } => encode(&(1u8, worker), out),
    });
}

pub(super) fn read_up(frame: &Frame) -> io::Result<Up> {
    let up = match &frame.payload[..] {
        [0, rest @ ..] => decode(rest).map(Up::Report),
        [1, rest @ ..] => decode(rest).map(|worker| Up::Left { worker }),
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    up.map_err(io::Error::other)
}

pub(super) fn write_down(down: &Down, out: &mut Vec<u8>) {
    frame::write(0, 0, out, |out| match down {
        Down::Nodes { addresses } => encode(&(0u8, addresses), out),
        Down::Orders(orders) => encode(&(1u8, orders), out),
        Down::Duplicate => out.push(2),
    });
}

pub(super) fn read_down(frame: &Frame) -> io::Result<Down> {
    let down = match &frame.payload[..] {
        [0, rest @ ..] => decode(rest).map(|addresses| Down::Nodes { addresses }),
        [1, rest @ ..] => decode(rest).map(Down::Orders),
        [2] => Ok(Down::Duplicate),
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    down.map_err(io::Error::other)
}
