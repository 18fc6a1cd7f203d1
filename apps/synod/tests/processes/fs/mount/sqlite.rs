//! SQLite databases that several mounts use.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use super::{Mount, runs_here};
use crate::cluster::{Ran, run};
use crate::fs::start;

const COUNT: &str = "SELECT count(*) FROM items;";
const INSERT: &str = "INSERT INTO items VALUES (1);";

fn sqlite(mount: &Mount, statements: &str) -> Ran {
    run(Command::new("sqlite3").arg(mount.path("db")).arg(statements))
}

/// Inserts a row, and returns the count of all.
fn insert(mount: &Mount) -> String {
    sqlite(mount, &format!("{INSERT} {COUNT}")).expect_code(0).out
}

/// Inserts a row without a sync, through a connection that stays open until its input ends.
fn connect(mount: &Mount) -> Child {
    let mut command = Command::new("sqlite3");
    command.arg("-bail").arg(mount.path("db")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    writeln!(child.stdin.as_ref().unwrap(), "PRAGMA synchronous = OFF; {INSERT} {COUNT}").unwrap();
    let mut count = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut count).unwrap();
    assert!(!count.is_empty(), "the row was not inserted");
    child
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn a_database_in_wal_mode_is_open_on_one_mount_at_a_time() {
    if !runs_here(&["sqlite3"]) {
        return;
    }
    let (cluster, _) = start(1, "").await;
    let [a, b] = ["a", "b"].map(|name| Mount::start(&cluster, name, &[]));
    assert_eq!(sqlite(&a, "CREATE TABLE items (n)").code, Some(0));
    let mut connection = connect(&a);
    assert_eq!(insert(&b), "2\n", "a rollback journal is shared");
    assert!(connection.wait().unwrap().success());

    assert_eq!(sqlite(&a, "PRAGMA journal_mode = WAL").out, "wal\n");
    let mut connection = connect(&a);
    assert_eq!(insert(&a), "4\n", "connections on one mount share the database");
    for statement in [INSERT, COUNT] {
        let ran = sqlite(&b, statement);
        assert!(ran.code != Some(0) && ran.err.contains("disk I/O error"), "{ran:?}");
    }
    assert!(fs::read_to_string(&b.log).unwrap().contains("WAL mode on another mount"));
    for name in ["db", "db-wal", "db-shm"] {
        fs::read(b.path(name)).unwrap();
    }
    assert!(connection.wait().unwrap().success());
    assert_eq!(insert(&b), "5\n");

    // A killed program leaves its last commit in the log, for the next mount.
    let mut connection = connect(&b);
    connection.kill().unwrap();
    connection.wait().unwrap();
    assert_eq!(insert(&a), "7\n");
    assert_eq!(sqlite(&b, "PRAGMA integrity_check").out, "ok\n");
}
