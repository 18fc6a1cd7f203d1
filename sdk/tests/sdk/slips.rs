//! An operator's slips, and types that fail in ways which their schemas do not show.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::ErrorKind;
use synod_sdk::replicate::{Config, Node, Service};

use crate::group::Command::Push;
use crate::group::{Group, Ledger, free_address, until};
use crate::upgrade::write_once_accepted;

const BRIEF: Duration = Duration::from_millis(300);

async fn problem(node: &Node, words: &str) {
    until(|| node.status().problem.filter(|problem| problem.contains(words))).await;
}

#[tokio::test]
async fn a_first_node_that_has_lost_its_directory_founds_no_second_group() {
    let mut group = Group::start(1, |_, _| ());
    group.at::<Ledger>(1).write(Push(1)).await.unwrap();
    for id in 2..=3 {
        group.at::<Ledger>(1).add_member(&group.newcomer(id)).await.unwrap();
    }
    let config = group.configs[&1].clone();
    assert_eq!(Node::found(&config).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    group.wipe(1);
    let refused = Node::start::<Ledger>(&config).err().unwrap();
    assert_eq!(refused.kind(), io::ErrorKind::NotFound, "{refused}");
    assert!(!group.dir.path().join("1").exists());

    // After this pause the others redial at their longest interval.
    until(|| group.nodes[&2].status().members.iter().find(|member| !member.is_connected).map(drop))
        .await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    // After a mistaken founding, the node acknowledges nothing before the others have reached it.
    Node::found(&config).unwrap();
    group.restart(1);
    assert!(group.nodes[&1].client::<Ledger>(Duration::from_secs(4)).write(Push(2)).await.is_err());
    problem(&group.nodes[&1], "two groups").await;
    assert!(group.nodes[&1].client::<Ledger>(BRIEF).write(Push(2)).await.is_err());
    assert_eq!(group.client::<Ledger>().read(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn emptied_nodes_serve_nothing_until_one_is_told_to_found_a_group() {
    let mut group = Group::start(3, |_, _| ());
    group.client::<Ledger>().write(Push(1)).await.unwrap();
    (1..=3).for_each(|id| group.wipe(id));
    (1..=3).for_each(|id| group.restart(id));

    // Nodes that all answer each other would found a group within a part of this time.
    let client = group.nodes[&2].client::<Ledger>(Duration::from_secs(2));
    assert!(client.write(Push(2)).await.is_err() && client.read_local(()).await.is_err());
    problem(&group.nodes[&2], "`Node::found`").await;

    Node::found(&group.configs[&2]).unwrap();
    assert!(group.client::<Ledger>().read(()).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_node_that_is_not_added_has_no_data_and_one_with_its_own_group_is_refused() {
    let mut group = Group::start(1, |_, _| ());
    group.newcomer(2);
    let unread = group.nodes[&2].client::<Ledger>(BRIEF).read_local(()).await;
    assert_eq!(unread.unwrap_err().kind(), ErrorKind::Unavailable);

    let address = free_address();
    let alone = Config::new("ledger", 3, [(3, &address)], group.dir.path().join("3"));
    Node::found(&alone).unwrap();
    let alone = Node::start::<Ledger>(&alone).unwrap();
    until(|| alone.leader()).await;
    let refused = group.at::<Ledger>(1).add_member(&address).await.unwrap_err().to_string();
    assert!(refused.contains("leads a group of its own"), "{refused}");
    assert_eq!(group.nodes[&1].status().members.len(), 1);
}

#[tokio::test]
async fn a_restored_node_serves_beside_an_old_one_but_not_beside_another_restored_one() {
    let mut group = Group::start(2, |_, _| ());
    let file = group.dir.path().join("backup");
    group.client::<Ledger>().write(Push(1)).await.unwrap();
    group.nodes[&1].backup(&file).await.unwrap();
    group.wipe(1);
    Node::restore(&group.configs[&1], &file).unwrap();
    group.restart(1);
    assert_eq!(group.at::<Ledger>(1).read(()).await.unwrap(), [1]);

    group.wipe(2);
    Node::restore(&group.configs[&2], &file).unwrap();
    group.restart(2);
    for node in group.nodes.values() {
        problem(node, "two groups").await;
        assert!(node.client::<Ledger>(BRIEF).write(Push(2)).await.is_err());
    }
    group.wipe(2);
    group.at::<Ledger>(1).add_member(&group.newcomer(2)).await.unwrap();
    assert_eq!(group.at::<Ledger>(2).read(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_client_of_a_mistaken_recovery_does_not_move_to_the_old_majority() {
    let mut group = Group::start(3, |_, _| ());
    group.at::<Ledger>(1).write(Push(1)).await.unwrap();
    group.at::<Ledger>(1).read(()).await.unwrap();
    group.healthy().await;
    group.nodes.clear();
    Node::recover(&group.configs[&1]).unwrap();
    group.restart(1);
    let ledger = group.client::<Ledger>();
    ledger.write(Push(2)).await.unwrap();

    group.nodes.clear();
    (2..=3).for_each(|id| group.restart(id));
    // The first call may report the loss of its connection instead.
    assert!(ledger.read(()).await.is_err());
    let refused = ledger.read(()).await.unwrap_err();
    assert!(refused.to_string().contains("another group"), "{refused}");
    assert_eq!(ledger.write(Push(3)).await.unwrap_err().kind(), ErrorKind::Refused);
    assert_eq!(group.client::<Ledger>().read(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_node_that_joins_by_mistake_says_how_to_found_a_group() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new("ledger", 1, [(1, free_address())], dir.path().join("1"));
    config.joins = true;
    drop(Node::start::<Ledger>(&config).unwrap());
    config.joins = false;
    problem(&Node::start::<Ledger>(&config).unwrap(), "empty the directories").await;
}

/// A text that is one of the first `COUNT` currencies.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Currency<const COUNT: usize>(String);

impl<const COUNT: usize> TryFrom<String> for Currency<COUNT> {
    type Error = &'static str;

    fn try_from(code: String) -> Result<Self, Self::Error> {
        ["EUR", "USD"][..COUNT].contains(&&*code).then_some(Self(code)).ok_or("no such currency")
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Wallet<const COUNT: usize, const REMARKS: usize = 1>(Vec<Note>);

/// A snapshot cannot hold this without remarks, and a start cannot see that: no made-up text is a currency.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Note {
    currency: Currency<2>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
}

impl<const COUNT: usize, const REMARKS: usize> Service for Wallet<COUNT, REMARKS> {
    type Command = Currency<COUNT>;
    type Response = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, Currency(code): Currency<COUNT>) {
        self.0.push(Note { currency: Currency(code), remarks: vec![String::new(); REMARKS] });
    }

    fn read(&self, (): ()) -> usize {
        self.0.len()
    }
}

#[tokio::test]
async fn a_value_that_a_member_rejects_in_code_is_refused() {
    let dollar = || Currency("USD".into());
    let mut group = Group::of(Node::start::<Wallet<1>>, 2, |_, _| ());
    group.client::<Wallet<1>>().write(Currency("EUR".into())).await.unwrap();
    group.program = Node::start::<Wallet<2>>;
    group.restart(1);
    let wallet = group.client::<Wallet<2>>();
    wallet.transfer_leadership(1).await.unwrap();
    let refused = wallet.write(dollar()).await.unwrap_err().to_string();
    assert!(refused.contains("node 2 cannot") && refused.contains("no such currency"), "{refused}");

    group.restart(2);
    write_once_accepted(&wallet, dollar).await;
    assert_eq!(group.at::<Wallet<2>>(2).read(()).await, Ok(2));
    group.nodes.remove(&2);
    let refused = Node::start::<Wallet<1>>(&group.configs[&2]).err().unwrap().to_string();
    assert!(refused.contains("no such currency"), "{refused}");
}

#[tokio::test]
async fn a_failed_snapshot_is_an_error_and_a_problem() {
    let group = Group::of(Node::start::<Wallet<1, 0>>, 1, |_, _| ());
    group.at::<Wallet<1>>(1).write(Currency("EUR".into())).await.unwrap();
    assert!(group.nodes[&1].snapshot().await.unwrap_err().to_string().contains("`remarks`"));
    problem(&group.nodes[&1], "cannot take a snapshot").await;
}
