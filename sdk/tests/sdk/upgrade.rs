//! A service whose types change between its releases.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::ErrorKind;
use synod_sdk::replicate::{Client, Log, Node, Service, Stored};

use crate::group::{Group, Load, Program};

const CLOSING_FEE: u64 = 1;

pub(crate) mod first {
    use super::*;

    #[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
    pub(crate) struct Bank {
        pub(crate) balance: u64,
        pub(crate) payments: Vec<Payment>,
    }

    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    pub(crate) struct Payment {
        pub(crate) id: u64,
        pub(crate) euros: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub(crate) enum Command {
        Pay(Payment),
    }

    pub(crate) fn pay(id: u64) -> Command {
        Command::Pay(Payment { id, euros: 100 })
    }

    impl Service for Bank {
        type Command = Command;
        type Response = Payment;
        type Query = ();
        type Answer = Self;

        fn apply(&mut self, Command::Pay(payment): Command) -> Payment {
            self.balance += payment.euros;
            self.payments.push(payment.clone());
            payment
        }

        fn read(&self, (): ()) -> Self {
            self.clone()
        }
    }
}

/// Keeps the state's type. Its commands have another order of fields, a new field, and a new variant before the old one.
pub(crate) mod second {
    use super::*;

    #[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
    pub(crate) struct Bank {
        pub(crate) balance: u64,
        pub(crate) payments: Vec<first::Payment>,
    }

    #[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
    pub(crate) struct Payment {
        pub(crate) euros: u64,
        pub(crate) id: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub(crate) note: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    pub(crate) enum Command {
        Close,
        Pay(Payment),
    }

    pub(crate) fn pay(id: u64, note: Option<&str>) -> Command {
        Command::Pay(Payment { id, euros: 100, note: note.map(Into::into) })
    }

    impl Service for Bank {
        type Command = Command;
        type Response = Payment;
        type Query = ();
        type Answer = Self;

        fn apply(&mut self, command: Command) -> Payment {
            let Command::Pay(payment) = command else {
                self.balance += CLOSING_FEE;
                return Payment::default();
            };
            self.balance += payment.euros;
            self.payments.push(first::Payment { id: payment.id, euros: payment.euros });
            payment
        }

        fn read(&self, (): ()) -> Self {
            self.clone()
        }
    }
}

/// Counts in cents, and keeps no payments. It migrates what it has a version for.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Cents<const STATE: u32, const COMMAND: u32, const MIGRATES: bool = true> {
    cents: u64,
}

impl<const STATE: u32, const COMMAND: u32, const MIGRATES: bool> Service
    for Cents<STATE, COMMAND, MIGRATES>
{
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, cents: u64) {
        self.cents += cents;
    }

    fn read(&self, (): ()) -> u64 {
        self.cents
    }

    fn state_version() -> u32 {
        STATE
    }

    fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
        if MIGRATES {
            Ok(Self { cents: old.decode::<first::Bank>()?.balance * 100 })
        } else {
            old.decode()
        }
    }

    fn command_version() -> u32 {
        COMMAND
    }

    fn migrate_command(old: Stored<'_>) -> io::Result<u64> {
        old.decode().map(|first::Command::Pay(payment)| payment.euros * 100)
    }
}

pub(crate) const FIRST: Program = Node::start::<first::Bank>;
pub(crate) const SECOND: Program = Node::start::<second::Bank>;

/// Repeats a command until the leader has learned that all members read it.
pub(crate) async fn write_once_accepted<S: Service>(
    client: &Client<S>,
    command: impl Fn() -> S::Command,
) {
    for _ in 0..2_000 {
        match client.write(command()).await {
            Ok(_) => return,
            Err(error) => assert_eq!(error.kind(), ErrorKind::Refused, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the command is still refused");
}

async fn upgrades_node_by_node_under_load(log: Log) {
    let mut group = Group::of(FIRST, 3, |config, _| {
        config.log = log;
        config.snapshot_every = 50;
    });
    let (old, new) = (group.client::<first::Bank>(), group.client::<second::Bank>());
    let writers = (old.clone(), new.clone());
    let load = Load::start(move |id| {
        let (old, new) = writers.clone();
        async move {
            let echoed = match id % 2 {
                0 => old.write(first::pay(id)).await.unwrap().id,
                _ => new.write(second::pay(id, None)).await.unwrap().id,
            };
            assert_eq!(echoed, id);
        }
    });

    group.program = SECOND;
    for id in 1..=3 {
        load.progress().await;
        group.stop(id).await;

        // The member that lacks them is now the leader, a follower, or down.
        for (command, name) in
            [(second::Command::Close, "Close"), (second::pay(0, Some("tip")), "note")]
        {
            let refused = new.write(command).await.unwrap_err();
            assert!(
                refused.kind() == ErrorKind::Refused && refused.to_string().contains(name),
                "{refused}"
            );
        }
        group.restart(id);
        new.transfer_leadership(id).await.unwrap();
    }
    write_once_accepted(&new, || second::Command::Close).await;
    load.progress().await;
    let written = load.finish().await;

    let bank = new.read(()).await.unwrap();
    let mut ids = Vec::from_iter(bank.payments.iter().map(|payment| payment.id));
    ids.sort_unstable();
    assert_eq!((bank.balance, &ids), (CLOSING_FEE + 100 * written.len() as u64, &written));
    assert_eq!(old.read(()).await.unwrap().balance, bank.balance);
    for id in 1..=3 {
        group.restart(id);
        assert_eq!(group.at::<second::Bank>(id).read(()).await.unwrap(), bank);
    }
}

#[tokio::test]
async fn a_service_on_raft_gains_a_command_and_a_field_of_one() {
    upgrades_node_by_node_under_load(Log::RAFT).await;
}

#[tokio::test]
async fn a_service_on_paxos_gains_a_command_and_a_field_of_one() {
    upgrades_node_by_node_under_load(Log::PAXOS).await;
}

#[tokio::test]
async fn a_service_on_zab_gains_a_command_and_a_field_of_one() {
    upgrades_node_by_node_under_load(Log::ZAB).await;
}

/// A crashed node with two payments.
async fn paid_twice(has_snapshot: bool) -> Group {
    let mut group = Group::of(FIRST, 1, |_, _| ());
    group.at::<first::Bank>(1).write(first::pay(1)).await.unwrap();
    if has_snapshot {
        group.nodes[&1].snapshot().await.unwrap();
    }
    group.at::<first::Bank>(1).write(first::pay(2)).await.unwrap();
    group.nodes.clear();
    group
}

fn refusal(group: &Group, program: Program) -> String {
    let error = program(&group.configs[&1]).err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{error}");
    error.to_string()
}

#[tokio::test]
async fn another_change_needs_its_migration_with_and_without_a_snapshot() {
    for has_snapshot in [false, true] {
        let mut group = paid_twice(has_snapshot).await;
        for (program, names) in [
            (Node::start::<Cents<0, 1>> as Program, "`Cents`: the field `balance` was removed"),
            (Node::start::<Cents<1, 0>>, "raise `command_version`"),
            (Node::start::<Cents<1, 1, false>>, "`Cents`: the field `balance` is unknown"),
        ] {
            let refusal = refusal(&group, program);
            assert!(refusal.contains(names), "{refusal}");
        }

        group.restart(1);
        group.healthy().await;
        group.stop(1).await;
        group.program = Node::start::<Cents<1, 1>>;
        group.restart(1);
        let cents = group.client::<Cents<1, 1>>();
        write_once_accepted(&cents, || 7).await;
        assert_eq!(cents.read(()).await, Ok(20_007));
    }
}

#[tokio::test]
async fn the_way_back_is_open_until_something_new_is_stored() {
    let mut group = paid_twice(true).await;
    for (program, id) in [(SECOND, 3), (FIRST, 4), (SECOND, 5)] {
        group.program = program;
        group.restart(1);
        group.client::<second::Bank>().write(second::pay(id, None)).await.unwrap();
        group.nodes[&1].snapshot().await.unwrap();
    }
    write_once_accepted(&group.client::<second::Bank>(), || second::Command::Close).await;
    group.nodes.clear();
    assert!(refusal(&group, FIRST).contains("`Close`"));
}

#[tokio::test]
async fn a_command_of_a_later_version_waits_for_all_members() {
    let mut group = Group::of(FIRST, 2, |_, _| ());
    group.client::<first::Bank>().write(first::pay(1)).await.unwrap();
    group.program = Node::start::<Cents<1, 1>>;
    group.restart(1);
    let cents = group.client::<Cents<1, 1>>();
    let refused = cents.write(7).await.unwrap_err().to_string();
    assert!(refused.contains("version 1 is later"), "{refused}");

    group.stop(2).await;
    group.restart(2);
    write_once_accepted(&cents, || 7).await;
    assert_eq!(group.at::<Cents<1, 1>>(2).read(()).await, Ok(10_007));
}

#[tokio::test]
async fn a_node_that_lacks_a_command_is_not_added() {
    let mut group = Group::of(SECOND, 1, |_, _| ());
    let bank = group.client::<first::Bank>();
    bank.write(first::pay(1)).await.unwrap();

    group.program = FIRST;
    let refused = bank.add_member(&group.newcomer(2)).await.unwrap_err().to_string();
    assert!(refused.contains("node 2 cannot read the leader's data"), "{refused}");
}
