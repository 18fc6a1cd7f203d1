//! The former names of released items.

use alloc::vec::Vec;

use super::{MEMBERS_PROTOCOL, WatchMessage, write_watch_message};

/// The former name of [`MEMBERS_PROTOCOL`].
#[deprecated(note = "renamed to `MEMBERS_PROTOCOL`")]
pub const TELLS_MEMBERS: u16 = MEMBERS_PROTOCOL;

/// The former name of [`write_watch_message`].
#[deprecated(note = "renamed to `write_watch_message`")]
pub fn write_said(id: u64, message: &WatchMessage, out: &mut Vec<u8>) {
    write_watch_message(id, message, out);
}
