//! The master's duties on a replica, and an agent, each without a cluster.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload};
use synod_engine::Instant;
use synod_replica::{Duties, Effect, Outbox, Replica};
use synod_tasks_core::agent::{self, Agent};
use synod_tasks_core::master::Input;
use synod_tasks_core::{AgentInfo, Duty, DutyInput, Link, Order, Replicated, Resources, ToMaster};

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
fn a_master_wakes_once_a_second_until_it_has_an_app() {
    let (mut leader, mut outbox) = (leader(), Outbox::default());
    let run = leader.run().unwrap();
    let at = |ms| Instant::START + Duration::from_millis(ms);
    let mut next_timer = |leader: &mut Leader, ms| {
        let mut commands = Vec::new();
        let next = outbox.attend(leader, at(ms), |effect| {
            if let Effect::Propose(command) = effect {
                commands.push(command);
            }
        });
        commands.into_iter().for_each(|command| commit(leader, command));
        next
    };
    leader.receive(run, DutyInput::Start { incarnation: 1, now_ms: 0 }).unwrap();
    assert_eq!(next_timer(&mut leader, 0), Some(at(100)), "the first proposal may be lost");
    assert_eq!(next_timer(&mut leader, 100), Some(at(1_100)));
    assert_eq!(next_timer(&mut leader, 1_100), Some(at(2_100)));

    let order = Order::run(synod_tasks_sim::app("web", 1).into());
    leader.receive(run, DutyInput::Master(Input::Order(Link(1), order))).unwrap();
    assert_eq!(next_timer(&mut leader, 1_150), Some(at(1_250)));
    assert_eq!(next_timer(&mut leader, 1_250), Some(at(1_350)));
}

#[test]
fn an_agent_without_containers_needs_ticks_only_for_pings_and_a_silent_master() {
    let (resources, attributes) = (Resources::default(), [].into());
    let info = AgentInfo { hostname: "a".into(), resources, attributes, isolation: "".into() };
    let mut agent = Agent::new(info.into(), Vec::new(), 1, 0);
    agent.step(500, agent::Input::Connected);
    agent.step(700, agent::Input::Tick);
    agent.take();

    let mut ticks_ms = Vec::new();
    loop {
        let due_ms = agent.idle_until_ms().unwrap();
        agent.step(due_ms - 1, agent::Input::Tick);
        assert!(agent.take().1.is_empty(), "nothing is due before {due_ms}");
        agent.step(due_ms, agent::Input::Tick);
        ticks_ms.push(due_ms);
        match agent.take().1[..] {
            [agent::Effect::Master(ToMaster::Ping { .. })] => {}
            [agent::Effect::Disconnect(_)] => break,
            ref other => panic!("unexpected effects: {other:?}"),
        }
    }
    assert_eq!(ticks_ms, [1_700, 2_700, 3_700, 4_700, 5_700, 6_700, 7_700, 8_500]);
}
