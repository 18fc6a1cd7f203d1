//! Eviction of clients from the queue's table of last requests.

use synod_consensus::{Index, StateMachine};
use synod_queue::{Command, MAX_CLIENTS, Push, Queue};

#[test]
fn idle_clients_are_evicted_oldest_first_also_after_a_snapshot() {
    let mut index = 0;
    let mut push = |queue: &mut Queue, client, number| {
        index += 1;
        let push = Push { client: Some(client), number, work: "work".into() };
        queue.apply(Index(index), &Command::Push(push).encode())
    };
    let (mut queue, most) = (Queue::default(), MAX_CLIENTS as u64);
    let mut answers: Vec<_> = (0..most).map(|client| push(&mut queue, client, 1)).collect();
    answers[0] = push(&mut queue, 0, 2);
    let restored = queue.restore(Queue::chunks(&queue)).unwrap();
    for mut queue in [queue, restored] {
        push(&mut queue, most, 1);
        assert_eq!(push(&mut queue, 0, 2), answers[0], "it came first, but has asked since");
        assert_eq!(push(&mut queue, 2, 1), answers[2]);
        assert_ne!(push(&mut queue, 1, 1), answers[1], "it was silent for the longest time");
    }
}
