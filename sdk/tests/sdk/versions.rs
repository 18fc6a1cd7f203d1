//! A new version of the state takes effect at one index, and another `Default` needs such a version.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Node, Service, Stored};

use crate::group::{Group, Load, Program, TIMEOUT, until};

/// Each migration gives the existing customers 100 points.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Points<const VERSION: u32>(BTreeMap<String, u32>);

impl<const VERSION: u32> Service for Points<VERSION> {
    type Command = String;
    type Response = u32;
    type Query = ();
    type Answer = Vec<u32>;

    fn apply(&mut self, name: String) -> u32 {
        self.0.insert(name, 0);
        VERSION
    }

    fn read(&self, (): ()) -> Vec<u32> {
        self.0.values().copied().collect()
    }

    fn state_version() -> u32 {
        VERSION
    }

    fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
        let Self(mut customers) = old.decode()?;
        if customers.contains_key("invalid") {
            return Err(io::Error::other("a customer is invalid"));
        }

        // The first call is the check at the node's start.
        static CALLS: AtomicU32 = AtomicU32::new(0);
        if customers.contains_key("fails later") && CALLS.fetch_add(1, SeqCst) == 1 {
            return Err(io::Error::other("a customer is invalid"));
        }
        customers.values_mut().for_each(|points| *points += 100);
        Ok(Self(customers))
    }
}

const OLD: Program = Node::start::<Points<0>>;
const NEW: Program = Node::start::<Points<1>>;

impl Group {
    async fn enrol(&self, name: &str) -> u32 {
        self.client::<Points<0>>().write(name.into()).await.unwrap()
    }

    async fn points(&self, id: u64) -> Vec<u32> {
        self.at::<Points<0>>(id).read(()).await.unwrap()
    }

    async fn replace(&mut self, id: u64, program: Program) {
        if self.nodes.contains_key(&id) {
            self.stop(id).await;
        }
        self.program = program;
        self.restart(id);
    }

    async fn reports(&self, id: u64, text: &str) {
        until(|| self.nodes[&id].status().problem.filter(|problem| problem.contains(text))).await;
    }

    /// Puts nodes 1 and 2 on standby, where they skip the command for this customer.
    async fn skip_on_standby(&mut self, name: &str) {
        for id in 1..=2 {
            self.replace(id, NEW).await;
            self.healthy().await;
        }
        assert_eq!(self.enrol(name).await, 0);
        self.points(1).await;
        self.points(2).await;
    }

    fn refusal(&self, id: u64, program: Program) -> String {
        program(&self.configs[&id]).err().expect("the start is refused").to_string()
    }
}

/// A group with two customers, and a snapshot between them on node 1.
async fn enrolled(count: u64) -> Group {
    let group = Group::of(OLD, count, |config, _| config.compare_interval_ms = 0);
    group.enrol("a").await;
    group.points(1).await;
    group.nodes[&1].snapshot().await.unwrap();
    group.enrol("b").await;
    group.healthy().await;
    group
}

#[tokio::test]
async fn each_migration_applies_once_to_all_data_after_a_shutdown() {
    let mut group = enrolled(1).await;
    group.replace(1, NEW).await;
    assert_eq!(group.enrol("c").await, 1);
    group.restart(1);
    assert_eq!(group.points(1).await, [100, 100, 0]);

    group.replace(1, Node::start::<Points<2>>).await;
    assert_eq!(group.points(1).await, [200, 200, 100]);
    group.stop(1).await;
    assert!(group.refusal(1, NEW).contains("version 2 is later"));
}

#[tokio::test]
async fn a_new_version_is_refused_after_a_crash_until_the_earlier_program_has_shut_down() {
    let mut group = enrolled(1).await;
    group.nodes.clear();
    assert!(group.refusal(1, NEW).contains("start the earlier program"));

    group.replace(1, OLD).await;
    group.healthy().await;
    group.replace(1, NEW).await;
    assert_eq!(group.points(1).await, [100, 100]);
}

#[tokio::test]
async fn a_migration_that_fails_on_the_data_refuses_the_start() {
    let mut group = enrolled(1).await;
    group.enrol("invalid").await;
    group.stop(1).await;
    assert!(group.refusal(1, NEW).contains("a customer is invalid"));
    group.replace(1, OLD).await;
    assert_eq!(group.points(1).await, [0, 0, 0]);
}

#[tokio::test]
async fn a_standby_passes_calls_on_and_can_go_back() {
    let mut group = enrolled(3).await;
    for id in 1..=2 {
        group.replace(id, NEW).await;
        group.healthy().await;
    }
    assert_eq!(group.at::<Points<1>>(1).write("c".into()).await, Ok(0));
    assert_eq!(group.points(1).await, [0, 0, 0]);
    let file = group.dir.path().join("backup");
    assert!(group.nodes[&1].backup(&file).await.unwrap_err().to_string().contains("upgrade"));
    assert!(group.nodes[&1].snapshot().await.unwrap_err().to_string().contains("upgrade"));

    group.replace(1, OLD).await;
    assert_eq!(group.points(1).await, [0, 0, 0]);
}

#[tokio::test]
async fn a_node_that_was_down_and_a_new_member_get_the_migrated_state() {
    let mut group = enrolled(3).await;
    group.nodes.remove(&3);
    group.replace(1, NEW).await;

    // The state needs several entries.
    for name in ["c", "d"] {
        assert_eq!(group.enrol(&name.repeat(600_000)).await, 0);
    }
    group.replace(2, NEW).await;
    assert_eq!(group.enrol("e").await, 1);

    group.replace(3, OLD).await;
    let cause = tokio::time::timeout(TIMEOUT, group.nodes[&3].failed()).await.unwrap();
    assert!(cause.to_string().contains("version 1 is later"), "{cause}");
    group.nodes.remove(&3);
    group.replace(3, NEW).await;
    group.client::<Points<1>>().add_member(&group.newcomer(4)).await.unwrap();
    for id in 1..=4 {
        assert_eq!(group.points(id).await, [100, 100, 100, 100, 0]);
    }
}

#[tokio::test]
async fn all_nodes_are_stopped_under_writes_and_start_with_the_new_version() {
    stop_all_and_upgrade(async |[first, second]| {
        first.shutdown().await.unwrap();
        second.shutdown().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn nodes_that_shut_down_at_once_do_not_count_on_each_other() {
    stop_all_and_upgrade(async |[first, second]| {
        tokio::try_join!(first.shutdown(), second.shutdown()).unwrap();
    })
    .await;
}

async fn stop_all_and_upgrade(stop_followers: impl AsyncFnOnce([Node; 2])) {
    // An election amid the shutdowns would let a node admit commands after the last snapshot.
    let mut group = Group::of(OLD, 3, |config, _| config.leader_timeout_ms = 3_000);
    group.enrol("a").await;
    group.healthy().await;
    let client = group.client::<Points<0>>();
    let load = Load::start(move |number| {
        let client = client.clone();
        // A write may lose several nodes in a row, and is then not repeated.
        async move { drop(client.write(format!("z{number}")).await) }
    });
    load.progress().await;

    // The leader is the last, so it would have commands that it can no longer commit.
    let leader = group.leader().await;
    let followers = [1, 2].map(|step| (leader + step - 1) % 3 + 1);
    stop_followers(followers.map(|id| group.nodes.remove(&id).unwrap())).await;
    group.stop(leader).await;

    group.program = NEW;
    group.configs.values_mut().for_each(|config| config.leader_timeout_ms = 1_000);
    (1..=3).for_each(|id| group.restart(id));
    load.finish().await;
    let points = group.points(1).await;
    assert_eq!(points[0], 100);
    assert_eq!([group.points(2).await, group.points(3).await], [points.clone(), points]);
}

#[tokio::test]
async fn the_last_earlier_node_returns_with_an_empty_directory() {
    let mut group = enrolled(3).await;
    group.skip_on_standby("c").await;
    group.wipe(3);
    group.restart(3);
    group.reports(1, "start the earlier program").await;

    group.replace(1, OLD).await;
    assert_eq!(group.points(1).await, [0, 0, 0]);
    group.replace(1, NEW).await;
    assert_eq!(group.points(2).await, [100, 100, 100]);
}

#[tokio::test]
async fn the_earlier_program_takes_over_from_a_migration_that_has_begun() {
    let mut group = enrolled(3).await;
    group.skip_on_standby("fails later").await;
    group.replace(3, NEW).await;
    group.reports(3, "`migrate_state` has failed").await;

    // No client writes meanwhile, which would cancel the migration too.
    group.replace(1, OLD).await;
    until(|| group.nodes[&1].is_leader().then_some(())).await;
    assert_eq!(group.points(1).await, [0, 0, 0]);
    group.wipe(3);
    group.replace(1, NEW).await;
    assert_eq!(group.points(2).await, [100, 100, 100]);
}

#[tokio::test]
#[ignore = "ci: waits for a slow clone"]
async fn a_shutdown_waits_for_the_clone_of_a_large_state() {
    #[derive(Default, PartialEq, Serialize, Deserialize)]
    struct Large<const VERSION: u32>(bool);

    impl<const VERSION: u32> Clone for Large<VERSION> {
        fn clone(&self) -> Self {
            if self.0 {
                std::thread::sleep(Duration::from_secs(8));
            }
            Self(self.0)
        }
    }

    impl<const VERSION: u32> Service for Large<VERSION> {
        type Command = ();
        type Response = ();
        type Query = ();
        type Answer = ();

        fn apply(&mut self, (): ()) {
            self.0 = true;
        }

        fn read(&self, (): ()) {}

        fn state_version() -> u32 {
            VERSION
        }

        fn migrate_state(_: Stored<'_>) -> io::Result<Self> {
            Ok(Self(false))
        }
    }

    let mut group =
        Group::of(Node::start::<Large<0>>, 1, |config, _| config.compare_interval_ms = 0);
    group.client::<Large<0>>().write(()).await.unwrap();
    group.replace(1, Node::start::<Large<1>>).await;
    group.healthy().await;
}

#[tokio::test]
async fn a_backup_and_a_survivor_of_an_earlier_version_are_migrated() {
    let mut group = enrolled(3).await;
    let file = group.dir.path().join("backup");
    group.nodes[&1].backup(&file).await.unwrap();
    group.replace(1, NEW).await;

    // Without node 3, the command is acknowledged only once it is on the disk of node 1.
    group.stop(3).await;
    group.enrol("c").await;
    group.nodes.clear();

    // The survivor has skipped a command, which only the earlier program can apply.
    Node::recover(&group.configs[&1]).unwrap();
    assert!(group.refusal(1, NEW).contains("start the earlier program"));
    group.replace(1, OLD).await;
    group.healthy().await;
    group.replace(1, NEW).await;
    assert_eq!(group.points(1).await, [100, 100, 100]);

    group.wipe(1);
    Node::restore(&group.configs[&1], &file).unwrap();
    group.restart(1);
    assert_eq!(group.points(1).await, [100, 100]);
}

#[tokio::test]
async fn a_group_that_release_0_1_5_has_upgraded_opens_and_grows() {
    // Release 0.1.5 leaves commands after an earlier version's snapshot, and a record of one frame.
    let mut group = enrolled(1).await;
    let mut other = Group::of(NEW, 1, |_, _| ());
    other.nodes.clear();
    group.nodes.clear();
    let record = std::fs::read(other.dir.path().join("1/service-types")).unwrap();
    let mut rest = record[..].into();
    synod_codec::frame::read(&mut rest, record.len()).unwrap();
    let first_frame = &record[..record.len() - rest.len()];
    std::fs::write(group.dir.path().join("1/service-types"), first_frame).unwrap();

    group.program = NEW;
    for _ in 0..2 {
        group.restart(1);
        assert_eq!(group.points(1).await, [100, 0]);
    }
    group.client::<Points<1>>().add_member(&group.newcomer(2)).await.unwrap();
    assert_eq!(group.points(2).await, [100, 0]);
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Hall<const SEATS: u32, const FIRST_ROW: u32 = 1> {
    free: u32,
    rows: Vec<u32>,
}

impl<const SEATS: u32, const FIRST_ROW: u32> Default for Hall<SEATS, FIRST_ROW> {
    fn default() -> Self {
        Self { free: SEATS, rows: vec![FIRST_ROW, 3 - FIRST_ROW] }
    }
}

/// Has a hash table in its `Default`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Foyer<const RELEASE: u32> {
    free: u32,
    doors: HashSet<u32>,
}

impl<const RELEASE: u32> Default for Foyer<RELEASE> {
    fn default() -> Self {
        Self { free: 1, doors: (0..50).collect() }
    }
}

macro_rules! halls {
    ($($type:ident<$($parameter:ident),*>),*) => {
        $(impl<$(const $parameter: u32),*> Service for $type<$($parameter),*> {
            type Command = ();
            type Response = ();
            type Query = ();
            type Answer = u32;

            fn apply(&mut self, (): ()) {
                self.free = self.free.saturating_sub(1);
            }

            fn read(&self, (): ()) -> u32 {
                self.free
            }
        })*
    };
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Stamped<const RELEASE: u32> {
    free: u32,
    stamp: u64,
}

impl<const RELEASE: u32> Default for Stamped<RELEASE> {
    fn default() -> Self {
        Self { free: 1, stamp: synod_io::random::u64() }
    }
}

halls!(Hall<SEATS, FIRST_ROW>, Foyer<RELEASE>, Stamped<RELEASE>);

/// A `Hall<1>` with another type of responses.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Numbered(Hall<1>);

impl Service for Numbered {
    type Command = ();
    type Response = u32;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, (): ()) -> u32 {
        self.0.apply(());
        self.0.free
    }

    fn read(&self, (): ()) {}
}

#[tokio::test]
async fn a_default_may_differ_at_each_start_if_replicas_are_not_compared() {
    let mut group = Group::of(Node::start::<Stamped<0>>, 1, |_, _| ());
    let hall = group.client::<Stamped<0>>();
    hall.write(()).await.unwrap();
    group.stop(1).await;
    assert!(group.refusal(1, Node::start::<Stamped<1>>).contains("`compare_interval_ms` to 0"));

    group.configs.get_mut(&1).unwrap().compare_interval_ms = 0;
    group.replace(1, Node::start::<Stamped<1>>).await;
    hall.add_member(&group.newcomer(2)).await.unwrap();
    assert_eq!(group.at::<Stamped<1>>(2).read(()).await, Ok(0));
}

#[tokio::test]
async fn another_default_is_refused_at_a_start_and_for_a_new_member() {
    let mut group = Group::of(Node::start::<Hall<1>>, 1, |_, _| ());
    let hall = group.client::<Hall<1>>();
    hall.write(()).await.unwrap();
    group.program = Node::start::<Hall<5>>;
    let refused = hall.add_member(&group.newcomer(2)).await.unwrap_err().to_string();
    assert!(refused.contains("`Default` differs"), "{refused}");

    group.nodes.clear();
    for program in [Node::start::<Hall<5>>, Node::start::<Hall<1, 2>>] {
        assert!(group.refusal(1, program).contains("`Default` differs"));
    }

    // The way back leads only to the earlier `Default`.
    group.replace(1, Node::start::<Numbered>).await;
    group.nodes.clear();
    assert!(group.refusal(1, Node::start::<Hall<5>>).contains("`Default` differs"));
}

#[tokio::test]
async fn the_order_of_a_hash_table_makes_no_other_default() {
    let mut group = Group::of(Node::start::<Foyer<0>>, 1, |_, _| ());
    group.client::<Hall<1>>().write(()).await.unwrap();
    group.replace(1, Node::start::<Foyer<1>>).await;
    assert_eq!(group.client::<Hall<1>>().read(()).await, Ok(0));
}

#[tokio::test]
async fn a_shutdown_needs_no_majority() {
    let mut group = enrolled(3).await;
    let leader = group.leader().await;
    group.nodes.retain(|id, _| *id == leader);
    let hasty = group.nodes[&leader].client::<Points<0>>(Duration::from_millis(200));
    assert!(hasty.write("c".into()).await.is_err());
    group.stop(leader).await;
}
