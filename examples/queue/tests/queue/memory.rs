//! The memory of tasks, and of their timers.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload, StateMachine};
use synod_engine::Instant;
use synod_queue::{Command, Done, Push, Queue, Take, Watch};
use synod_replica::Replica;

#[test]
fn an_offer_can_be_repeated_while_it_runs_and_takes_no_memory_afterwards() {
    let mut queue = Queue::default();
    let work = "w".repeat(1_000).into();
    let push = Command::Push(Push { client: Some(1), number: 1, work }).encode();
    assert!(queue.growth_bytes(&push) > 1_000);
    queue.apply(Index(1), &push);
    assert_eq!(queue.growth_bytes(&push), 0, "a repetition is answered beyond the quota");

    let take = Command::Take(Take { client: Some(2), number: 1, silence_ms: 1 }).encode();
    let offer = queue.apply(Index(2), &take);
    let mut restored = queue.restore(Queue::chunks(&queue)).unwrap();
    assert_eq!(restored.apply(Index(3), &take), offer);

    restored.apply(Index(4), &Command::Done(Done { client: None, number: 0, attempt: 1 }).encode());
    assert_eq!(restored.memory_bytes(), Queue::default().memory_bytes());
    assert!(Queue::chunks(&restored).flatten().count() < 100);
}

/// Applies the commands and then those of the duties. Returns the time of the next timer.
fn step(leader: &mut Replica<Queue, Watch>, now: Instant, commands: &[Command]) -> Option<Instant> {
    let mut commands: Vec<Bytes> = commands.iter().map(Command::encode).collect();
    loop {
        for command in commands.drain(..) {
            let batch = Batch::new(leader.applied().next(), Epoch(1), [Payload::Command(command)]);
            leader.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ()).expect("the next index");
        }
        let next = leader.attend(now, |command| commands.push(command));
        if commands.is_empty() && next != Some(now) {
            return next;
        }
    }
}

#[test]
fn finished_tasks_leave_a_bounded_number_of_timers_and_a_running_one_keeps_its_own() {
    const SILENCE_MS: u64 = 3_600_000;
    let at = |ms| Instant::START + Duration::from_millis(ms);
    let push = Command::Push(Push { client: None, number: 0, work: "work".into() });
    let take = |silence_ms| Command::Take(Take { client: None, number: 0, silence_ms });
    let mut leader = Replica::new(Queue::default(), Index::ZERO);
    leader.lead(Some(Epoch(1)));
    step(&mut leader, at(0), &[]);
    step(&mut leader, at(0), &[push.clone(), take(2 * SILENCE_MS)]);

    // Tasks finish a millisecond apart, so the earliest deadline shows how many timers are left.
    for attempt in 2..5_000 {
        let done = Command::Done(Done { client: None, number: 0, attempt });
        let next = step(&mut leader, at(attempt), &[push.clone(), take(SILENCE_MS), done]);
        assert!(next > Some(at(SILENCE_MS + attempt - 1_000)), "after attempt {attempt}");
    }

    step(&mut leader, at(2 * SILENCE_MS), &[]);
    assert_eq!((leader.state().waiting(), leader.state().taken()), (1, 0));
}
