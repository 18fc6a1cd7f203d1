//! Values keep their meaning across changes of their types, or are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use synod_engine::Random;

use super::*;

trait Value: Serialize + DeserializeOwned + PartialEq + Debug {}
impl<T: Serialize + DeserializeOwned + PartialEq + Debug> Value for T {}

/// Defines each type in a module of the given name.
macro_rules! types {
    ($($module:ident { $($item:item)* })*) => {$(
        mod $module {
            $(#[derive(Clone, PartialEq, Debug, serde::Serialize, serde::Deserialize)] $item)*
        }
    )*};
}

fn read<T: Value>(bytes: &[u8]) -> Result<T, String> {
    Stored::parse(bytes)
        .and_then(|stored| stored.read(Unknown::Refuse))
        .map_err(|error| error.to_string())
}

fn bytes(value: &impl Value) -> Bytes {
    encode(value, 0, usize::MAX).unwrap()
}

fn reads<New: Value, Old: Value>() -> Result<(), String> {
    Schema::of::<New>().reads(&Schema::of::<Old>()).map_err(|error| error.to_string())
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Tree {
    Pair(Box<Tree>, Box<Tree>),
    #[serde(alias = "Nil")]
    Empty,
    Small(i8, u8, bool, char, f32, f64, ()),
    Wide {
        #[serde(alias = "a", alias = "z")]
        signed: i128,
        unsigned: u128,
        nested: Option<Option<()>>,
    },
    Bytes(Vec<u8>, Bytes, Vec<Id>, [u8; 3], Vec<Vec<u8>>),
    Library(Duration, SystemTime, SocketAddr, NonZeroU32, Result<u16, String>),
    Maps(BTreeMap<(Id, IpAddr), Tree>, BTreeSet<i64>),
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Id(u8);

fn tree(random: &mut Random, depth: u64) -> Tree {
    let number = random.below(u64::MAX) >> random.below(64);
    let list = Vec::from_iter((0..number % 5).map(|step| (number >> step) as u8));
    let ip = IpAddr::from((number as u32).to_le_bytes());
    match random.below(if depth == 0 { 5 } else { 8 }) {
        0 => Tree::Empty,
        1 => Tree::Small(
            number as i8,
            number as u8,
            number.is_multiple_of(2),
            'ß',
            0.1,
            number as f64,
            (),
        ),
        2 => Tree::Wide {
            signed: [i128::MIN, i128::MAX, -i128::from(number)][number as usize % 3],
            unsigned: u128::MAX >> (number % 128),
            nested: [None, Some(None), Some(Some(()))][number as usize % 3],
        },
        3 => {
            let ids = list.iter().copied().map(Id).collect();
            Tree::Bytes(list.clone(), list.clone().into(), ids, [0, 4, number as u8], vec![list])
        }
        4 => {
            let time = Duration::from_micros(number >> 8);
            let result =
                if number.is_multiple_of(2) { Ok(number as u16) } else { Err(number.to_string()) };
            Tree::Library(
                time,
                SystemTime::UNIX_EPOCH + time,
                (ip, 80).into(),
                NonZeroU32::MAX,
                result,
            )
        }
        5 => {
            Tree::Maps([((Id(4), ip), tree(random, depth - 1))].into(), [number as i64, -1].into())
        }
        _ => Tree::Pair(tree(random, depth - 1).into(), tree(random, depth - 1).into()),
    }
}

#[test]
fn random_values_survive_both_encodings_and_their_translations() {
    let schema = Schema::of::<Tree>();
    let mut random = Random::new(1);
    for _ in 0..500 {
        let value = tree(&mut random, 4);
        let named = bytes(&value);
        let stored = Stored::parse(&named).unwrap();
        assert_eq!(named[0], NAMED);
        assert_eq!(stored.check(&schema), Ok(()));
        assert_eq!(
            read::<Tree>(&positional::add_names(&schema, &postcard(&value)).unwrap()).as_ref(),
            Ok(&value)
        );
        assert_eq!(read(&named), Ok(value));
    }
}

#[test]
fn the_check_by_schema_accepts_all_damaged_values_that_the_type_reads() {
    let schema = Schema::of::<Tree>();
    let mut random = Random::new(2);
    for _ in 0..3_000 {
        let value = tree(&mut random, 2);
        let [named, unnamed] = [bytes(&value), postcard(&value)].map(|bytes| {
            let mut bytes = bytes.to_vec();
            let position = random.below(bytes.len() as u64) as usize;
            bytes[position] = random.below(20) as u8;
            bytes
        });
        if read::<Tree>(&named).is_ok() {
            assert_eq!(Stored::parse(&named).unwrap().check(&schema), Ok(()));
        }
        if let Ok(value) = synod_codec::decode::<Tree>(&unnamed) {
            let translated =
                read::<Tree>(&positional::add_names(&schema, &unnamed).unwrap()).unwrap();
            assert_eq!(postcard(&translated), postcard(&value));
        }
    }
}

#[test]
fn the_stored_format_is_fixed() {
    let value = Tree::Wide { signed: -2, unsigned: 300, nested: Some(None) };
    let expected = b"\x01\x07\x10\x01\x04Wide\x0f\x01\x0asigned\0a\0z\x06\x03\x01\x08unsigned\x05\xac\x02\x01\x06nested\x0c\x0b\x00";
    assert_eq!(encode(&value, 7, usize::MAX).unwrap(), expected[..]);

    // Release 0.1.5 stored no aliases.
    let released = b"\x01\x07\x10\x01\x04Wide\x0f\x01\x06signed\x06\x03\x01\x08unsigned\x05\xac\x02\x01\x06nested\x0c\x0b\x00";
    assert_eq!(read(released), Ok(value));
    assert_eq!(Schema::of::<Tree>().fingerprint(), 17_167_481_957_187_973_906);
    assert_eq!(bytes(&vec![9u8; 100]).len(), 104);
}

types! {
    old { pub(super) struct Account { pub(super) payments: u32, pub(super) balance: u64 } pub(super) enum Order { Pay(Account), Close } }
    grown {
        pub(super) struct Renamed {
            #[serde(alias = "balance")] pub(super) cents: u64,
            #[serde(default)] pub(super) limit: u8,
            pub(super) payments: i64,
            pub(super) note: Option<String>,
        }
        pub(super) enum Order { Open, Close, Pay(Renamed) }
    }
    shrunk { pub(super) struct Account { balance: u64 } pub(super) enum Order { Close, #[serde(other)] Other } }
    required { pub(super) struct Account { payments: u32, balance: u64, owner: String } }
    narrow { pub(super) struct Account { payments: u32, balance: u8 } }
}

const ACCOUNT: old::Account = old::Account { payments: 30, balance: 3_000 };

#[test]
fn compatible_changes_keep_every_value() {
    let grown =
        grown::Order::Pay(grown::Renamed { cents: 3_000, limit: 0, payments: 30, note: None });
    let old = old::Order::Pay(ACCOUNT);
    assert_eq!(reads::<grown::Order, old::Order>(), Ok(()));
    assert_eq!(read(&bytes(&old)).as_ref(), Ok(&grown));
    assert_eq!(
        read(&positional::add_names(&Schema::of::<old::Order>(), &postcard(&old)).unwrap()),
        Ok(grown)
    );
}

#[test]
fn other_changes_are_refused_by_name_with_and_without_a_value() {
    fn refusals<New: Value, Old: Value>(value: &Old, names: [&str; 2]) {
        let named = bytes(value);
        let checked = Stored::parse(&named).unwrap().check(&Schema::of::<New>());
        let nested = reads::<BTreeMap<String, Vec<New>>, BTreeMap<String, Vec<Old>>>();
        for error in [
            nested.unwrap_err(),
            read::<New>(&named).unwrap_err(),
            checked.unwrap_err().to_string(),
        ] {
            assert!(names.iter().all(|name| error.contains(name)), "{error}");
        }
    }
    refusals::<shrunk::Account, _>(&ACCOUNT, ["Account", "payments"]);
    refusals::<required::Account, _>(&ACCOUNT, ["Account", "owner"]);
    refusals::<narrow::Account, _>(&ACCOUNT, ["Account", "type"]);
    refusals::<shrunk::Order, _>(&old::Order::Pay(ACCOUNT), ["Order", "Pay"]);
}

#[test]
fn a_client_skips_the_new_fields_of_a_result() {
    let named = bytes(&ACCOUNT);
    let stored = Stored::parse(&named).unwrap();
    let skipped = stored.read::<shrunk::Account>(Unknown::Skip).unwrap();
    assert_eq!(postcard(&skipped), postcard(&3_000u64));
}

#[test]
fn a_client_reads_a_renamed_field_of_a_result_by_its_earlier_name() {
    let renamed = grown::Renamed { cents: 3_000, limit: 0, payments: 30, note: None };
    let named = bytes(&grown::Order::Pay(renamed));
    let stored = Stored::parse(&named).unwrap();
    let expected = old::Order::Pay(ACCOUNT);
    assert_eq!(stored.read(Unknown::Skip), Ok(expected));
}

/// Rejects every made-up value.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Email(String);

impl TryFrom<String> for Email {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.ends_with("@example.org").then_some(Self(text)).ok_or("no address")
    }
}

#[test]
fn a_field_that_validates_its_value_hides_no_other() {
    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct User<A> {
        email: Email,
        account: A,
    }
    assert!(
        reads::<User<narrow::Account>, User<old::Account>>()
            .unwrap_err()
            .contains("Account.balance")
    );
    let by_key = reads::<BTreeMap<Email, narrow::Account>, BTreeMap<Email, old::Account>>();
    assert!(by_key.unwrap_err().contains("Account.balance"));
}

#[test]
fn a_type_that_is_not_supported_is_refused_with_its_field() {
    #[derive(Serialize, Deserialize)]
    struct Parcel {
        extras: serde_json::Value,
    }
    let error = encode(&Parcel { extras: 7.into() }, 0, 100).unwrap_err().to_string();
    assert!(error.contains("Parcel.extras") && error.contains("not supported"), "{error}");
}

#[test]
fn a_conversion_that_panics_at_a_made_up_value_is_traced() {
    #[derive(Deserialize)]
    #[serde(from = "String")]
    struct Code;
    impl From<String> for Code {
        fn from(text: String) -> Self {
            assert_eq!(text, "code");
            Self
        }
    }
    assert_eq!(Schema::of::<(Code, u8)>().reads(&Schema::of::<(String, u8)>()), Ok(()));
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

fn deep() -> Chain {
    (0..200).fold(Chain(None), |chain, _| Chain(Some(chain.into())))
}

#[test]
fn a_value_that_is_too_large_or_too_deep_with_names_is_refused() {
    assert!(encode(&vec![7u32; 100], 0, 200).unwrap_err().to_string().contains("limit"));
    assert!(encode(&deep(), 0, usize::MAX).unwrap_err().to_string().contains("too deeply"));
}

#[test]
fn a_value_that_was_stored_without_names_is_read_only_by_its_own_type() {
    fn stored<T: Value>(value: &T) -> Vec<u8> {
        let fingerprint = Schema::of::<T>().fingerprint().to_le_bytes();
        [&[POSITIONAL, 0][..], &fingerprint, &postcard(value)].concat()
    }
    assert_eq!(read(&stored(&deep())), Ok(deep()));
    assert_eq!(read(&stored(&ACCOUNT)), Ok(ACCOUNT));
    assert!(read::<narrow::Account>(&stored(&ACCOUNT)).unwrap_err().contains("without names"));
}

types! {
    apart { pub(super) enum Status { Approved, Confirmed } }
    merged { pub(super) enum Status { #[serde(alias = "Approved")] Confirmed } }
    twice { pub(super) enum Status { Open, #[serde(rename(serialize = "Open"))] Closed } }
}

#[test]
fn a_name_wins_over_its_aliases() {
    assert_eq!(read(&bytes(&merged::Status::Confirmed)), Ok(apart::Status::Confirmed));
}

#[test]
fn a_variant_that_is_written_with_the_name_of_another_is_refused() {
    assert!(encode(&twice::Status::Closed, 0, 100).is_err());
    assert!(check_type::<twice::Status>().is_err());
}

#[test]
fn a_start_accepts_the_types_that_come_back() {
    assert_eq!(check_type::<(Tree, Chain, grown::Order, shrunk::Order)>(), Ok(()));
    assert_eq!(check_type::<BTreeMap<String, BTreeSet<Option<Email>>>>(), Ok(()));
}

#[test]
fn a_set_and_a_list_do_not_read_each_other() {
    use std::collections::{HashSet, VecDeque};

    assert!(reads::<BTreeSet<u8>, Bytes>().is_err());
    assert!(reads::<HashSet<u32>, Vec<u32>>().is_err());
    assert!(reads::<Vec<u32>, HashSet<u32>>().is_err());
    assert_eq!(reads::<BTreeSet<u32>, HashSet<u32>>(), Ok(()));
    assert_eq!(reads::<VecDeque<u32>, Vec<u32>>(), Ok(()));
}

types! {
    flat { pub(super) struct Item { id: u32, #[serde(flatten)] account: super::old::Account } }
    nested { pub(super) struct Item { id: u32, account: super::old::Account } }
    adjacent { #[serde(tag = "kind", content = "value")] pub(super) enum Event { Paid(u32), Closed } }
}

#[test]
fn a_refused_flatten_can_be_removed_without_a_migration() {
    assert_eq!(reads::<Vec<nested::Item>, Vec<flat::Item>>(), Ok(()));
}

#[test]
fn the_check_by_schema_accepts_a_tag_without_content() {
    let named = bytes(&adjacent::Event::Closed);
    assert_eq!(Stored::parse(&named).unwrap().check(&Schema::of::<adjacent::Event>()), Ok(()));
}
