//! Each change that the guide allows, as a rolling upgrade under writes. The seed chooses the log, the order
//! of the nodes, their snapshots, and whether each one crashes or shuts down.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_engine::Random;
use synod_sdk::replicate::{Node, Service, Stored};

use crate::group::{Group, LOGS, Load, until};

#[derive(Serialize, Deserialize)]
struct Receipt {
    position: usize,
    /// The version of the state to which the command was applied.
    version: u32,
}

/// An acknowledged write.
struct Sale {
    id: u64,
    version: u32,
}

impl Sale {
    fn seats(&self) -> u8 {
        seats_of(self.id)
    }
}

fn seats_of(id: u64) -> u8 {
    (id * 37) as u8
}

/// A release of a shop, which answers a query with its whole state as JSON.
trait Release: Service<Command: Send, Response = Receipt, Query = (), Answer = String> {
    fn buy(id: u64) -> Self::Command;
}

/// Implements a release from its state's version, and the names of its list, its item, the seats and the command.
macro_rules! release {
    ($version:literal: $shop:ident.$list:ident, $item:ident.$seats:ident, $command:ident::$buy:ident.$count:ident $(, $($more:tt)*)?) => {
        impl Service for $shop {
            type Command = $command;
            type Response = Receipt;
            type Query = ();
            type Answer = String;

            #[allow(irrefutable_let_patterns, clippy::needless_update, clippy::useless_conversion)]
            fn apply(&mut self, command: $command) -> Receipt {
                if let $command::$buy { id, $count } = command {
                    self.$list.push($item { id, $seats: $count.into(), ..Default::default() });
                }
                Receipt { position: self.$list.len(), version: $version }
            }

            fn read(&self, (): ()) -> String {
                serde_json::to_string(self).unwrap()
            }

            fn state_version() -> u32 {
                $version
            }

            $($($more)*)?
        }

        impl Release for $shop {
            #[allow(clippy::useless_conversion)]
            fn buy(id: u64) -> $command {
                $command::$buy { id, $count: seats_of(id).into() }
            }
        }
    };
}

/// Derives what a state needs.
macro_rules! stored {
    ($($type:item)*) => { $(#[derive(Clone, Default, PartialEq, Serialize, Deserialize)] $type)* };
}

stored! {
    struct Shop { orders: Vec<Order> }
    struct Order { id: u64, seats: u8 }
}

#[derive(Serialize, Deserialize)]
enum Command {
    Buy { id: u64, seats: u8 },
    Audit,
}

release!(0: Shop.orders, Order.seats, Command::Buy.seats);

fn plain(sales: &[Sale]) -> Value {
    shop(sales, |sale| json!({ "id": sale.id, "seats": sale.seats() }))
}

fn shop(sales: &[Sale], order: impl Fn(&Sale) -> Value) -> Value {
    json!({ "orders": Vec::from_iter(sales.iter().map(order)) })
}

#[tokio::test]
async fn fields_and_variants_change_their_order_and_types_their_names() {
    stored! {
        struct Store { orders: Vec<Booking> }
        struct Booking { seats: u8, id: u64 }
    }
    #[derive(Serialize, Deserialize)]
    enum Request {
        Audit,
        Buy { seats: u8, id: u64 },
    }
    release!(1: Store.orders, Booking.seats, Request::Buy.seats);
    upgrades::<Store>(plain).await;
}

#[tokio::test]
async fn the_state_gains_fields() {
    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    struct Limited {
        #[serde(default = "four")]
        max_holds: u32,
        orders: Vec<Noted>,
    }
    impl Default for Limited {
        fn default() -> Self {
            Self { max_holds: four(), orders: Vec::new() }
        }
    }
    fn four() -> u32 {
        4
    }
    stored! {
        struct Noted { id: u64, note: Option<String>, seats: u8, #[serde(default)] paid: bool }
    }
    release!(1: Limited.orders, Noted.seats, Command::Buy.seats);
    upgrades::<Limited>(|sales| {
        let order = |sale: &Sale| json!({ "id": sale.id, "note": null, "seats": sale.seats(), "paid": false });
        json!({ "max_holds": 4, "orders": shop(sales, order)["orders"] })
    })
    .await;
}

#[tokio::test]
async fn a_variant_is_added_and_an_integer_widened() {
    stored! {
        struct Wide { orders: Vec<Large> }
        struct Large { id: u64, seats: i64 }
    }
    #[derive(Serialize, Deserialize)]
    enum More {
        Cancel(u64),
        Buy { id: u64, seats: u32 },
        Audit,
    }
    release!(1: Wide.orders, Large.seats, More::Buy.seats);
    upgrades::<Wide>(plain).await;
}

#[tokio::test]
async fn fields_and_variants_are_renamed() {
    stored! {
        struct Renamed { #[serde(alias = "orders")] sales: Vec<Placed> }
        struct Placed { id: u64, #[serde(alias = "seats")] places: u8 }
    }
    #[derive(Serialize, Deserialize)]
    enum Call {
        #[serde(alias = "Buy")]
        Purchase {
            id: u64,
            #[serde(alias = "seats")]
            places: u8,
        },
        Audit,
    }
    release!(1: Renamed.sales, Placed.places, Call::Purchase.places);
    upgrades::<Renamed>(|sales| {
        let order = |sale: &Sale| json!({ "id": sale.id, "places": sale.seats() });
        json!({ "sales": shop(sales, order)["orders"] })
    })
    .await;
}

#[tokio::test]
async fn the_commands_get_a_version() {
    stored! {
        #[serde(rename = "Shop")]
        struct Same { orders: Vec<Order> }
    }
    #[derive(Serialize, Deserialize)]
    enum Later {
        Book { id: u64, count: u8 },
    }
    release! {
        0: Same.orders,
        Order.seats,
        Later::Book.count,
        fn command_version() -> u32 {
            1
        }
        fn migrate_command(old: Stored<'_>) -> io::Result<Later> {
            match old.decode()? {
                Command::Buy { id, seats } => Ok(Later::Book { id, count: seats }),
                Command::Audit => Err(io::Error::other("audits have ended")),
            }
        }
    }
    upgrades::<Same>(plain).await;
}

#[tokio::test]
async fn the_state_gets_a_migration() {
    stored! {
        struct Loyal { orders: Vec<Rewarded> }
        struct Rewarded { id: u64, seats: u8, points: u32 }
    }
    release! {
        1: Loyal.orders,
        Rewarded.seats,
        Command::Buy.seats,
        fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
            let reward = |Order { id, seats }| Rewarded { id, seats, points: 100 };
            Ok(Self { orders: old.decode::<Shop>()?.orders.into_iter().map(reward).collect() })
        }
    }
    upgrades::<Loyal>(|sales| {
        assert!(sales.is_sorted_by_key(|sale| sale.version), "the upgrade has one index");
        shop(sales, |sale| {
            let points = if sale.version == 0 { 100 } else { 0 };
            json!({ "id": sale.id, "seats": sale.seats(), "points": points })
        })
    })
    .await;
}

/// `model` gives the state of `New` after these sales.
async fn upgrades<New: Release>(model: fn(&[Sale]) -> Value) {
    for seed in synod_skip::seeds(15) {
        let (sales, states) = run::<New>(seed).await;
        let expected = model(&sales);
        for (id, state) in states {
            assert!(state == expected, "seed {seed}: node {id} has {state}, and not {expected}");
        }
    }
}

/// Returns the sales in the order of their receipts, and the final state of each node.
async fn run<New: Release>(seed: u64) -> (Vec<Sale>, BTreeMap<u64, Value>) {
    let rng = Mutex::new(Random::new(seed));
    let below = |bound| rng.lock().unwrap().below(bound);
    let mut group = Group::of(Node::start::<Shop>, 3, |config, _| {
        config.log = LOGS[seed as usize % LOGS.len()];
        config.snapshot_every = [20 + below(200), 100_000][below(2) as usize];
        config.leader_timeout_ms = 400;

        // A comparison may replace a wrong state before this test sees it. Without any, a start
        // does not check the `Default`.
        if seed.is_multiple_of(2) {
            config.compare_interval_ms = 0;
        }
    });
    let sales = Arc::new(Mutex::new(BTreeMap::new()));
    let load = start_load::<New>(&group, sales.clone());

    let mut remaining = vec![1, 2, 3];
    while !remaining.is_empty() {
        load.progress().await;
        let early = remaining[below(remaining.len() as u64) as usize];
        if below(2) == 0 {
            group.at::<Shop>(early).read(()).await.unwrap();
            group.nodes[&early].snapshot().await.unwrap();
            load.progress().await;
        }

        let id = remaining.swap_remove(below(remaining.len() as u64) as usize);
        if below(2) == 0 {
            group.nodes.remove(&id);
        } else {
            group.stop(id).await;
        }
        upgrade::<New>(&mut group, id, remaining.is_empty()).await;
        group.healthy().await;
    }
    load.progress().await;
    load.finish().await;

    // One node builds its state again, from whatever snapshot it has.
    group.program = Node::start::<New>;
    group.restart(1 + below(3));
    let mut states = BTreeMap::new();
    for id in 1..=3 {
        let state = group.at::<New>(id).read(()).await.unwrap();
        states.insert(id, serde_json::from_str(&state).unwrap());
    }
    let sales = std::mem::take(&mut *sales.lock().unwrap());
    (sales.into_values().collect(), states)
}

/// Writes through clients of both releases, and keeps the sales by their position.
fn start_load<New: Release>(group: &Group, sales: Arc<Mutex<BTreeMap<usize, Sale>>>) -> Load {
    let (old, new) = (group.client::<Shop>(), group.client::<New>());
    Load::start(move |id| {
        let (old, new, sales) = (old.clone(), new.clone(), sales.clone());
        async move {
            // The commands of a later version wait for the last node.
            let receipt = if id % 2 == 0 && <New as Service>::command_version() == 0 {
                new.write(New::buy(id)).await
            } else {
                old.write(Shop::buy(id)).await
            };
            let Receipt { position, version } = receipt.unwrap();
            assert!(sales.lock().unwrap().insert(position, Sale { id, version }).is_none());
        }
    })
}

/// Starts the new program on a stopped node, and follows its advice if no snapshot has all commands.
async fn upgrade<New: Release>(group: &mut Group, id: u64, is_last: bool) {
    let has_advice = |text: &str| is_last && text.contains("start the earlier program");
    loop {
        match Node::start::<New>(&group.configs[&id]) {
            Ok(node) => {
                let is_healthy = until(|| match node.status().problem {
                    None => Some(true),
                    Some(problem) => has_advice(&problem).then_some(false),
                });
                if is_healthy.await {
                    group.nodes.insert(id, node);
                    return;
                }
            }
            Err(refusal) => assert!(has_advice(&refusal.to_string()), "{refusal}"),
        }
        assert!(New::state_version() > 0);
        group.restart(id);
        until(|| group.nodes[&id].status().problem.is_none().then_some(())).await;
        group.stop(id).await;
    }
}
