//! Figure 16 and §9.3: the time without a leader after a leader's crash, by the range of the
//! election timeout.

use std::time::Duration;

use synod_trials::elections::downtime::{Downtimes, Voting};

const CRASHES: u64 = 100;

/// The given percentile of the downtimes, in milliseconds. One minute if no leader was elected.
fn percentile_ms(times: &Downtimes, percent: usize) -> u128 {
    times.percentile(percent).unwrap_or(Duration::from_secs(60)).as_millis()
}

/// "In the absence of randomness, leader election consistently took longer than 10 seconds in our tests due to many
/// split votes. Adding just 5ms of randomness helps significantly, resulting in a median downtime of 287ms. … with 50ms
/// of randomness the worst-case completion time (over 1000 trials) was 513ms."
#[test]
fn without_randomness_votes_are_split_for_ever_and_a_little_of_it_helps() {
    let [none, little, more] = [(150, 10), (155, CRASHES), (200, CRASHES)]
        .map(|(max_ms, crashes)| Downtimes::measure(Voting::Paper, (150, max_ms), crashes));
    assert!(percentile_ms(&none, 0) > 10_000, "{none:?}");
    assert!((200..600).contains(&percentile_ms(&little, 50)), "{little:?}");
    assert!(percentile_ms(&more, 100) < 700, "{more:?}");
}

/// "With an election timeout of 12–24ms, it takes only 35ms on average to elect a leader (the longest trial took
/// 152ms)."
#[test]
fn shorter_timeouts_elect_sooner() {
    let times = Downtimes::measure(Voting::Paper, (12, 24), CRASHES);
    assert!(times.mean().is_some_and(|mean| mean < Duration::from_millis(80)), "{times:?}");
    assert!(percentile_ms(&times, 100) < 300, "{times:?}");
}

/// A node whose log is behind learns that from pre-votes (thesis §9.6) before it votes for itself,
/// so its vote stays free for another.
#[test]
fn with_pre_votes_somebody_leads_soon_even_without_randomness() {
    let times = Downtimes::measure(Voting::Synod, (150, 150), CRASHES);
    assert!(percentile_ms(&times, 50) < 200, "{times:?}");
    assert!(percentile_ms(&times, 100) < 10_000, "{times:?}");
}
