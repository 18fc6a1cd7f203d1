//! The memory of tasks.

use synod_consensus::{Index, StateMachine};
use synod_queue::{Command, Done, Push, Queue, Take};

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
