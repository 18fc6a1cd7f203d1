//! Measures the time to replace a dead leader on lossless links: until a node detects the failure,
//! until the next leader starts, and until all nodes know it.

use synod_trials::elections::{SUCCESSIONS, Times};

#[test]
fn a_leader_of_five_is_replaced_in_about_the_detection_time() {
    const SEEDS: u64 = 20;
    for (election, expected) in [
        ("bully", [917, 1317, 1319]),
        ("Chang-Roberts", [910, 1516, 1522]),
        ("gossiped maximum", [3160, 4368, 4547]),
        ("Redis Cluster's", [2109, 2724, 2726]),
    ] {
        let succession =
            SUCCESSIONS.iter().find(|row| row.election == election).expect("it is there");
        let Times { missed_ms, led_ms, known_ms } = (succession.times)(SEEDS);
        let found = [missed_ms, led_ms, known_ms];
        let is_near = found
            .iter()
            .zip(expected)
            .all(|(found, expected)| found.abs_diff(expected) <= expected / 10);
        assert!(is_near, "{election}: {found:?} ms, not {expected:?}");
    }
}
