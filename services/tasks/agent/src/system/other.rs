//! The implementation for other systems: every call fails.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};

use rustix::process::{Gid, Pid, Signal, Uid};

pub(crate) fn adopt_orphans() -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn cores() -> io::Result<u64> {
    Err(Unsupported.into())
}

pub(crate) fn punch(_: &File, _: u64) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn signal_if(_: Pid, _: Signal, _: impl FnOnce() -> bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn set_ids(_: Uid, _: Gid, _: &[Gid], _: bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn mount_passage(_: &[CString]) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn page_bytes() -> u64 {
    4_096
}
