//! Runs programs as a user of their own, in namespaces of their own. This needs root.
//!
//! ```text
//!   server             spawn_supervisor
//!    └─ supervisor     Isolation::enter: the first process of a PID namespace, which ends with it
//!        └─ program    Isolation::apply: another user, its own /tmp, no view of other processes
//! ```
//!
//! The user has no account. Its id follows from the supervisor's pid, so no two live supervisors
//! share one. A later supervisor may get the same id, which is why the usual temporary folders are
//! private. The network is the machine's.

use std::ffi::{CStr, CString};
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FileType, fchown, fstat};
use rustix::process::{
    Gid, Resource, Rlimit, Uid, chdir, geteuid, getpid, getrlimit, setrlimit, setsid,
};
use rustix::stdio::{stderr, stdin, stdout};
use synod_tls::Connector;

use crate::system;

/// The folder in which an isolated program starts.
pub const WORK_FOLDER: &str = "/tmp/work";
/// The folder in which an isolated program finds the files that it may only read.
pub const SHIPPED_FOLDER: &str = "/tmp/shipped";

/// The lowest user id. The range lies above those of accounts and of containers, and below 2^31.
const FIRST_UID: u32 = 0x7000_0000;
/// Maximum number of processes and threads of a program.
const MAX_PROCESSES: u64 = 4_096;

/// Whether programs must be kept from this machine's key unless an operator decides otherwise. That
/// holds on a cluster from `synod init`, whose machines keep a roster beside their authorities.
pub fn is_required() -> bool {
    let mut files = Connector::current().environment().into_iter();
    files.any(|(name, path)| name == "SYNOD_CA" && path.with_file_name("roster.json").exists())
}

/// Checks that this process can isolate programs, by running one.
/// Errors: the reason why it cannot, as a clause about "it".
#[expect(unsafe_code, reason = "std starts no process in namespaces")]
pub fn check() -> Result<(), String> {
    if !geteuid().is_root() {
        return Err("it does not run as root".into());
    }
    let mut probe = Command::new("/bin/sh");
    probe.args(["-c", ":"]).env_clear().current_dir("/");
    let confine = || {
        system::mount_own_proc()?;
        system::detach()?;
        system::set_ids(Uid::from_raw(FIRST_UID), Gid::from_raw(FIRST_UID), &[], true)
    };
    // SAFETY: between fork and exec this only makes system calls, and neither allocates nor locks.
    unsafe { probe.pre_exec(confine) };
    let ran = spawn_supervisor(|| probe.status());
    ran.map(drop).map_err(|error| format!("it may not create namespaces and users: {error}"))
}

/// Calls `spawn`, which must start one process. That becomes the first of a new PID namespace.
pub fn spawn_supervisor<T: Send>(spawn: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    // The setting stays with its thread, which can start nothing after the first process has ended.
    let in_namespace = || system::unshare_pids().and_then(|()| spawn());
    std::thread::scope(|scope| scope.spawn(in_namespace).join().expect("a spawn does not panic"))
}

/// The means of a supervisor to start isolated programs, one at a time.
#[derive(Debug)]
pub struct Isolation {
    uid: u32,
    /// The paths that programs must not see, each with whether it is a directory.
    hidden: Vec<(CString, bool)>,
}

impl Isolation {
    /// Prepares a process that [`spawn_supervisor`] has started. Call it before starting threads.
    /// Programs will not see the files and directories in `hidden`, whatever their modes.
    pub fn enter(hidden: impl IntoIterator<Item = PathBuf>) -> io::Result<Self> {
        if !getpid().is_init() {
            return Err(io::Error::other("the process has no PID namespace of its own"));
        }
        // The machine's `/proc` still shows the pid that this process has outside.
        let pid = fs::read_link("/proc/self")?.to_str().and_then(|pid| pid.parse::<u32>().ok());
        let uid = FIRST_UID + pid.ok_or(ErrorKind::InvalidData)?;
        system::mount_own_proc()?;

        let describe = |path: PathBuf| Ok((c_path(&std::path::absolute(&path)?)?, path.is_dir()));
        Ok(Self { uid, hidden: hidden.into_iter().map(describe).collect::<io::Result<_>>()? })
    }

    /// Makes `command` run isolated. The new folder `home` becomes its `/tmp`, and must contain the
    /// folder `work`. The program sees `shipped` as [`SHIPPED_FOLDER`], if the modes allow all users.
    #[expect(unsafe_code, reason = "std starts no process in namespaces")]
    pub fn apply(&self, command: &mut Command, home: &Path, shipped: &Path) -> io::Result<()> {
        fs::create_dir(home.join("shipped"))?;
        for folder in [home, &home.join("work")] {
            fs::set_permissions(folder, Permissions::from_mode(0o700))?;
            chown(folder, Some(self.uid), Some(self.uid))?;
        }
        command.envs([("HOME", "/tmp"), ("TMPDIR", "/tmp"), ("USER", "nobody")]);

        let (uid, gid) = (Uid::from_raw(self.uid), Gid::from_raw(self.uid));
        let (home, shipped, hidden) = (c_path(home)?, c_path(shipped)?, self.hidden.clone());
        let work = c_path(WORK_FOLDER.as_ref())?;
        let confine = move || {
            // A program without a session of its own could type into the server's terminal.
            setsid()?;
            system::detach()?;
            mount_view(&home, &shipped, &hidden)?;
            hand_over_pipes(uid, gid)?;
            lower_limit(Resource::Nproc, MAX_PROCESSES)?;
            lower_limit(Resource::Core, 0)?;
            system::set_ids(uid, gid, &[], true)?;
            Ok(chdir(work.as_c_str())?)
        };
        // SAFETY: between fork and exec this only makes system calls, and neither allocates nor
        // locks.
        unsafe { command.pre_exec(confine) };
        Ok(())
    }
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn mount_view(home: &CStr, shipped: &CStr, hidden: &[(CString, bool)]) -> io::Result<()> {
    let unless_absent = |mounted: io::Result<()>| match mounted {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        mounted => mounted,
    };
    // The working directory stays usable when a mount covers its path.
    chdir(home)?;
    system::bind(shipped, c"shipped")?;
    for (path, is_directory) in hidden {
        unless_absent(match is_directory {
            true => system::cover(path),
            false => system::bind(c"/dev/null", path),
        })?;
    }
    system::bind(c".", c"/tmp")?;
    unless_absent(system::bind(c"/tmp", c"/var/tmp"))?;
    unless_absent(system::bind(c"/tmp", c"/dev/shm"))
}

/// Only the owner of a pipe may open it again, as `echo > /dev/stderr` does.
fn hand_over_pipes(uid: Uid, gid: Gid) -> io::Result<()> {
    for stream in [stdin(), stdout(), stderr()] {
        if FileType::from_raw_mode(fstat(stream)?.st_mode) == FileType::Fifo {
            fchown(stream, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

fn lower_limit(resource: Resource, max: u64) -> io::Result<()> {
    let limit = Some(getrlimit(resource).maximum.map_or(max, |inherited| inherited.min(max)));
    Ok(setrlimit(resource, Rlimit { current: limit, maximum: limit })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "ci: needs root and namespaces"]
    fn a_program_has_another_user_its_own_tmp_and_no_view_of_hidden_files() {
        if let Err(why) = check() {
            synod_skip::skipped(&format!("the test cannot isolate programs: {why}"));
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let [home, shipped] = ["home", "shipped"].map(|name| root.path().join(name));
        fs::create_dir_all(home.join("work")).unwrap();
        fs::create_dir(&shipped).unwrap();
        fs::set_permissions(&shipped, Permissions::from_mode(0o755)).unwrap();
        std::os::unix::fs::symlink("target", shipped.join("link")).unwrap();

        let script = "id -u; pwd; ls /tmp/shipped; cat /etc/passwd; ls /usr/share || echo hidden
            echo made > /var/tmp/file; echo reopened > /dev/stdout";
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]);
        let hidden = vec![(c"/etc/passwd".into(), false), (c"/usr/share".into(), true)];
        Isolation { uid: FIRST_UID, hidden }.apply(&mut command, &home, &shipped).unwrap();

        let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert_eq!(printed, format!("{FIRST_UID}\n/tmp/work\nlink\nhidden\nreopened\n"));
        assert_eq!(fs::read_to_string(home.join("file")).unwrap(), "made\n");
    }
}
