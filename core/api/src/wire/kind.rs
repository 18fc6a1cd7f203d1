//! The kinds of frames. Release 0.1.6 also uses 1, 2, 13 and 18.

pub const GOODBYE: u8 = 3;
pub const WRITE: u8 = 4;
pub const READ: u8 = 5;
pub const STATUS: u8 = 6;
pub const REPLY: u8 = 7;
pub const STALE: u8 = 8;
pub const WATCH: u8 = 9;
pub const CANCEL: u8 = 10;
pub const WATCH_MESSAGE: u8 = 11;
pub const PROGRESS: u8 = 12;
pub const MEMBERS: u8 = 14;
pub const SERVICES: u8 = 15;
pub const EVALUATE: u8 = 17;

// The payloads of these kinds carry names.
pub const ADMIN: u8 = 16;
pub const WELCOME: u8 = 19;
pub const OPERATE: u8 = 20;
/// The reply to `STATUS` or `SERVICES`.
pub const REPORT: u8 = 21;
