//! Counts the messages of an election after the leader has died, on lossless links.

use synod_trials::elections::bully::messages;

#[test]
fn if_the_lowest_node_starts_every_node_asks_all_higher_ones() {
    for (n, total) in [(3, 5), (5, 19), (7, 41), (10, 89), (100, 9899)] {
        let [election, ok, coordinator] = messages(n, 1);
        assert_eq!(election, n * (n - 1) / 2, "{n} nodes");
        assert_eq!(ok, (n - 1) * (n - 2) / 2, "{n} nodes");
        assert_eq!(coordinator, n - 2, "{n} nodes");
        assert_eq!((election + ok + coordinator, n * n - n - 1), (total, total), "{n} nodes");
    }
}

#[test]
fn if_the_next_highest_node_starts_it_asks_once_and_announces() {
    for n in [3, 5, 7, 10, 100] {
        assert_eq!(messages(n, n - 1), [1, 0, n - 2], "{n} nodes");
    }
}
