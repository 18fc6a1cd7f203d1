//! The master's duties on a replica, without a cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload};
use synod_engine::Instant;
use synod_replica::{Duties, Effect, Outbox, Replica};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Duty, DutyInput, Link, Replicated};

type Leader = Replica<Replicated, Duty>;

fn commit(leader: &mut Leader, command: Bytes) {
    let batch = Batch::new(leader.applied().next(), Epoch(1), [Payload::Command(command)]);
    leader.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ()).unwrap();
}

fn leader() -> Leader {
    let mut leader = Leader::new(Replicated::default(), Index::ZERO);
    leader.lead(Some(Epoch(1)));
    commit(&mut leader, <Duty as Duties<Replicated>>::begin(Epoch(1)).unwrap());
    leader
}

#[test]
fn the_master_reads_the_log_only_when_it_has_an_output() {
    let (mut leader, mut outbox) = (leader(), Outbox::default());
    let run = leader.run().unwrap();
    leader.receive(run, DutyInput::Start { incarnation: 1, now_ms: 0 }).unwrap();
    let mut reads_at = |leader: &mut Leader, ms| {
        let (mut reads, mut commands) = (0, Vec::new());
        outbox.attend(leader, Instant::START + Duration::from_millis(ms), |effect| match effect {
            Effect::Confirm(_) => reads += 1,
            Effect::Propose(command) => commands.push(command),
            Effect::Started(_) => {}
            Effect::Output(_) | Effect::Ended => panic!("unexpected effect: {effect:?}"),
        });
        commands.into_iter().for_each(|command| commit(leader, command));
        reads
    };
    assert_eq!((0..50).map(|tick| reads_at(&mut leader, 100 * tick)).sum::<u32>(), 0);
    leader.receive(run, DutyInput::Master(Input::Look(Link(1)))).unwrap();
    assert_eq!(reads_at(&mut leader, 5_000), 1);
}

#[test]
#[expect(deprecated, reason = "programs of earlier releases send turns")]
fn turns_still_run_the_master() {
    let mut leader = leader();
    let turn = |is_first, inputs| {
        Some(Arc::new(synod_tasks_core::master::Turn { life: 1, is_first, now_ms: 0, inputs }))
    };
    assert!(leader.read(&turn(false, Vec::new())).is_none(), "no master has started");
    let first = leader.read(&turn(true, vec![Input::Look(Link(1))])).unwrap();
    assert!(first.is_holding && first.outputs.is_empty());
    let mut commands = Vec::new();
    leader.attend(Instant::START, |command| commands.push(command));
    commands.into_iter().for_each(|command| commit(&mut leader, command));
    let second = leader.read(&turn(false, Vec::new())).unwrap();
    assert!(matches!(second.outputs[..], [(Link(1), Output::View(_))]));
}
