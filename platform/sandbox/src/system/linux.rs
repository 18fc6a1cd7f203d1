//! The implementation for Linux.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;

use rustix::fs::{FallocateFlags, Mode, chmod, fallocate, mkdir};
use rustix::io::Errno;
use rustix::process::{
    Gid, Pid, PidfdFlags, Signal, Uid, chdir, getpid, kill_process, pidfd_open, pidfd_send_signal,
    set_child_subreaper,
};
use rustix::thread::{
    sched_getaffinity, set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};

/// Makes this process the parent of its descendants whose own parents exit.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// The number of cores on which this process may run, which a cpuset limits.
pub fn cores() -> io::Result<u64> {
    Ok(sched_getaffinity(None)?.count().into())
}

/// Frees the disk space of the first `bytes` of a file.
pub fn punch(file: &File, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

/// Signals a process if `is_same` confirms its identity. A pidfd keeps that answer valid until the
/// signal is sent. Kernels before 5.3 have no pidfds.
pub(crate) fn signal_if(
    pid: Pid,
    signal: Signal,
    is_same: impl FnOnce() -> bool,
) -> io::Result<()> {
    let pidfd = pidfd_open(pid, PidfdFlags::empty());
    Ok(match pidfd {
        _ if !is_same() => Err(Errno::SRCH),
        Ok(pidfd) => pidfd_send_signal(pidfd, signal),
        Err(_) => kill_process(pid, signal),
    }?)
}

/// Changes the user and groups of the calling thread, without allocating. Unless `is_permanent`,
/// only the effective ids change, so that the user cannot signal this process.
pub fn set_ids(uid: Uid, gid: Gid, groups: &[Gid], is_permanent: bool) -> io::Result<()> {
    let (real_uid, real_gid) = (is_permanent.then_some(uid), is_permanent.then_some(gid));
    set_thread_groups(groups)?;
    set_thread_res_gid(real_gid, gid, real_gid)?;
    Ok(set_thread_res_uid(real_uid, uid, real_uid)?)
}

/// Moves this process to a new mount namespace, in which the first directory of `chain` contains
/// only the path to the last one. Each directory is the parent of the next. Does not allocate.
pub fn mount_passage(chain: &[CString]) -> io::Result<()> {
    let [closed, .., target] = chain else { return Err(Errno::INVAL.into()) };
    unshare_mounts()?;
    chdir(target.as_c_str())?;
    mount(c"tmpfs", closed, c"tmpfs", libc::MS_NOSUID | libc::MS_NODEV, c"mode=755")?;
    for dir in &chain[1..] {
        mkdir(dir.as_c_str(), Mode::empty())?;
        chmod(dir.as_c_str(), Mode::from_raw_mode(0o755))?;
    }
    bind(c".", target)
}

/// Makes the next child of the calling thread the first process of a new PID namespace.
pub(crate) fn unshare_pids() -> io::Result<()> {
    unshare(libc::CLONE_NEWPID)
}

/// Gives the calling thread a `/proc` that shows only its own PID namespace. Does not allocate.
pub(crate) fn mount_own_proc() -> io::Result<()> {
    unshare_mounts()?;
    mount(c"proc", c"/proc", c"proc", libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC, c"")
}

/// Gives this process mounts and System V objects of its own. Programs that it starts gain no rights
/// from a setuid bit. Does not allocate.
pub(crate) fn detach() -> io::Result<()> {
    unshare_mounts()?;
    unshare(libc::CLONE_NEWIPC)?;
    Ok(set_no_new_privs(true)?)
}

/// Shows `source`, with the mounts below it, at `target`.
pub(crate) fn bind(source: &CStr, target: &CStr) -> io::Result<()> {
    mount(source, target, c"", libc::MS_BIND | libc::MS_REC, c"")
}

/// Covers a directory with an empty one that only root may enter.
pub(crate) fn cover(directory: &CStr) -> io::Result<()> {
    mount(c"tmpfs", directory, c"tmpfs", libc::MS_RDONLY, c"mode=000")
}

fn unshare_mounts() -> io::Result<()> {
    unshare(libc::CLONE_NEWNS)?;
    // Later mounts must not propagate to the machine's namespace.
    mount(c"", c"/", c"", libc::MS_REC | libc::MS_SLAVE, c"")
}

#[expect(unsafe_code, reason = "std has no call for namespaces")]
fn unshare(namespace: libc::c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and the flags of namespaces leave the file descriptors
    // shared.
    checked(unsafe { libc::unshare(namespace) })
}

#[expect(unsafe_code, reason = "std has no call for mounts")]
fn mount(
    source: &CStr,
    target: &CStr,
    kind: &CStr,
    flags: libc::c_ulong,
    options: &CStr,
) -> io::Result<()> {
    let options = options.as_ptr().cast();
    // SAFETY: all pointers are to terminated strings that outlive the call.
    checked(unsafe { libc::mount(source.as_ptr(), target.as_ptr(), kind.as_ptr(), flags, options) })
}

fn checked(code: libc::c_int) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "std has no call for the page size")]
pub fn page_bytes() -> u64 {
    // SAFETY: the call takes no pointer.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    bytes as u64
}
