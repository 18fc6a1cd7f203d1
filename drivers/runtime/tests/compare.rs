//! Replicas are compared, and one that differs from a majority is replaced.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, Role, StateMachine};
use synod_engine::{GroupId, NodeId};
use synod_raft::Raft;
use synod_runtime::{
    AnyNode, AnySeed, CompareSchedule, Endpoints, Handle, NodeConfig, Oneshot, Outcome, Seed,
    Standing, start_mixed,
};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::harness::{TIMEOUT, addresses, config, raft, until};

mod kept;

const GROUP: GroupId = GroupId(0);

/// Keeps every command. The lock lets a test change one, as bad memory would.
#[derive(Default)]
struct Notes {
    notes: Mutex<Vec<Bytes>>,
    version: u64,
    /// While this is set, no snapshot can be written, and so no state sent.
    fails_snapshots: Arc<AtomicBool>,
}

impl StateMachine for Notes {
    type Response = ();
    type Query = ();
    type Answer = Vec<Bytes>;
    type Frozen = (Vec<Bytes>, bool);

    fn apply(&mut self, _: Index, command: &[u8]) {
        self.notes.lock().unwrap().push(Bytes::copy_from_slice(command));
    }

    fn is_brief(&self, command: &[u8]) -> bool {
        command.len().is_multiple_of(2)
    }

    fn read(&self, (): &()) -> Vec<Bytes> {
        self.notes.lock().unwrap().clone()
    }

    fn freeze(&self) -> Self::Frozen {
        (self.read(&()), self.fails_snapshots.load(Relaxed))
    }

    fn chunks((notes, fails): &Self::Frozen) -> impl Iterator<Item = Bytes> {
        // A chunk beyond the limit of snapshots.
        notes.iter().cloned().chain(fails.then(|| vec![0; 65 << 20].into()))
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let fails_snapshots = self.fails_snapshots.clone();
        Ok(Self { notes: Mutex::new(chunks.collect()), version: self.version, fails_snapshots })
    }

    fn digest_version(&self) -> Option<u64> {
        Some(self.version)
    }

    fn digest_chunks((notes, _): &Self::Frozen) -> impl Iterator<Item = Option<Bytes>> {
        notes.iter().cloned().map(Some)
    }
}

struct Member {
    config: NodeConfig,
    /// The group that the node hosts. With another than `GROUP`, that one is switched off.
    group: GroupId,
    schedule: CompareSchedule,
    version: u64,
    keep_log_bytes: usize,
    fails_snapshots: Arc<AtomicBool>,
    node: Option<AnyNode>,
    _dir: TempDir,
}

impl Member {
    fn start(&mut self) {
        // Dropping a node kills it.
        self.node = None;
        let mut engine = raft(&self.config);
        engine.bounds.snapshot_every = 200;
        engine.bounds.keep_log_bytes = self.keep_log_bytes;
        engine.bounds.max_unapplied_entries = 20;
        let fails_snapshots = self.fails_snapshots.clone();
        let empty = Notes { version: self.version, fails_snapshots, ..Notes::default() };
        let seed =
            AnySeed::new::<Raft, Notes, Oneshot<Notes>>(Seed { group: self.group, engine, empty });
        // Only a named group can be switched off.
        let service = if self.group == GROUP { "notes" } else { "other" };
        let seeds = |_: &_| vec![seed.named(service, "raft").compared(self.schedule)];
        self.node = Some(start_mixed(&self.config, Endpoints::default(), seeds).unwrap());
    }

    fn handle(&self) -> Handle<Notes, Oneshot<Notes>> {
        self.node.as_ref().unwrap().group(GROUP).unwrap()
    }

    fn leads(&self) -> bool {
        self.handle().status().log.role == Role::Leader
    }

    fn standing(&self) -> Standing {
        self.handle().comparison().unwrap().standing
    }

    fn was_replaced(&self) -> bool {
        self.handle().comparison().unwrap().replaced.is_some()
    }

    fn is_marked(&self) -> bool {
        self.config.dir.join("rejected-0").exists()
    }

    fn is_copy(&self) -> bool {
        self.config.dir.join("copied-0").exists()
    }

    /// Whether a kept state has `note`.
    fn keeps(&self, note: &str) -> bool {
        let files = self.handle().comparison().unwrap().kept_states();
        let mut states = files.iter().map(|file| std::fs::read(file).unwrap());
        states.any(|bytes| String::from_utf8_lossy(&bytes).contains(note))
    }

    /// The first note of this node's own copy. `None` if the node refuses the read.
    async fn first(&self) -> Option<Bytes> {
        let Outcome::Done(notes) = self.handle().query(()).await else { return None };
        notes.first().cloned()
    }

    async fn until_first_is(&self, note: &str) {
        let began = Instant::now();
        while self.first().await.is_none_or(|first| first != note) {
            assert!(began.elapsed() < TIMEOUT, "the first note is never {note:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn change_first(&self, note: &'static str) {
        let change = move |state: &Notes| state.notes.lock().unwrap()[0] = note.into();
        self.handle().look(change).await.unwrap();
    }

    /// Writes the changed state to the disk, from where a restart would bring it back.
    async fn snapshot(&self) {
        let handle = self.handle();
        let began = Instant::now();
        while handle.status().log.snapshot == Index::ZERO {
            assert!(began.elapsed() < TIMEOUT, "no snapshot is written");
            self.node.as_ref().unwrap().freezer(GROUP).unwrap().compact_log();
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Asks for comparisons until the result is `wanted`. An election can leave one without a result.
    async fn compare_until(&self, wanted: &Standing) {
        let began = Instant::now();
        while self.standing() != *wanted {
            assert!(began.elapsed() < TIMEOUT, "{:?} instead of {wanted:?}", self.standing());
            self.handle().node().compare().await;
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Three nodes that have the note "right".
async fn cluster(interval_ms: Option<u64>, prepare: impl Fn(&mut Member)) -> [Member; 3] {
    let addresses = addresses(3);
    let members = [1, 2, 3].map(|node| {
        let dir = tempfile::tempdir().unwrap();
        let mut schedule = CompareSchedule::default();
        schedule.interval = interval_ms.map(Duration::from_millis);
        let config = config(node, dir.path(), &addresses);
        let fails_snapshots = Arc::default();
        let mut member = Member {
            config,
            group: GROUP,
            schedule,
            version: 0,
            keep_log_bytes: 0,
            fails_snapshots,
            node: None,
            _dir: dir,
        };
        prepare(&mut member);
        member.start();
        member
    });
    write(&members, "right").await;
    for member in &members {
        member.until_first_is("right").await;
    }
    members
}

async fn write(members: &[Member], note: &str) {
    let began = Instant::now();
    loop {
        for member in members.iter().filter(|member| member.node.is_some()) {
            if member.handle().write(note.to_owned()).await == Outcome::Done(()) {
                return;
            }
        }
        assert!(began.elapsed() < TIMEOUT, "nobody takes {note:?}");
        sleep(Duration::from_millis(5)).await;
    }
}

async fn position(members: &[Member], leads: bool) -> usize {
    let mut found = None;
    until("a leader", || {
        found = members.iter().position(|member| member.leads() == leads);
        found.is_some()
    })
    .await;
    found.unwrap()
}

#[tokio::test]
async fn a_changed_follower_or_leader_is_replaced_unasked_whether_idle_or_busy() {
    for (leads, is_busy) in [(false, false), (true, false), (false, true), (true, true)] {
        // A follower that caught up from the leader's snapshot would equal the leader before any comparison.
        let mut members = cluster(Some(100), |member| member.keep_log_bytes = 64 << 20).await;
        let at = position(&members, leads).await;
        members[at].change_first("wrong").await;

        let began = Instant::now();
        while !members[at].was_replaced() || members[at].is_marked() {
            assert!(began.elapsed() < TIMEOUT, "it is never replaced");
            match is_busy {
                true => write(&members, "more").await,
                false => sleep(Duration::from_millis(5)).await,
            }
        }

        // No entry was lost or applied twice during the replacement.
        until("it agrees", || members[at].standing() == Standing::Agrees).await;
        assert_eq!(members.iter().filter(|member| member.was_replaced()).count(), 1);
        members[at].start();
        members[at].until_first_is("right").await;
        assert!(members[at].keeps("wrong"));
    }
}

#[tokio::test]
async fn a_rejected_replica_serves_nothing_until_it_is_replaced_even_after_a_restart() {
    let mut members = cluster(None, |_| ()).await;
    let at = position(&members, true).await;
    members[at].change_first("wrong").await;
    members[at].snapshot().await;
    members.iter().for_each(|member| member.fails_snapshots.store(true, Relaxed));

    members[at].compare_until(&Standing::Differs).await;
    until("it is marked and hands over", || members[at].is_marked() && !members[at].leads()).await;
    assert_eq!(members[at].first().await, None);
    members[at].start();
    assert_eq!(members[at].standing(), Standing::Differs);

    // The others go further ahead than its log takes entries without applying them.
    for _ in 0..100 {
        write(&members, "more").await;
        assert_eq!(members[at].first().await, None);
    }
    members.iter().for_each(|member| member.fails_snapshots.store(false, Relaxed));
    until("it is replaced", || members[at].was_replaced() && !members[at].is_marked()).await;
    members[at].compare_until(&Standing::Agrees).await;

    // The wrong snapshot is gone too.
    members[at].start();
    members[at].until_first_is("right").await;
    assert!(!members[at].was_replaced());
}

#[tokio::test]
async fn without_a_majority_there_is_an_alarm_and_nothing_changes() {
    let members = cluster(None, |_| ()).await;
    members[0].change_first("one").await;
    members[1].change_first("two").await;
    members[0].compare_until(&Standing::Disputed(vec![NodeId(2), NodeId(3)])).await;
    members[2].compare_until(&Standing::Disputed(vec![NodeId(1), NodeId(2)])).await;
    write(&members, "more").await;
    for (member, first) in members.iter().zip(["one", "two", "right"]) {
        member.until_first_is(first).await;
        assert!(!member.was_replaced() && !member.is_marked());
    }

    // The alarm ends by itself once there is a majority.
    members[1].change_first("right").await;
    until("all agree", || members.iter().all(|member| member.standing() == Standing::Agrees)).await;
    let is_disputed = |member: &Member| member.config.dir.join("disputed-0").exists();
    until("no dispute is recorded", || !members.iter().any(is_disputed)).await;
    members[0].until_first_is("right").await;
}

/// Nodes 1 and 2 are in dispute, and have been restarted. Node 3 is down, and needs a snapshot.
async fn dispute() -> [Member; 3] {
    let mut members = cluster(Some(3_600_000), |_| ()).await;
    members[2].node = None;
    write(&members, "missed").await;
    let at = position(&members[..2], true).await;
    members[at].change_first("wrong").await;
    for (member, other) in members.iter().zip([2, 1]) {
        member.compare_until(&Standing::Disputed(vec![NodeId(other)])).await;
        member.snapshot().await;
    }

    for member in &mut members[..2] {
        member.node.take().unwrap().shutdown().await;
        member.start();
        assert!(matches!(member.standing(), Standing::Disputed(_)));
    }
    members
}

#[tokio::test]
async fn a_follower_catches_up_during_a_dispute_but_has_no_say_even_after_a_restart() {
    let mut members = dispute().await;
    for _ in 0..2 {
        members[2].start();
        until("the copy is judged", || members[2].standing() != Standing::Unknown).await;
        let started = Some(Instant::now());
        for member in &members {
            until("a later round", || member.handle().comparison().unwrap().judged > started).await;
            assert!(matches!(member.standing(), Standing::Disputed(_)) && !member.was_replaced());
        }
    }

    // The two witnesses settle the dispute against the copy, which counts again once all agree.
    assert!(members[2].is_copy());
    for member in &members[..2] {
        member.change_first("settled").await;
    }
    members[0].compare_until(&Standing::Agrees).await;
    members[2].until_first_is("settled").await;
    members[2].compare_until(&Standing::Agrees).await;
    until("it is no copy", || !members[2].is_copy()).await;
    members[0].change_first("wrong").await;
    while !members[0].was_replaced() {
        members[1].handle().node().compare().await;
        assert_eq!(members[1].standing(), Standing::Agrees);
    }
}

#[tokio::test]
async fn a_wrong_leader_and_its_copy_do_not_outvote_the_right_replica() {
    let mut members = cluster(None, |_| ()).await;
    members[2].node = None;
    write(&members, "missed").await;
    let leader = position(&members[..2], true).await;
    let right = 1 - leader;
    members[leader].change_first("wrong").await;
    members[leader].snapshot().await;

    // Without the right replica, the late one can only catch up from the wrong leader.
    members[right].node.take().unwrap().shutdown().await;
    members[2].start();
    members[2].until_first_is("wrong").await;
    members[2].start();
    members[right].start();

    let others = [members[leader].config.node, NodeId(3)];
    members[right].compare_until(&Standing::Disputed(others.into())).await;
    members[right].until_first_is("right").await;
}

#[tokio::test]
async fn a_disputed_follower_keeps_the_state_that_a_snapshot_replaces() {
    let mut members = dispute().await;
    let leader = position(&members[..2], true).await;
    let follower = 1 - leader;
    members[follower].change_first("its own").await;
    members[2].start();
    until("the third is a copy", || members[2].is_copy()).await;

    // The follower's snapshot gets the value, and the others then trim their logs.
    write_until_snapshot(&members, follower).await;
    members[follower].node.take().unwrap().shutdown().await;
    for _ in 0..2 {
        write_until_snapshot(&members, leader).await;
        write_until_snapshot(&members, 2).await;
    }
    members[follower].start();
    members[follower].compare_until(&Standing::Agrees).await;

    // No other state is left, but the alarm stays until its file is removed.
    members[follower].start();
    assert!(members[follower].keeps("its own"));
    std::fs::remove_dir_all(members[follower].config.dir.join("blobs/kept")).unwrap();
    assert!(members[follower].handle().comparison().unwrap().kept_states().is_empty());
}

/// Gives the member `at` a snapshot with all that was written so far.
async fn write_until_snapshot(members: &[Member], at: usize) {
    let began = Instant::now();
    let status = || members[at].handle().status().log;
    let before = status().last;
    while status().snapshot <= before {
        assert!(began.elapsed() < TIMEOUT, "no snapshot is written");
        write(members, "more").await;
        members[at].node.as_ref().unwrap().freezer(GROUP).unwrap().compact_log();
    }
}

#[tokio::test]
async fn a_node_of_another_release_is_not_compared() {
    let members = cluster(None, |member| {
        if member.config.node == NodeId(3) {
            member.version = 1;
        }
    })
    .await;
    members[2].change_first("another encoding").await;

    // A round compares the digests that have the version of the leader's.
    while members[2].leads() {
        members[2].handle().operate(synod_runtime::Operation::Transfer(None)).await;
    }
    members[0].compare_until(&Standing::Agrees).await;
    members[2].handle().node().compare().await;
    assert_eq!(members[2].standing(), Standing::Unknown);
    members[2].until_first_is("another encoding").await;
}

#[tokio::test]
async fn a_replica_that_is_compared_at_its_start_never_serves_a_wrong_state() {
    let mut members = cluster(None, |member| member.schedule.is_at_start = true).await;
    let at = position(&members, false).await;
    members[at].change_first("wrong").await;
    members[at].snapshot().await;
    members[at].node.take().unwrap().shutdown().await;

    members[at].start();
    let began = Instant::now();
    while members[at].first().await.inspect(|first| assert_eq!(first, "right")).is_none() {
        assert!(began.elapsed() < TIMEOUT, "it never serves");
        sleep(Duration::from_millis(1)).await;
    }
    assert!(members[at].was_replaced());
}

#[tokio::test]
async fn a_replica_that_is_wrong_at_its_start_is_replaced_long_before_the_interval() {
    let mut members = cluster(Some(3_600_000), |_| ()).await;
    until("all agree", || members.iter().all(|member| member.standing() == Standing::Agrees)).await;
    let at = position(&members, false).await;
    members[at].change_first("wrong").await;
    members[at].snapshot().await;
    members[at].node.take().unwrap().shutdown().await;

    let began = Instant::now();
    members[at].start();
    until("it is replaced", || members[at].was_replaced()).await;
    assert!(began.elapsed() < Duration::from_secs(45));
    members[at].until_first_is("right").await;
}

#[tokio::test]
#[ignore = "ci: computes for several seconds"]
async fn load_restarts_and_snapshots_raise_no_alarm() {
    let mut members = cluster(Some(100), |_| ()).await;
    for round in 0..6 {
        let at = round % 3;
        members[at].node = None;
        for _ in 0..150 {
            write(&members, "while one is down").await;
        }
        members[at].start();

        // Concurrent writes make batches, within which the index of a round then falls.
        let began = Instant::now();
        while members.iter().any(|member| member.standing() != Standing::Agrees) {
            assert!(began.elapsed() < TIMEOUT, "they never agree");
            let write = |note| write(&members, note);
            tokio::join!(write("a"), write("bb"), write("ccc"), write("dddd"));
            for member in &members {
                assert!(matches!(member.standing(), Standing::Unknown | Standing::Agrees));
                assert!(!member.was_replaced());
            }
        }
    }
}
