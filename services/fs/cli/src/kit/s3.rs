//! The S3 API in the test tools.

pub(super) mod bench;
mod client;
mod tenant;
pub(super) mod torture;
