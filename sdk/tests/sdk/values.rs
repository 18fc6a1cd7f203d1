//! A value comes back as it went in, or is refused: in commands, responses, queries, answers and snapshots.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_engine::Random;
use synod_sdk::ErrorKind;
use synod_sdk::replicate::{Config, Node, Service};

use crate::group::{Group, TIMEOUT, free_address, outgrow_trials, until};

/// A type whose random values are tried.
trait Value: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + Sync + 'static {
    fn random(rng: &mut Random) -> Self;
}

/// Implements [`Value`] for each type, by an expression of the generator.
macro_rules! values {
    ($rng:ident: $($type:ty $([$($parameter:tt)*])? = $value:expr;)*) => {$(
        impl<$($($parameter)*)?> Value for $type {
            fn random($rng: &mut Random) -> Self {
                $value
            }
        }
    )*};
}

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Clone, PartialEq, Debug, serde::Serialize, serde::Deserialize)] $item)*};
}

fn any<T: Value>(rng: &mut Random) -> T {
    T::random(rng)
}

fn several<T: Value, C: FromIterator<T>>(rng: &mut Random) -> C {
    (0..rng.below(4)).map(|_| any(rng)).collect()
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn five() -> u32 {
    5
}

mod as_text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(number: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        String::deserialize(from)?.parse().map_err(de::Error::custom)
    }
}

fn at_most_two<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    u32::deserialize(from).map(|number| number.min(2))
}

mod seat {
    types! { pub(super) enum Status { Free, #[serde(alias = "Pending")] Confirmed } }
}

mod payment {
    types! { pub(super) enum Status { Pending, Confirmed } }
}

// Every value of these types must come back.
types! {
    struct Statuses { seat: seat::Status, payment: payment::Status }
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Attributes {
        #[serde(default, skip_serializing_if = "is_zero")] zero_omitted: u32,
        #[serde(skip_serializing_if = "Option::is_none")] none_omitted: Option<Option<u8>>,
        #[serde(with = "as_text")] text: u32,
        #[serde(rename = "b", alias = "a", alias = "z")] renamed: i128,
        converted: Converted,
        transparent: Transparent,
    }
    #[serde(from = "Vec<u32>", into = "Vec<u32>")] struct Converted(HashSet<u32>);
    #[serde(tag = "kind", content = "value")] enum Event { Paid(Statuses), Closed, Moved(u32, String) }
    #[serde(transparent)] struct Transparent { bytes: Vec<u8> }
    enum Tree {
        #[serde(alias = "Nil")] Empty,
        Pair(Box<Tree>, Box<Tree>),
        Leaf { #[serde(alias = "text")] name: String, statuses: Vec<Statuses> },
    }
}

// Some values of these types cannot come back.
types! {
    struct NoDefault { #[serde(skip_serializing_if = "is_zero")] discount: u32, seats: Vec<u32> }
    struct OtherDefault { #[serde(default = "five", skip_serializing_if = "is_zero")] limit: u32 }
    struct NeverWritten { id: u32, #[serde(default, skip_serializing)] secret: u32 }
    struct Bounds(
        #[serde(default, skip_serializing_if = "is_zero")] u32,
        #[serde(default, skip_serializing_if = "is_zero")] u32,
    );
    struct NeverRead { id: u32, #[serde(skip_deserializing)] cache: u32 }
    #[serde(rename_all(serialize = "UPPERCASE"))] struct Loud { balance: u32 }
    struct Swapped {
        #[serde(rename(serialize = "right"))] left: u32,
        #[serde(rename(serialize = "left"))] right: u32,
    }
    struct OneSided { #[serde(serialize_with = "as_text::serialize")] amount: u32 }
    struct Clamped { #[serde(deserialize_with = "at_most_two")] level: u32 }
    #[serde(tag = "kind")] enum Tagged { Count { count: u32 } }
    #[serde(tag = "kind", content = "value")] enum Adjacent { Count { count: u32 } }
    #[serde(untagged)] enum Untagged { Small(u8), Large(u32) }
    struct Flat { id: u32, #[serde(flatten)] rest: BTreeMap<String, u32> }
    struct Json { extras: serde_json::Value }
}

impl From<Vec<u32>> for Converted {
    fn from(numbers: Vec<u32>) -> Self {
        Self(numbers.into_iter().collect())
    }
}

impl From<Converted> for Vec<u32> {
    fn from(converted: Converted) -> Self {
        converted.0.into_iter().collect()
    }
}

values! { rng:
    u8 = rng.below(256) as u8;
    // Small numbers are the ones that attributes omit, and that pass for the length of a list.
    u32 = if rng.below(8) == 0 { rng.below(1 << 32) as u32 } else { rng.below(4) as u32 };
    i128 = [i128::MIN, -1, 0, i128::MAX][rng.below(4) as usize];
    f64 = f64::from(any::<u32>(rng)) / 3.0;
    String = "ß\0".repeat(rng.below(3) as usize);
    Option<T> [T: Value] = (rng.below(3) > 0).then(|| any(rng));
    Result<T, String> [T: Value] = if rng.below(3) > 0 { Ok(any(rng)) } else { Err(any(rng)) };
    (A, B) [A: Value, B: Value] = (any(rng), any(rng));
    Vec<T> [T: Value] = several::<T, _>(rng);
    HashSet<u8> = several::<u8, _>(rng);
    HashMap<u32, T> [T: Value] = several::<(u32, T), _>(rng);
    Statuses = Self {
        seat: if rng.below(2) == 0 { seat::Status::Free } else { seat::Status::Confirmed },
        payment: if rng.below(2) == 0 { payment::Status::Pending } else { payment::Status::Confirmed },
    };
    Attributes = Self {
        zero_omitted: any(rng),
        none_omitted: any(rng),
        text: any(rng),
        renamed: any(rng),
        converted: any::<Vec<u32>>(rng).into(),
        transparent: Transparent { bytes: any(rng) },
    };
    Event = match rng.below(3) {
        0 => Self::Paid(any(rng)),
        1 => Self::Closed,
        _ => Self::Moved(any(rng), any(rng)),
    };
    Tree = match rng.below(3) {
        0 => Self::Empty,
        1 => Self::Pair(Box::new(any(rng)), Box::new(any(rng))),
        _ => Self::Leaf { name: any(rng), statuses: any(rng) },
    };
    NoDefault = Self { discount: any(rng), seats: any(rng) };
    OtherDefault = Self { limit: any(rng) };
    NeverWritten = Self { id: any(rng), secret: any(rng) };
    Bounds = Self(any(rng), any(rng));
    NeverRead = Self { id: any(rng), cache: any(rng) };
    Loud = Self { balance: any(rng) };
    Swapped = Self { left: any(rng), right: any(rng) };
    OneSided = Self { amount: any(rng) };
    Clamped = Self { level: any(rng) };
    Guarded<T> [T: Value] = Self { guard: Guard("guard".into()), value: any(rng) };
}

types! {
    /// Rejects every text that a start makes up, so only the checks of each value remain.
    #[serde(try_from = "String")] struct Guard(String);
    struct Guarded<T> { guard: Guard, value: T }
}

impl TryFrom<String> for Guard {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        (text == "guard").then_some(Self(text)).ok_or("not a guard")
    }
}

/// Keeps the value of each seed. Both sides make a value from its seed, so each direction is judged alone.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Shelf<T>(BTreeMap<u64, T>);

impl<T> Default for Shelf<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

#[derive(Serialize, Deserialize)]
enum Request<T> {
    /// Asks whether this is the value of the seed.
    Judge(u64, T),
    /// Asks for the value of the seed, which a command also keeps.
    Make(u64),
    /// Asks whether the kept values are those of the first seeds.
    JudgeKept(u64),
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Reply<T> {
    Judged(bool),
    Made(T),
}

fn of_seed<T: Value>(seed: u64) -> T {
    any(&mut Random::new(seed))
}

impl<T: Value> Service for Shelf<T> {
    type Command = Request<T>;
    type Response = Reply<T>;
    type Query = Request<T>;
    type Answer = Reply<T>;

    fn apply(&mut self, request: Request<T>) -> Reply<T> {
        if let Request::Make(seed) = request {
            self.0.insert(seed, of_seed(seed));
        }
        self.read(request)
    }

    fn read(&self, request: Request<T>) -> Reply<T> {
        match request {
            Request::Judge(seed, value) => Reply::Judged(value == of_seed(seed)),
            Request::Make(seed) => Reply::Made(of_seed(seed)),
            Request::JudgeKept(count) => {
                Reply::Judged(self.0 == (0..count).map(|seed| (seed, of_seed(seed))).collect())
            }
        }
    }
}

fn lone_node(dir: &tempfile::TempDir) -> Config {
    let config = Config::new("values", 1, [(1, free_address())], dir.path().join("1"));
    Node::found(&config).unwrap();
    config
}

/// Sends random values each way, and panics if one changes. Returns the refusals.
async fn refusals<T: Value>() -> Vec<String> {
    const SEEDS: u64 = 40;

    let dir = tempfile::tempdir().unwrap();
    let config = lone_node(&dir);
    let node = match Node::start::<Shelf<T>>(&config) {
        Ok(node) => node,
        Err(refusal) => return vec![refusal.to_string()],
    };
    let shelf = node.client::<Shelf<T>>(TIMEOUT);
    outgrow_trials(&shelf, || Request::JudgeKept(0)).await;
    let mut refusals = Vec::new();
    for seed in 0..SEEDS {
        let value = || of_seed::<T>(seed);
        let judge = || Request::Judge(seed, value());
        let make = || Request::Make(seed);
        for (way, result, expected, kind) in [
            ("command", shelf.write(judge()).await, Reply::Judged(true), ErrorKind::Refused),
            ("query", shelf.read(judge()).await, Reply::Judged(true), ErrorKind::Refused),
            ("response", shelf.write(make()).await, Reply::Made(value()), ErrorKind::Failed),
            ("answer", shelf.read(make()).await, Reply::Made(value()), ErrorKind::Failed),
        ] {
            match result {
                Ok(reply) => assert_eq!(reply, expected, "a {way} changed {:?}", value()),
                Err(error) if error.kind() == kind => refusals.push(error.to_string()),
                Err(error) => panic!("a {way} with {:?} failed: {error}", value()),
            }
        }
    }

    if let Err(refusal) = node.snapshot().await {
        refusals.push(refusal.to_string());
        until(|| node.status().problem.filter(|why| why.contains("cannot take a snapshot"))).await;
    }
    drop((shelf, node));
    let node = Node::start::<Shelf<T>>(&config).unwrap();
    let kept = node.client::<Shelf<T>>(TIMEOUT).read(Request::JudgeKept(SEEDS)).await;
    assert_eq!(kept, Ok(Reply::Judged(true)), "a snapshot changed a value");
    refusals
}

/// Defines a test for each type, whose values must all come back.
macro_rules! come_back {
    ($($test:ident: $type:ty;)*) => {$(
        #[tokio::test]
        async fn $test() {
            assert_eq!(refusals::<$type>().await, [""; 0]);
        }
    )*};
}

come_back! {
    an_alias_changes_no_other_enum_of_the_same_name: Statuses;
    values_with_attributes_come_back: (Attributes, Tree);
    an_enum_with_a_tag_beside_its_content_comes_back: Event;
    nested_collections_come_back: HashMap<u32, (HashSet<u8>, Vec<Result<Option<Option<f64>>, String>>)>;
}

/// A state that starts without any value of `T`.
#[derive(Clone, Serialize, Deserialize)]
struct Holder<T, C> {
    items: BTreeMap<u64, Vec<T>>,
    command: PhantomData<fn() -> C>,
}

impl<T, C> Default for Holder<T, C> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), command: PhantomData }
    }
}

impl<T, C> PartialEq for Holder<T, C> {
    fn eq(&self, other: &Self) -> bool {
        self.items.keys().eq(other.items.keys())
    }
}

impl<T, C> Service for Holder<T, C>
where
    T: Serialize + DeserializeOwned + Clone + Send + 'static,
    C: Serialize + DeserializeOwned + Clone + 'static,
{
    type Command = C;
    type Response = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: C) {}

    fn read(&self, (): ()) {}
}

fn assert_start_refuses<S: Service>(name: &str) {
    let dir = tempfile::tempdir().unwrap();
    let refusal = Node::start::<S>(&lone_node(&dir)).err().expect(name).to_string();
    assert!(refusal.contains(name), "{refusal}");
}

/// Defines a test for each type, whose values must be refused with the given name, or come back.
macro_rules! refused {
    ($($test:ident: $type:ty => $name:literal;)*) => {$(
        #[tokio::test]
        async fn $test() {
            let refusals = refusals::<Guarded<$type>>().await;
            assert!(refusals.iter().any(|refusal| refusal.contains($name)), "{refusals:?}");
        }
    )*};
}

refused! {
    an_omitted_field_without_a_default_shifts_no_value: NoDefault => "discount";
    an_omitted_field_does_not_become_another_default: OtherDefault => "limit";
    a_field_that_is_never_written_is_not_lost: NeverWritten => "secret";
    an_omitted_item_of_a_tuple_shifts_no_value: Bounds => "Bounds";
    a_field_that_is_never_read_is_not_lost: NeverRead => "cache";
    names_that_differ_by_direction_are_refused: Loud => "balance";
    swapped_names_swap_no_values: Swapped => "Swapped";
    a_conversion_of_one_direction_is_refused: OneSided => "amount";
    a_conversion_that_changes_a_value_is_refused: Clamped => "level";
}

#[test]
fn a_start_refuses_a_type_within_an_empty_collection_by_name() {
    assert_start_refuses::<Holder<Tagged, ()>>("Tagged");
    assert_start_refuses::<Holder<Adjacent, ()>>("Adjacent");
    assert_start_refuses::<Holder<Option<Untagged>, ()>>("Holder.items");
    assert_start_refuses::<Holder<Guarded<Untagged>, ()>>("Untagged");
    assert_start_refuses::<Holder<Flat, ()>>("Flat");
    assert_start_refuses::<Holder<Json, ()>>("Json.extras");
    assert_start_refuses::<Holder<NoDefault, ()>>("discount");
    assert_start_refuses::<Holder<OtherDefault, ()>>("limit");
    assert_start_refuses::<Holder<NeverWritten, ()>>("secret");
    assert_start_refuses::<Holder<Bounds, ()>>("Bounds");
    assert_start_refuses::<Holder<Loud, ()>>("balance");
    assert_start_refuses::<Holder<(), Option<Flat>>>("Flat");
}

types! { struct WithDefault { #[serde(default)] discount: u32, seats: Vec<u32> } }
values! { rng: WithDefault = Self { discount: any(rng), seats: any(rng) }; }

#[tokio::test]
async fn a_state_without_a_snapshot_is_saved_once_its_type_is_corrected() {
    type Flawed = Shelf<Guarded<NoDefault>>;
    type Corrected = Shelf<Guarded<WithDefault>>;
    const SEEDS: u64 = 20;

    let dir = tempfile::tempdir().unwrap();
    let config = lone_node(&dir);
    let node = Node::start::<Flawed>(&config).unwrap();
    outgrow_trials(&node.client::<Flawed>(TIMEOUT), || Request::JudgeKept(0)).await;
    for seed in 0..SEEDS {
        // The command is applied even if its response is refused.
        node.client::<Flawed>(TIMEOUT).write(Request::Make(seed)).await.ok();
    }
    assert!(node.backup(dir.path().join("backup")).await.is_err());
    node.shutdown().await.unwrap();

    let node = Node::start::<Corrected>(&config).unwrap();
    let kept = node.client::<Corrected>(TIMEOUT).read(Request::JudgeKept(SEEDS)).await;
    assert_eq!(kept, Ok(Reply::Judged(true)));
    node.backup(dir.path().join("backup")).await.unwrap();
}

#[tokio::test]
async fn a_list_becomes_a_set_only_through_a_migration() {
    let mut group = Group::of(Node::start::<Holder<Vec<u32>, ()>>, 1, |_, _| ());
    group.stop(1).await;
    let refusal = Node::start::<Holder<BTreeSet<u32>, ()>>(&group.configs[&1]).err().unwrap();
    assert!(refusal.to_string().contains("Holder.items"), "{refusal}");
}

mod before {
    types! { pub(super) enum Order { Buy { seat: u32 } } }
}

mod after {
    types! {
        pub(super) enum Order {
            #[serde(alias = "Buy")] Purchase { #[serde(alias = "seat")] place: u32 },
        }
    }
}

impl From<before::Order> for u32 {
    fn from(before::Order::Buy { seat }: before::Order) -> Self {
        seat
    }
}

impl From<after::Order> for u32 {
    fn from(after::Order::Purchase { place }: after::Order) -> Self {
        place
    }
}

/// Keeps the seats of its commands, and answers how often it has one.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Orders<T>(Vec<u32>, PhantomData<T>);

impl<T> Default for Orders<T> {
    fn default() -> Self {
        Self(Vec::new(), PhantomData)
    }
}

impl<T> Service for Orders<T>
where
    T: Into<u32> + Serialize + DeserializeOwned + Clone + PartialEq + Send + 'static,
{
    type Command = T;
    type Response = ();
    type Query = T;
    type Answer = usize;

    fn apply(&mut self, order: T) {
        self.0.push(order.into());
    }

    fn read(&self, order: T) -> usize {
        let seat: u32 = order.into();
        self.0.iter().filter(|kept| **kept == seat).count()
    }
}

#[tokio::test]
async fn an_old_node_reads_renamed_commands_and_queries() {
    type Old = Orders<before::Order>;
    type New = Orders<after::Order>;
    let purchase = || after::Order::Purchase { place: 2 };

    let mut group = Group::of(Node::start::<Old>, 3, |_, _| ());
    group.client::<Old>().write(before::Order::Buy { seat: 1 }).await.unwrap();
    group.stop(1).await;
    group.program = Node::start::<New>;
    group.restart(1);
    for leader in [2, 1] {
        group.client::<New>().transfer_leadership(leader).await.unwrap();
        group.at::<New>(1).write(purchase()).await.unwrap();
    }
    assert_eq!(group.at::<New>(2).read(purchase()).await, Ok(2));

    group.nodes.remove(&1);
    group.program = Node::start::<Old>;
    group.restart(1);
    assert_eq!(group.at::<Old>(1).read(before::Order::Buy { seat: 2 }).await, Ok(2));
}
