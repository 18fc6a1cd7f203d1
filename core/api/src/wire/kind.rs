//! The kinds of frames.

pub(super) const HELLO: u8 = 1;
pub(super) const WELCOME: u8 = 2;
pub(super) const GOODBYE: u8 = 3;
pub(super) const WRITE: u8 = 4;
pub(super) const READ: u8 = 5;
pub(super) const STATUS: u8 = 6;
pub(super) const REPLY: u8 = 7;
pub(super) const STALE: u8 = 8;
pub(super) const WATCH: u8 = 9;
pub(super) const CANCEL: u8 = 10;
pub(super) const WATCH_MESSAGE: u8 = 11;
pub(super) const PROGRESS: u8 = 12;
pub(super) const OPERATE: u8 = 13;
pub(super) const MEMBERS: u8 = 14;
pub(super) const SERVICES: u8 = 15;
pub(super) const ADMIN: u8 = 16;
pub(super) const EVALUATE: u8 = 17;
pub(super) const FOUNDING: u8 = 18;
