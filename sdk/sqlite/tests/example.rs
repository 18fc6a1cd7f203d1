//! The example keeps its promises, in real processes.

mod bank;

use std::fs;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bank::{Nodes, Transfers, sql};
use replicated_sqlite::{Sqlite, Value};
use synod_sdk::replicate::{DiskService, Progress};
use tokio::time::sleep;

/// Waits until one of the nodes has the temporary file of a snapshot that it writes or restores.
async fn copying(nodes: &Nodes) -> Option<usize> {
    let is_copying = |id: &usize| {
        let mut files = fs::read_dir(nodes.dir(*id).join("state")).into_iter().flatten().flatten();
        files.any(|file| file.file_name().to_string_lossy().starts_with("copy"))
    };
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(5) {
        if let Some(id) = nodes.running.keys().copied().find(is_copying) {
            return Some(id);
        }
        sleep(Duration::from_millis(1)).await;
    }
    None
}

#[tokio::test]
async fn each_acknowledged_transfer_appears_once_after_200_kills() {
    let mut nodes = Nodes::new(50).await;
    let client = nodes.client();

    // With this much in the log, its start is cut, and a new member needs a snapshot.
    client.write(vec![sql("CREATE TABLE ballast(bytes)", &[])]).await.unwrap().unwrap();
    for _ in 0..50 {
        let mut insert = sql("INSERT INTO ballast VALUES (?)", &[]);
        insert.1.push(Value::Text("x".repeat(1_000_000)));
        client.write(vec![insert]).await.unwrap().unwrap();
    }

    let transfers = Transfers::start(&nodes, Duration::from_millis(5));
    let (mut kills, mut during_snapshots) = (0, 0);
    for round in 0usize.. {
        let goal = transfers.next.load(SeqCst) + 20 + (round as i64 * 37) % 100;
        while transfers.next.load(SeqCst) < goal {
            sleep(Duration::from_millis(2)).await;
        }
        let mut victims =
            if round % 10 == 9 { vec![1, 2, 3] } else { vec![1 + round * round / 3 % 3] };
        let mut adding = None;
        if round % 8 == 4 {
            nodes.start(4);
            let (client, address) = (client.clone(), nodes.addresses[3].clone());
            while client.add_learner(&address).await.is_err() {}
            victims = Vec::from_iter(copying(&nodes).await);

            // Every other time, the sender goes on, and the kill hits the receiver.
            while round % 16 == 4 && victims.first().is_some_and(|id| *id != 4) {
                sleep(Duration::from_millis(1)).await;
                victims = Vec::from_iter(copying(&nodes).await);
            }
            during_snapshots += victims.len();
            adding = Some(address);
        }
        victims.iter().for_each(|id| nodes.kill(*id));
        victims.iter().for_each(|id| nodes.start(*id));
        kills += victims.len();

        if let Some(address) = adding {
            while client.add_member(&address).await.is_err() {}
            assert_eq!(nodes.numbers(4, "SELECT sum(balance) FROM accounts").await, [0]);
            if kills >= 200 {
                break;
            }
            while client.remove_member(4).await.is_err() {}
            nodes.kill(4);
            fs::remove_dir_all(nodes.dir(4)).unwrap();
        }
    }

    let acknowledged = transfers.finish(&nodes).await.len();
    println!(
        "{acknowledged} transfers, {kills} kills, {during_snapshots} of them during snapshots"
    );
    assert!(during_snapshots >= 10);
}

#[test]
fn statements_that_could_differ_between_nodes_fail_and_spare_their_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut sqlite = Sqlite::open(dir.path()).unwrap();
    let mut run = |text: &str| sqlite.apply(vec![sql(text, &[])]).unwrap();
    for text in [
        "CREATE TABLE t(id PRIMARY KEY, at DEFAULT CURRENT_TIMESTAMP)",
        "CREATE TABLE other(id)",
        "CREATE INDEX by_id ON other(id)",
        "ALTER TABLE other ADD COLUMN more",
        "ALTER TABLE other RENAME TO renamed",
        "ALTER TABLE renamed ADD COLUMN checked CHECK (checked > 0)",
        "CREATE TABLE numbers(id)",
        "DROP TABLE renamed",
        "INSERT INTO t VALUES (1, 0)",
    ] {
        assert_eq!(run(text), Ok(Vec::new()), "{text}");
    }
    for text in [
        "INSERT INTO t VALUES (random(), 0)",
        "INSERT INTO t VALUES (2, datetime('now'))",
        "INSERT INTO t(id) VALUES (2)",
        "INSERT OR ROLLBACK INTO t VALUES (1, 0)",
        "INSERT OR FAIL INTO t VALUES (3, 0), (1, 0)",
        "SELECT * FROM pragma_page_count",
        "CREATE TEMP TABLE lost(id)",
        "CREATE TABLE temp.lost(id)",
        "DELETE FROM synod_rows",
        "PRAGMA foreign_keys = ON",
        "COMMIT",
        "",
        "-- a comment",
        "INSERT INTO t SELECT * FROM synod_applied",
        "CREATE TABLE counted(id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "INSERT INTO numbers(rowid) VALUES (9223372036854775807)",
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT i FROM n",
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) INSERT INTO numbers SELECT max(i) FROM n",
        "no SQL",
    ] {
        assert!(run(text).is_err(), "{text}");
    }
    assert_eq!(run("SELECT CAST(x'ff' AS TEXT)"), Ok(vec![vec![Value::Text("\u{fffd}".into())]]));
    sqlite.commit(&Progress::default()).unwrap();

    // A view is not changed by later batches.
    let view = sqlite.view().unwrap();
    sqlite.apply(vec![sql("DELETE FROM t", &[])]).unwrap().unwrap();
    sqlite.commit(&Progress::default()).unwrap();
    assert_eq!(
        Sqlite::read(view, sql("SELECT id FROM t", &[])).unwrap(),
        Ok(vec![vec![Value::Integer(1)]])
    );
    assert!(Sqlite::read(sqlite.view().unwrap(), sql("DELETE FROM t", &[])).unwrap().is_err());
}
