//! The implementation for other systems: every call fails.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};

use rustix::process::{Gid, Pid, Signal, Uid};

pub fn adopt_orphans() -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn cores() -> io::Result<u64> {
    Err(Unsupported.into())
}

pub fn punch(_: &File, _: u64) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn signal_if(_: Pid, _: Signal, _: impl FnOnce() -> bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn set_ids(_: Uid, _: Gid, _: &[Gid], _: bool) -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn mount_passage(_: &[CString]) -> io::Result<()> {
    Err(Unsupported.into())
}

pub fn page_bytes() -> u64 {
    4_096
}

pub(crate) fn unshare_pids() -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn mount_own_proc() -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn detach() -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn bind(_: &CStr, _: &CStr) -> io::Result<()> {
    Err(Unsupported.into())
}

pub(crate) fn cover(_: &CStr) -> io::Result<()> {
    Err(Unsupported.into())
}
