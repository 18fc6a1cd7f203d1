//! Counts the messages of an election after the leader has died, on lossless links.

use synod_elections::bully::messages;

#[test]
fn where_the_lowest_misses_the_leader_everybody_asks_everybody_above() {
    for (n, total) in [(3, 5), (5, 19), (7, 41), (10, 89), (100, 9899)] {
        let [election, ok, coordinator] = messages(n, 1);
        assert_eq!(election, n * (n - 1) / 2, "{n} nodes");
        assert_eq!(ok, (n - 1) * (n - 2) / 2, "{n} nodes");
        assert_eq!(coordinator, n - 2, "{n} nodes");
        assert_eq!((election + ok + coordinator, n * n - n - 1), (total, total), "{n} nodes");
    }
}

#[test]
fn where_the_next_highest_misses_it_one_question_and_the_announcements_are_enough() {
    for n in [3, 5, 7, 10, 100] {
        assert_eq!(messages(n, n - 1), [1, 0, n - 2], "{n} nodes");
    }
}
