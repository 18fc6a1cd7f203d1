//! Replicas stay equal when the state gains a field, and when a snapshot would lose one.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::ErrorKind;
use synod_sdk::replicate::{Node, Service};
use tokio::task::JoinSet;

use crate::group::{Group, Program, outgrow_trials, until};

/// Implements a service that responds whether it has sold the seat, and answers with a count. Seat 0 changes nothing.
macro_rules! sells {
    ($type:ty, $version:literal, |$state:ident, $seat:ident| $sell:expr, $count:expr) => {
        impl Service for $type {
            type Command = u64;
            type Response = bool;
            type Query = ();
            type Answer = u64;

            fn apply(&mut self, $seat: u64) -> bool {
                let $state = self;
                $seat > 0 && $sell
            }

            fn read(&self, (): ()) -> u64 {
                let $state = self;
                $count as u64
            }

            fn state_version() -> u32 {
                $version
            }
        }
    };
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Shop {
    seats: BTreeSet<u64>,
}

/// The second release counts its sales in a new field.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Shop")]
struct Counting<const VERSION: u32> {
    seats: BTreeSet<u64>,
    #[serde(default)]
    sold: u32,
}

impl<const VERSION: u32> Counting<VERSION> {
    fn sell(&mut self, seat: u64) -> bool {
        self.sold += 1;
        self.seats.insert(seat)
    }
}

sells!(Shop, 0, |shop, seat| shop.seats.insert(seat), shop.seats.len());
sells!(Counting<0>, 0, |shop, seat| shop.sell(seat), shop.sold);
sells!(Counting<1>, 1, |shop, seat| shop.sell(seat), shop.sold);

impl Group {
    async fn sell(&self, seat: u64) -> bool {
        self.client::<Shop>().write(seat).await.unwrap()
    }

    async fn counts(&self) -> Vec<u64> {
        let mut counts = Vec::new();
        for id in self.nodes.keys() {
            counts.push(self.at::<Shop>(*id).read(()).await.unwrap());
        }
        counts
    }

    async fn release(&mut self, id: u64, program: Program) {
        self.stop(id).await;
        self.program = program;
        self.restart(id);
        self.healthy().await;
    }

    fn refuses_type(&self, id: u64, program: Program) -> bool {
        let refusal = program(&self.configs[&id]).err();
        refusal.is_some_and(|refusal| refusal.to_string().contains("raise `state_version`"))
    }
}

#[tokio::test]
async fn a_new_field_needs_a_version_and_has_one_value_on_all_replicas() {
    // A comparison would replace a wrong state before this test sees it.
    let mut group = Group::of(Node::start::<Shop>, 3, |config, _| config.compare_interval_ms = 0);
    group.sell(1).await;
    group.counts().await;

    // Within one version, each node would count from its own last snapshot.
    for id in 1..=3 {
        group.stop(id).await;
        let is_refused = group.refuses_type(id, Node::start::<Counting<0>>);
        group.program =
            if is_refused { Node::start::<Counting<1>> } else { Node::start::<Counting<0>> };
        group.restart(id);
        group.healthy().await;
        group.sell(10 + id).await;
    }
    assert_eq!(group.counts().await, [1, 1, 1]);
}

#[tokio::test]
async fn a_member_with_a_new_field_is_not_added() {
    let mut group = Group::of(Node::start::<Shop>, 1, |_, _| ());
    group.sell(1).await;
    group.program = Node::start::<Counting<0>>;
    let refusal = group.client::<Shop>().add_member(&group.newcomer(2)).await.unwrap_err();
    assert!(refusal.to_string().contains("the state's type has changed"), "{refusal}");
}

#[tokio::test]
async fn data_whose_type_an_earlier_release_let_change_opens_and_can_get_a_version() {
    let mut group = Group::of(Node::start::<Shop>, 1, |_, _| ());
    group.sell(1).await;
    let backup = group.dir.path().join("backup");
    group.nodes[&1].backup(&backup).await.unwrap();
    group.stop(1).await;

    // With this file, a start accepts and records the change as release 0.1.6 did.
    std::fs::write(group.dir.path().join("1/accepts-type-change"), "").unwrap();
    group.program = Node::start::<Counting<0>>;
    group.restart(1);
    group.sell(2).await;
    group.nodes.clear();
    assert!(group.refuses_type(1, Node::start::<Shop>));

    group.restart(1);
    assert_eq!(group.counts().await, [1]);
    group.release(1, Node::start::<Counting<1>>).await;
    assert_eq!(group.counts().await, [1]);

    group.wipe(1);
    Node::restore(&group.configs[&1], &backup).unwrap();
    group.program = Node::start::<Counting<0>>;
    group.restart(1);
    assert!(!group.sell(1).await);
}

/// Leaves its index out of snapshots, and would then sell a seat twice.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Indexed {
    sales: Vec<u64>,
    #[serde(skip)]
    taken: BTreeSet<u64>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Corrected {
    sales: Vec<u64>,
    #[serde(default)]
    taken: BTreeSet<u64>,
}

fn sell_once(sales: &mut Vec<u64>, taken: &mut BTreeSet<u64>, seat: u64) -> bool {
    let is_free = taken.insert(seat);
    sales.extend(is_free.then_some(seat));
    is_free
}

sells!(
    Indexed,
    0,
    |shop, seat| sell_once(&mut shop.sales, &mut shop.taken, seat),
    shop.sales.len()
);
sells!(
    Corrected,
    0,
    |shop, seat| sell_once(&mut shop.sales, &mut shop.taken, seat),
    shop.sales.len()
);

#[tokio::test]
async fn a_new_group_refuses_the_next_command_once_a_snapshot_would_lose_a_field() {
    let mut group = Group::of(Node::start::<Indexed>, 1, |_, _| ());
    assert!(group.sell(1).await);
    let refusal = group.client::<Indexed>().write(2).await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::Refused);
    let text = refusal.to_string();
    assert!(text.contains("Indexed") && text.contains("#[serde(skip)]"), "{text}");

    group.release(1, Node::start::<Corrected>).await;
    assert!(!group.sell(1).await && group.sell(2).await);
}

#[tokio::test]
async fn an_older_group_keeps_a_skipped_field_in_its_log_until_the_type_is_corrected() {
    let mut group = Group::of(Node::start::<Indexed>, 3, |_, _| ());
    outgrow_trials(&group.client::<Indexed>(), || 0).await;
    assert!(group.sell(1).await);
    group.release(1, Node::start::<Indexed>).await;
    group.sell(1).await;
    assert_eq!(group.counts().await, [1, 1, 1]);

    assert!(group.nodes[&1].snapshot().await.is_err());
    until(|| group.nodes[&1].status().problem.filter(|why| why.contains("#[serde(skip)]"))).await;
    for id in 1..=3 {
        group.release(id, Node::start::<Corrected>).await;
        group.nodes[&id].snapshot().await.unwrap();
        group.restart(id);
        assert!(!group.sell(1).await);
    }
    assert_eq!(group.counts().await, [1, 1, 1]);
}

#[tokio::test]
async fn a_state_with_a_nan_is_stored() {
    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Ratio(Option<f64>);
    sells!(Ratio, 0, |ratio, seat| ratio.0.replace(f64::NAN).is_none(), ratio.0.is_some());

    let group = Group::of(Node::start::<Ratio>, 1, |_, _| ());
    assert!(group.sell(1).await && !group.sell(1).await);
    group.nodes[&1].snapshot().await.unwrap();
}

#[tokio::test]
async fn a_default_with_a_nan_in_a_hash_table_starts_again() {
    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    struct Prices(HashMap<u64, f64>);
    impl Default for Prices {
        fn default() -> Self {
            Self((0..50).map(|seat| (seat, f64::NAN)).collect())
        }
    }
    sells!(Prices, 0, |prices, seat| prices.0.remove(&seat).is_some(), prices.0.len());

    let mut group = Group::of(Node::start::<Prices>, 1, |_, _| ());
    assert!(group.sell(1).await);
    group.release(1, Node::start::<Prices>).await;
    assert_eq!(group.counts().await, [49]);
}

#[tokio::test]
async fn another_default_is_refused_in_a_field_that_equality_ignores() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Stock<const SEATS: u64>(u64);
    impl<const SEATS: u64> Default for Stock<SEATS> {
        fn default() -> Self {
            Self(SEATS)
        }
    }
    impl<const SEATS: u64> PartialEq for Stock<SEATS> {
        fn eq(&self, _: &Self) -> bool {
            true
        }
    }
    sells!(Stock<1>, 0, |stock, seat| seat <= stock.0, stock.0);
    sells!(Stock<2>, 0, |stock, seat| seat <= stock.0, stock.0);

    let mut group = Group::of(Node::start::<Stock<1>>, 1, |_, _| ());
    group.nodes.clear();
    assert!(group.refuses_type(1, Node::start::<Stock<2>>));
}

#[tokio::test]
async fn concurrent_commands_of_a_new_group_copy_a_large_state_once() {
    static COPIES: AtomicUsize = AtomicUsize::new(0);

    #[derive(Default, PartialEq, Serialize, Deserialize)]
    struct Plan(String);
    impl Clone for Plan {
        fn clone(&self) -> Self {
            // The pause lets the other commands arrive during the first trial.
            if !self.0.is_empty() {
                COPIES.fetch_add(1, SeqCst);
                std::thread::sleep(Duration::from_millis(50));
            }
            Self(self.0.clone())
        }
    }
    sells!(
        Plan,
        0,
        |plan, seat| {
            plan.0 = "x".repeat(1 << 17);
            true
        },
        plan.0.len()
    );

    let group = Group::of(Node::start::<Plan>, 1, |config, _| config.compare_interval_ms = 0);
    group.sell(1).await;
    let mut writers = JoinSet::new();
    for _ in 0..20 {
        let client = group.at::<Plan>(1);
        writers.spawn(async move { client.write(1).await.unwrap() });
    }
    writers.join_all().await;
    assert_eq!(COPIES.load(SeqCst), 1);
}
