//! Counts syncs in sequence without a clock.
//!
//! A preloaded library makes each sync of a node wait at a socket. Once all processes of the cluster
//! are idle, the gate releases the waiting syncs together, as one step. A sync that depends on another
//! is always in a later step, so the steps until the client's reply are never fewer than its syncs in
//! sequence. Background work and a busy machine can only add steps.
//!
//! The library sees the C library's `fsync`, `fdatasync` and `syncfs`, but no direct system calls.

use std::cell::Cell;
use std::fmt;
use std::fs;
use std::io::Read;
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use tokio::time::sleep;

use crate::cluster::{Cluster, TIMEOUT};
use crate::preload;

/// While the socket `$GATE` exists, a sync sends its file's path there and waits for the connection's end.
const LIBRARY: &str = r#"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>
static int gated(long call, int file) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", getenv("GATE"));
    int gate = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(gate, (struct sockaddr *)&address, sizeof address) == 0) {
        char link[32], path[1024];
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        ssize_t length = readlink(link, path, sizeof path);
        if (length > 0) send(gate, path, length, MSG_NOSIGNAL);
        shutdown(gate, SHUT_WR);
        while (read(gate, path, 1) < 0 && errno == EINTR) {}
    }
    close(gate);
    return syscall(call, file);
}
int fsync(int file) { return gated(SYS_fsync, file); }
int fdatasync(int file) { return gated(SYS_fdatasync, file); }
int syncfs(int file) { return gated(SYS_syncfs, file); }
"#;

const SOCKET: &str = "gate";

/// Interval between checks of whether the cluster is idle.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Ratio of all checks to the successive ones that must find the cluster idle.
const MAX_CHECKS_FACTOR: usize = 3;

/// The syncs of one write.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Count {
    /// The syncs that the client waits for, one after the other.
    pub(super) in_sequence: usize,
    /// The syncs of all nodes' logs, with those that follow the reply.
    pub(super) of_logs: usize,
    /// Likewise for all other files and directories.
    pub(super) of_others: usize,
    /// A line for each step, with the synced files.
    trace: String,
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { in_sequence, of_logs, of_others, trace } = self;
        write!(f, "{in_sequence} in sequence, {of_logs} of logs, {of_others} of others\n{trace}")
    }
}

pub(super) fn run_all(cluster: &mut Cluster) {
    let library = preload::compile(&cluster.path(""), LIBRARY);
    for node in 1..=cluster.clients.len() {
        let mut command = cluster.preloaded(&library);
        command.env("GATE", cluster.path(SOCKET));
        cluster.run_command(node, command);
    }
}

/// Runs a write, and counts its syncs.
///
/// With more `idle_checks`, a step is less likely to begin too early.
pub(super) async fn count(
    cluster: &Cluster,
    idle_checks: usize,
    write: impl Future<Output = ()>,
) -> Count {
    let dir = cluster.path("").canonicalize().unwrap();
    // The slowest replica may still be syncing the previous write.
    until_idle(&dir, idle_checks).await;
    let gate = UnixListener::bind(cluster.path(SOCKET)).unwrap();
    gate.set_nonblocking(true).unwrap();

    let has_reply = Cell::new(false);
    let mut count = Count::default();
    let client = async {
        write.await;
        has_reply.set(true);
    };
    let steps = async {
        let start = Instant::now();
        loop {
            assert!(start.elapsed() < TIMEOUT, "the write does not end: {count}");
            until_idle(&dir, idle_checks).await;

            // All are accepted before one is released, so that no successor joins this step.
            let waiting = Vec::from_iter(gate.incoming().map_while(Result::ok));
            match (waiting.is_empty(), has_reply.get()) {
                (true, true) => return,
                (true, false) => continue,
                (false, true) => count.trace += "  after the reply: ",
                (false, false) => {
                    count.in_sequence += 1;
                    count.trace += &format!("  step {}: ", count.in_sequence);
                }
            }

            let mut files = Vec::from_iter(waiting.into_iter().map(|sync| release(sync, &dir)));
            files.sort();
            let of_logs = files.iter().filter(|file| file.ends_with(".wal")).count();
            count.of_logs += of_logs;
            count.of_others += files.len() - of_logs;
            count.trace += &(files.join(" ") + "\n");
        }
    };
    tokio::join!(client, steps);

    fs::remove_file(cluster.path(SOCKET)).unwrap();
    count
}

/// Lets a sync proceed. Returns the path of its file below `dir`.
fn release(mut sync: UnixStream, dir: &Path) -> String {
    let mut path = String::new();
    sync.read_to_string(&mut path).unwrap();
    // Closing is not enough, because a child of another test may hold the socket for a moment.
    sync.shutdown(Shutdown::Both).unwrap();
    Path::new(&path).strip_prefix(dir).map_or(path.clone(), |below| below.display().to_string())
}

/// Waits until `checks` successive checks find no running thread.
async fn until_idle(dir: &Path, checks: usize) {
    let processes = processes_in(dir);
    let mut passed = 0;
    // On a busy machine, some heartbeat is nearly always waiting for a processor. The number of checks
    // is therefore limited. Each lets the running threads finish, so a request advances by a hop or more.
    for _ in 0..MAX_CHECKS_FACTOR * checks {
        // The test's own client runs during the pauses.
        sleep(CHECK_INTERVAL).await;
        let threads = processes.iter().flat_map(|process| entries(&process.join("task")));
        let mut running = Vec::from_iter(threads.filter(|thread| is_running(thread)));
        passed = if running.is_empty() { passed + 1 } else { 0 };
        if passed == checks {
            return;
        }

        let start = Instant::now();
        while !running.is_empty() {
            assert!(start.elapsed() < TIMEOUT, "{running:?} never sleep");
            sleep(CHECK_INTERVAL).await;
            running.retain(|thread| is_running(thread));
        }
    }
}

/// The entries of a directory in `/proc`. A process that has ended has none.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The nodes, mounts and commands of a cluster all have its directory as their working directory.
fn processes_in(dir: &Path) -> Vec<PathBuf> {
    let is_inside = |process: &PathBuf| process.join("cwd").read_link().is_ok_and(|cwd| cwd == dir);
    entries("/proc".as_ref()).filter(is_inside).collect()
}

/// Whether a thread runs, or waits for a processor or for the disk.
fn is_running(thread: &Path) -> bool {
    let stat = fs::read_to_string(thread.join("stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['R', 'D']))
}

/// A write to a file with `O_DSYNC` or `O_SYNC` is a sync that the library would not count.
/// `O_DIRECT` alone flushes nothing, so the log's direct writes are followed by an ordinary sync.
pub(super) fn assert_no_synchronous_files(cluster: &Cluster) {
    for node in 1..=cluster.clients.len() {
        for file in entries(format!("/proc/{}/fdinfo", cluster.pid(node)).as_ref()) {
            let info = fs::read_to_string(&file).unwrap_or_default();
            let octal = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap_or("0");
            let flags = OFlags::from_bits_retain(u32::from_str_radix(octal.trim(), 8).unwrap());
            assert!(!flags.intersects(OFlags::SYNC), "{} syncs each write", file.display());
        }
    }
}
