//! The link as release 0.1.6 speaks it. The next release deletes this module.
//!
//! Every frame is compact. The routes have a kind of their own. Any other frame has kind 0, and begins
//! with the number of its variant.

use std::io;

use hyper::Uri;
use synod_codec::decode;
use synod_codec::frame::Frame;
use synod_net::hello::Version;

use super::{Down, Up, write_compact};

pub(super) const VERSION: Version = Version::WITHOUT_HELLO;
/// The parameter without which a master of 0.1.6 takes an agent for one of 0.1.5.
pub(super) const QUERY: &str = "proxy_protocol=1";
const ROUTES: u8 = 2;

/// Whether the agent that asks for `uri` is older than 0.1.6, and so could not decode the routes.
pub fn is_older_agent(version: Version, uri: &Uri) -> bool {
    version == VERSION && !uri.query().unwrap_or_default().split('&').any(|pair| pair == QUERY)
}

pub(super) fn write_up(up: &Up, out: &mut Vec<u8>) {
    match up {
        Up::Message(message) => write_compact(0, &(0u8, message), out),
        Up::Piece(number, piece) => write_compact(0, &(1u8, number, piece), out),
        Up::Ports { states } => write_compact(0, &(2u8, states), out),
    }
}

pub(super) fn read_up(frame: &Frame) -> io::Result<Up> {
    let up = match &frame.payload[..] {
        [0, rest @ ..] => decode(rest).map(Up::Message),
        [1, rest @ ..] => decode(rest).map(|(number, piece)| Up::Piece(number, piece)),
        [2, rest @ ..] => decode(rest).map(|states| Up::Ports { states }),
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    up.map_err(io::Error::other)
}

pub(super) fn write_down(down: &Down, out: &mut Vec<u8>) {
    match down {
        Down::Routes { table } => write_compact(ROUTES, table, out),
        Down::Message(message) => write_compact(0, &(0u8, message), out),
        Down::Read { number, read } => write_compact(0, &(1u8, number, read), out),
        Down::Masters { addresses } => write_compact(0, &(2u8, addresses), out),
        Down::Measure { number } => write_compact(0, &(4u8, number), out),
        Down::Exec { number, container, ticket } => {
            write_compact(0, &(5u8, number, container, ticket), out);
        }
        Down::Times { number, read, since_ms } => {
            write_compact(0, &(6u8, number, read, since_ms), out);
        }
    }
}

pub(super) fn read_down(frame: &Frame) -> io::Result<Down> {
    let down = match &frame.payload[..] {
        all if frame.kind == ROUTES => decode(all).map(|table| Down::Routes { table }),
        [0, rest @ ..] => decode(rest).map(Down::Message),
        [1, rest @ ..] => decode(rest).map(|(number, read)| Down::Read { number, read }),
        [2, rest @ ..] => decode(rest).map(|addresses| Down::Masters { addresses }),
        [4, rest @ ..] => decode(rest).map(|number| Down::Measure { number }),
        [5, rest @ ..] => {
            decode(rest).map(|(number, container, ticket)| Down::Exec { number, container, ticket })
        }
        [6, rest @ ..] => {
            decode(rest).map(|(number, read, since_ms)| Down::Times { number, read, since_ms })
        }
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    down.map_err(io::Error::other)
}
