//! Programs on a mount that returns after its session has ended.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::fs::FlockOperation::{LockExclusive, Unlock};
use rustix::fs::fcntl_lock;
use rustix::process::Signal;

use super::{Errno, Mount, errno, list, runs_here};
use crate::cluster::until;
use crate::fs::start;

/// A program that answers each line of its input with one line.
struct Dialogue(Child);

impl Dialogue {
    fn start(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn ask(&mut self, line: &str) -> String {
        writeln!(self.0.stdin.as_ref().unwrap(), "{line}").unwrap();
        let mut answer = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
        answer.trim_end().into()
    }

    /// Whether a shell's command succeeds.
    fn succeeds(&mut self, command: &str) -> bool {
        self.ask(&format!("{command}; echo $?")) == "0"
    }
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_stalled_mount_neither_leaves_a_journal_nor_deletes_one() {
    if !runs_here(&["sqlite3"]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let stalled = Mount::start(&cluster, "stalled", &["--session-timeout", "4s"]);
    let next = Mount::start(&cluster, "next", &[]);
    let connect = |mount: &Mount, name| {
        Dialogue::start(
            Command::new("sqlite3").args(["-cmd", ".timeout 200000"]).arg(mount.path(name)),
        )
    };
    let rows = "SELECT 'rows:' || ifnull(group_concat(who), '') FROM t;";
    let [mut reader, mut writer] = ["read", "written"].map(|name| connect(&stalled, name));
    reader.ask(&format!("CREATE TABLE t (who); BEGIN EXCLUSIVE; {rows}"));
    writer.ask(&format!("CREATE TABLE t (who); BEGIN; INSERT INTO t VALUES ('a'); {rows}"));

    stalled.signal(Signal::STOP);
    let [mut committed, mut open] = ["read", "written"].map(|name| connect(&next, name));
    assert_eq!(committed.ask(&format!("INSERT INTO t VALUES ('b'); {rows}")), "rows:b");
    assert_eq!(open.ask(&format!("BEGIN; INSERT INTO t VALUES ('b'); {rows}")), "rows:b");
    stalled.signal(Signal::CONT);
    until("the mount has a new session", async || fs::read_dir(&stalled.dir).ok()?.next()?.ok())
        .await;

    reader.ask("INSERT INTO t VALUES ('a'); COMMIT;\n.print done");
    writer.ask("COMMIT;\n.print done");
    assert_eq!(list(&next.dir), ["read", "written", "written-journal"]);
    assert_eq!(committed.ask(rows), "rows:b");
    assert_eq!(open.ask(&format!("COMMIT; {rows}\n.print failed")), "rows:b");
}

/// Tries each kind of change. `other` is an open file without a lock.
fn assert_fenced(mount: &Mount, other: &File) {
    let [old, new] = ["old", "new"].map(|name| mount.path(name));
    let results = [
        errno(File::create(&new)),
        errno(fs::create_dir(&new)),
        errno(fs::hard_link(&old, &new)),
        errno(fs::rename(&old, &new)),
        errno(fs::remove_file(&old)),
        errno(File::create(&old)),
        errno(other.write_all_at(b"bad", 0)),
        errno(other.set_len(0)),
    ];
    assert_eq!(results, [Some(Errno::IO); 8]);
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn the_threads_and_children_of_a_lost_lock_change_nothing_until_it_is_closed() {
    if !runs_here(&["flock", "touch"]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let stalled = Mount::start(&cluster, "stalled", &["--hard", "--session-timeout", "4s"]);
    let next = Mount::start(&cluster, "next", &[]);
    for name in ["lock", "old", "other", "buffered"] {
        next.write(name, "old");
    }
    let shell = || Dialogue::start(Command::new("sh").current_dir(&stalled.dir));
    let (mut holder, mut bystander) = (shell(), shell());
    assert!(holder.succeeds("exec 9>flocked; flock 9"));
    assert!(bystander.succeeds("exec 8>log; printf one >&8"));

    // The later locks are granted under a delegation.
    let [lock, other, buffered] = ["lock", "other", "buffered"].map(|name| stalled.open(name));
    for how in [LockExclusive, Unlock, LockExclusive, Unlock, LockExclusive] {
        fcntl_lock(&lock, how).unwrap();
    }
    buffered.write_all_at(b"bad", 0).unwrap();
    stalled.signal(Signal::STOP);
    fcntl_lock(next.open("lock"), LockExclusive).unwrap();
    next.write("buffered", "new");
    stalled.signal(Signal::CONT);

    // The mount may not have learned of the loss yet.
    thread::scope(|scope| scope.spawn(|| assert_fenced(&stalled, &other)).join().unwrap());
    fcntl_lock(&lock, Unlock).ok();
    assert_fenced(&stalled, &other);
    assert!(!holder.succeeds("touch new") && !holder.succeeds("rm old"));
    assert!(bystander.succeeds("printf two >&8 && exec 8>&- && touch free"));

    drop(lock);
    drop(buffered);
    stalled.write("after", "");
    assert!(holder.succeeds("exec 9>&-; rm after"));
    let texts = ["old", "other", "buffered", "log"].map(|name| next.text(name));
    assert_eq!(texts, ["old", "old", "new", "onetwo"]);
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_lock_that_is_granted_to_a_killed_process_leaves_no_fence() {
    if !runs_here(&["flock", "touch"]) {
        return;
    }
    let (mut cluster, _) = start(1, "").await;
    let stalled = Mount::start(&cluster, "stalled", &["--hard", "--session-timeout", "4s"]);
    stalled.write("other", "");
    let shell = || Dialogue::start(Command::new("sh").current_dir(&stalled.dir));
    let mut killed = shell();
    assert!(killed.succeeds("exec 9>lock"));
    cluster.kill_all();
    killed.ask("echo; exec flock 9");
    tokio::time::sleep(Duration::from_millis(500)).await;
    drop(killed);
    cluster.run_all();
    assert!(shell().succeeds("flock other true"));

    // The session ends while no process has a lock any more.
    let next = Mount::start(&cluster, "next", &[]);
    let other = stalled.open("other");
    fcntl_lock(&other, LockExclusive).unwrap();
    stalled.signal(Signal::STOP);
    fcntl_lock(next.open("other"), LockExclusive).unwrap();
    stalled.signal(Signal::CONT);
    drop(other);
    assert!(shell().succeeds("flock lock touch new"));
}
