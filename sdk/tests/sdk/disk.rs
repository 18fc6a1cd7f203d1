//! A state on disk, which loses in each crash all that it has not synced.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{DiskService, Log, Messages, Node, Progress};

use crate::group::{Group, LOGS, Ledger, Load, Program, Proxy, until};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Contents {
    values: Vec<u64>,
    applied: u64,
    rows: BTreeMap<u64, Vec<u8>>,
}

struct Journal {
    file: PathBuf,
    committed: Contents,
    batch: Vec<u64>,
}

/// This value fails at its first application in a directory.
const FAULTY: u64 = u64::MAX;
static IS_QUERY_RUNNING: AtomicBool = AtomicBool::new(false);
/// The files that were replaced by a snapshot.
static RESTORED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

impl Messages for Journal {
    /// A value, and padding.
    type Command = (u64, String);
    type Response = usize;
    /// Whether the query waits for `IS_QUERY_RUNNING` to be cleared.
    type Query = bool;
    type Answer = Vec<u64>;
}

impl DiskService for Journal {
    type View = Contents;

    fn open(dir: &Path) -> io::Result<Self> {
        let file = dir.join("journal");
        let committed = fs::read(&file)
            .map_or(Ok(Contents::default()), |bytes| serde_json::from_slice(&bytes))?;
        Ok(Self { file, committed, batch: Vec::new() })
    }

    fn progress(&self) -> io::Result<Progress> {
        let mut progress = Progress::default();
        progress.applied = self.committed.applied;
        progress.rows = self.committed.rows.clone();
        Ok(progress)
    }

    fn apply(&mut self, (value, _): (u64, String)) -> io::Result<usize> {
        self.batch.push(value);
        if value == FAULTY && fs::File::create_new(self.file.with_extension("failed")).is_ok() {
            return Err(io::Error::other("an injected error"));
        }
        Ok(self.committed.values.len() + self.batch.len() - 1)
    }

    fn commit(&mut self, progress: &Progress) -> io::Result<()> {
        self.committed.values.append(&mut self.batch);
        self.committed.applied = progress.applied;
        self.committed.rows.extend(progress.rows.clone());
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        fs::write(&self.file, serde_json::to_vec(&self.committed)?)
    }

    fn view(&mut self) -> io::Result<Contents> {
        assert!(self.batch.is_empty());
        Ok(self.committed.clone())
    }

    fn read(view: Contents, waits: bool) -> io::Result<Vec<u64>> {
        IS_QUERY_RUNNING.fetch_or(waits, SeqCst);
        while waits && IS_QUERY_RUNNING.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(view.values)
    }

    fn snapshot(view: Contents) -> io::Result<impl Read + 'static> {
        // The log asks for several further snapshots meanwhile, and the stream has several chunks.
        std::thread::sleep(Duration::from_millis(300));
        Ok(Cursor::new(serde_json::to_vec(&view)?).chain(io::repeat(b' ').take(600_000)))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.committed = serde_json::from_reader(io::BufReader::new(snapshot))?;
        RESTORED.lock().unwrap().push(self.file.clone());
        while self.file.with_file_name("slow").exists() {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.sync()
    }
}

const JOURNAL: Program = Node::start_on_disk::<Journal>;

fn plain(value: u64) -> (u64, String) {
    (value, String::new())
}

fn restores(group: &Group) -> usize {
    RESTORED.lock().unwrap().iter().filter(|file| file.starts_with(group.dir.path())).count()
}

async fn applies_once_across_crashes_and_a_new_member(log: Log) {
    let mut group = Group::of(JOURNAL, 3, |config, _| {
        config.log = log;
        config.snapshot_every = 20;
    });
    let journal = group.client::<Journal>();
    let load_from = |first: u64| {
        let writer = journal.clone();
        Load::start(move |number| {
            let writer = writer.clone();
            async move { assert!(writer.write(plain(first + number)).await.is_ok()) }
        })
    };
    let load = load_from(0);
    for id in 1..=3 {
        load.progress().await;
        group.restart(id);
    }
    group.nodes.clear();
    (1..=3).for_each(|id| group.restart(id));
    load.progress().await;
    assert_eq!(restores(&group), 0);

    // A log this short is cut only if no entry follows the snapshot.
    let earlier = load.finish().await.len();
    for (id, node) in &group.nodes {
        group.at::<Journal>(*id).read(false).await.unwrap();
        node.snapshot().await.unwrap();
    }
    let load = load_from(earlier as u64);
    journal.add_member(&group.newcomer(4)).await.unwrap();
    group.at::<Journal>(4).read(false).await.unwrap();
    let written = Vec::from_iter(0..(earlier + load.finish().await.len()) as u64);
    let restored = restores(&group);
    assert!(restored > 0);

    let values = journal.read(false).await.unwrap();
    let mut sorted = values.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, written);
    for id in 1..=4 {
        group.at::<Journal>(id).read(false).await.unwrap();
        group.restart(id);
        assert_eq!(group.at::<Journal>(id).read(false).await.unwrap(), values);
    }
    assert_eq!(restores(&group), restored);
}

#[tokio::test]
async fn a_state_on_disk_applies_each_command_once_on_raft() {
    applies_once_across_crashes_and_a_new_member(Log::RAFT).await;
}

#[tokio::test]
async fn a_state_on_disk_applies_each_command_once_on_paxos() {
    applies_once_across_crashes_and_a_new_member(Log::PAXOS).await;
}

#[tokio::test]
async fn a_state_on_disk_applies_each_command_once_on_zab() {
    applies_once_across_crashes_and_a_new_member(Log::ZAB).await;
}

#[tokio::test]
async fn a_retry_gets_the_first_response_from_the_rows_after_the_log_is_cut() {
    let mut group = Group::of(JOURNAL, 1, |_, _| ());
    let proxy = Proxy::start(group.peers[&1].clone()).await;
    let journal = synod_sdk::replicate::Client::<Journal>::new("ledger", &proxy.cluster);
    journal.write(plain(1)).await.unwrap();
    proxy.is_cut.store(true, SeqCst);
    let write = tokio::spawn(async move { journal.write(plain(2)).await });
    while group.at::<Journal>(1).read(false).await.unwrap() != [1, 2] {}
    group.nodes[&1].snapshot().await.unwrap();
    group.restart(1);

    proxy.is_cut.store(false, SeqCst);
    assert_eq!(write.await.unwrap(), Ok(1));
    assert_eq!(group.at::<Journal>(1).read(false).await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn a_slow_query_holds_up_no_write_and_sees_none_of_them() {
    let group = Group::of(JOURNAL, 1, |_, _| ());
    let journal = group.client::<Journal>();
    journal.write(plain(1)).await.unwrap();
    let reader = journal.clone();
    let query = tokio::spawn(async move { reader.read(true).await });
    until(|| IS_QUERY_RUNNING.load(SeqCst).then_some(())).await;
    journal.write(plain(2)).await.unwrap();
    IS_QUERY_RUNNING.store(false, SeqCst);
    assert_eq!(query.await.unwrap().unwrap(), [1]);
}

#[tokio::test]
async fn an_error_stops_the_node_and_its_next_start_applies_the_command_once() {
    let mut group = Group::of(JOURNAL, 1, |_, _| ());
    let journal = group.client::<Journal>();
    let write = tokio::spawn(async move { journal.write(plain(FAULTY)).await });
    let cause = group.nodes[&1].failed().await.to_string();
    assert!(cause.contains("has failed: an injected error"), "{cause}");
    group.restart(1);
    assert_eq!(write.await.unwrap(), Ok(0));
    assert_eq!(group.at::<Journal>(1).read(false).await.unwrap(), [FAULTY]);
}

#[tokio::test]
async fn a_shutdown_leaves_no_command_for_the_next_program() {
    let mut group = Group::of(JOURNAL, 1, |_, _| ());
    group.at::<Journal>(1).write(plain(7)).await.unwrap();
    group.stop(1).await;
    assert_eq!(Journal::open(&group.dir.path().join("1/state")).unwrap().committed.values, [7]);
}

#[tokio::test]
async fn a_state_and_a_log_that_do_not_belong_together_serve_nothing() {
    let mut group = Group::of(JOURNAL, 1, |_, _| ());
    group.at::<Journal>(1).write(plain(1)).await.unwrap();
    group.nodes[&1].snapshot().await.unwrap();
    group.stop(1).await;
    assert!(
        Node::start::<Ledger>(&group.configs[&1])
            .err()
            .unwrap()
            .to_string()
            .contains("`DiskService`")
    );

    let [state, moved] = ["1/state", "moved"].map(|name| group.dir.path().join(name));
    fs::rename(&state, &moved).unwrap();
    group.restart(1);
    assert!(group.nodes[&1].failed().await.to_string().contains("ends at entry 0"));

    group.wipe(1);
    fs::create_dir_all(&state).and_then(|()| fs::rename(&moved, &state)).unwrap();
    Node::found(&group.configs[&1]).unwrap();
    assert!(
        JOURNAL(&group.configs[&1])
            .err()
            .unwrap()
            .to_string()
            .contains("has a state without its log")
    );
}

#[tokio::test]
async fn a_state_that_is_ahead_of_its_log_is_recovered_and_backed_up() {
    for log in LOGS {
        let mut group = Group::of(JOURNAL, 3, |config, _| config.log = log);
        let journal = group.client::<Journal>();
        journal.write(plain(0)).await.unwrap();
        group.at::<Journal>(1).read(false).await.unwrap();
        group.stop(1).await;
        for value in 1..10 {
            journal.write(plain(value)).await.unwrap();
        }
        group.at::<Journal>(2).read(false).await.unwrap();
        group.nodes[&2].snapshot().await.unwrap();
        group.nodes.clear();

        // A node may apply entries that the others have committed, before its own log has them.
        let [ahead, own, backup] = ["2/state/journal", "1/state/journal", "backup"]
            .map(|name| group.dir.path().join(name));
        fs::copy(ahead, own).unwrap();
        assert!(Node::recover(&group.configs[&1]).is_err());
        Node::recover_on_disk::<Journal>(&group.configs[&1]).unwrap();
        group.restart(1);
        assert_eq!(group.at::<Journal>(1).write(plain(10)).await, Ok(10));
        group.at::<Journal>(1).add_learner(&group.newcomer(4)).await.unwrap();
        assert_eq!(group.at::<Journal>(4).read(false).await, Ok(Vec::from_iter(0..=10)));
        group.wipe(4);

        group.nodes[&1].backup(&backup).await.unwrap();
        group.wipe(1);
        Node::restore(&group.configs[&1], &backup).unwrap();
        group.restart(1);
        assert_eq!(group.at::<Journal>(1).write(plain(11)).await, Ok(11));
    }
}

#[tokio::test]
async fn a_member_that_restores_slowly_needs_one_snapshot_however_much_is_written() {
    let mut group = Group::of(JOURNAL, 1, |_, _| ());
    let journal = group.at::<Journal>(1);
    journal.write(plain(0)).await.unwrap();
    group.nodes[&1].snapshot().await.unwrap();
    let address = group.newcomer(2);
    let slow = group.dir.path().join("2/state/slow");
    fs::write(&slow, "").unwrap();
    journal.add_learner(&address).await.unwrap();
    until(|| (restores(&group) == 1).then_some(())).await;

    // This is more than the member takes while it restores, and than the leader usually keeps.
    for value in 1..160 {
        journal.write((value, "x".repeat(1_000_000))).await.unwrap();
    }
    assert!(group.nodes[&2].status().problem.is_some());
    fs::remove_file(slow).unwrap();
    assert_eq!(group.at::<Journal>(2).read(false).await, Ok(Vec::from_iter(0..160)));
    assert_eq!(restores(&group), 1);
}
