//! A program observes and operates its node.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::ErrorKind;
use synod_sdk::replicate::{Client, Config, Node, Role, Service, Status, Watch};

use crate::group::Command::Push;
use crate::group::{Group, LOGS, Ledger, TIMEOUT, free_address, until};

async fn sees(watch: &mut Watch, holds: impl Fn(&Status) -> bool) -> Status {
    let found = async {
        loop {
            if let Some(status) = Some(watch.next().await.unwrap()).filter(&holds) {
                return status;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap()
}

#[tokio::test]
async fn a_watch_follows_a_node_from_joining_to_its_removal() {
    for log in LOGS {
        let mut group = Group::start(1, |config, _| config.log = log);
        let ledger = group.at::<Ledger>(1);
        ledger.write(Push(1)).await.unwrap();
        let address = group.newcomer(2);
        let mut watch = group.nodes[&2].watch();
        let status = watch.next().await.unwrap();
        assert!(status.role == Role::Joining && status.problem.is_some(), "{status:?}");

        // A learner stays one, reads, and passes writes on.
        ledger.add_learner(&address).await.unwrap();
        let status =
            sees(&mut watch, |status| status.role == Role::Learner && status.problem.is_none())
                .await;
        let members = status
            .members
            .into_iter()
            .map(|member| (member.id, member.address.unwrap(), member.is_voter));
        assert_eq!(
            Vec::from_iter(members),
            [(1, group.peers[&1].clone(), true), (2, address.clone(), false)]
        );
        group.at::<Ledger>(2).write(Push(2)).await.unwrap();
        assert_eq!(group.at::<Ledger>(2).read(()).await.unwrap(), [1, 2]);
        assert_eq!(ledger.transfer_leadership(2).await.unwrap_err().kind(), ErrorKind::Refused);

        ledger.add_member(&address).await.unwrap();
        ledger.transfer_leadership(2).await.unwrap();
        sees(&mut watch, |status| (status.role, status.leader) == (Role::Leader, Some(2))).await;
        ledger.remove_member(2).await.unwrap();
        sees(&mut watch, |status| status.role == Role::Removed && status.problem.is_some()).await;

        group.nodes.remove(&2);
        sees(&mut watch, |status| status.role == Role::Stopped).await;
        assert_eq!(watch.next().await, None);
    }
}

#[tokio::test]
async fn the_status_has_the_applied_index_and_the_lag_of_a_stopped_member() {
    let mut group = Group::start(3, |_, _| ());
    group.healthy().await;
    group.nodes.remove(&3);
    for value in 0..20 {
        group.client::<Ledger>().write(Push(value)).await.unwrap();
    }
    until(|| {
        let mut statuses = group.nodes.values().map(Node::status);
        let status = statuses.find(|status| status.role == Role::Leader)?;
        let lags = Vec::from_iter(status.members.iter().map(|member| member.lag));
        let is_settled = status.lag == 0 && lags[..2] == [Some(0); 2];
        (is_settled && status.applied >= 20 && lags[2] >= Some(20)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_local_read_needs_no_majority_and_no_socket() {
    // No client can reach the advertised address.
    let alone = Group::start(1, |config, _| config.listen = free_address().parse().ok());
    alone.at::<Ledger>(1).write(Push(1)).await.unwrap();
    assert_eq!(alone.at::<Ledger>(1).read(()).await.unwrap(), [1]);

    let mut group = Group::start(2, |_, _| ());
    group.at::<Ledger>(1).write(Push(1)).await.unwrap();
    group.at::<Ledger>(1).read(()).await.unwrap();
    group.nodes.remove(&2);
    sees(&mut group.nodes[&1].watch(), |status| {
        status.leader.is_none() && status.problem.is_some()
    })
    .await;
    let hasty = group.nodes[&1].client::<Ledger>(Duration::from_millis(200));
    assert_eq!(hasty.read(()).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(group.at::<Ledger>(1).read_local(()).await.unwrap(), [1]);
    assert_eq!(group.client::<Ledger>().read_local(()).await.unwrap(), [1]);
}

#[tokio::test]
async fn a_survivor_becomes_a_group_that_grows_and_refuses_the_old_members() {
    for log in LOGS {
        let mut group = Group::start(3, |config, _| config.log = log);
        group.client::<Ledger>().write(Push(1)).await.unwrap();
        group.at::<Ledger>(1).read(()).await.unwrap();
        assert!(Node::recover(&group.configs[&1]).is_err());
        group.stop(1).await;
        group.nodes.clear();
        Node::recover(&group.configs[&1]).unwrap();

        group.restart(1);
        group.restart(2);
        let ledger = group.client::<Ledger>();
        ledger.write(Push(2)).await.unwrap();
        let refused = ledger.add_member(&group.peers[&2]).await.unwrap_err().to_string();
        assert!(refused.contains("from before a recovery"), "{refused}");
        assert_eq!(group.nodes[&2].leader(), None);

        group.wipe(3);
        ledger.add_member(&group.newcomer(3)).await.unwrap();
        assert_eq!(group.at::<Ledger>(3).read(()).await.unwrap(), [1, 2]);
    }
}

#[tokio::test]
async fn a_backup_starts_a_new_group_and_a_bad_one_changes_nothing() {
    for log in LOGS {
        let mut group = Group::start(2, |config, _| config.log = log);
        let [file, cut, dir] = ["backup", "cut", "1"].map(|name| group.dir.path().join(name));
        group.client::<Ledger>().write(Push(1)).await.unwrap();
        group.nodes[&(3 - group.leader().await)].backup(&file).await.unwrap();
        group.client::<Ledger>().write(Push(2)).await.unwrap();
        assert!(
            Node::restore(&group.configs[&1], &file)
                .unwrap_err()
                .to_string()
                .contains("is not empty")
        );
        (1..=2).for_each(|id| group.wipe(id));

        let bytes = fs::read(&file).unwrap();
        fs::write(&cut, &bytes[..bytes.len() - 18]).unwrap();
        assert!(
            Node::restore(&group.configs[&1], &cut).unwrap_err().to_string().contains("incomplete")
        );
        assert!(Node::restore(&Config::new("other", 1, group.peers.clone(), &dir), &file).is_err());
        assert!(!dir.exists());

        Node::restore(&group.configs[&1], &file).unwrap();
        assert!(
            Node::start::<Ledger>(&Config::new("other", 1, group.peers.clone(), &dir)).is_err()
        );
        group.restart(1);
        group.at::<Ledger>(1).add_member(&group.newcomer(2)).await.unwrap();
        group.at::<Ledger>(2).write(Push(3)).await.unwrap();
        assert_eq!(group.at::<Ledger>(2).read(()).await.unwrap(), [1, 3]);
    }
}

static RUNS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Slow;

impl Service for Slow {
    type Command = ();
    type Response = ();
    type Query = Duration;
    type Answer = u64;

    fn apply(&mut self, (): ()) {}

    fn read(&self, time: Duration) -> u64 {
        let runs = RUNS.fetch_add(1, SeqCst) + 1;
        std::thread::sleep(time);
        runs
    }
}

#[tokio::test]
async fn a_query_that_outlasts_a_quarter_of_the_timeout_runs_once() {
    let group = Group::of(Node::start::<Slow>, 3, |_, _| ());
    group.client::<Slow>().write(()).await.unwrap();
    let slow =
        Client::<Slow>::new("ledger", &group.cluster().with_timeout(Duration::from_secs(16)));
    assert_eq!(slow.read(Duration::from_secs(5)).await, Ok(1));
    assert_eq!(RUNS.load(SeqCst), 1);
}
