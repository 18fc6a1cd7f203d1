//! Scenarios of the elections, written by hand in `scripts/*.txt`; the vocabulary is in `testkit/script`.

synod_script::scripts! {
    crate::keeper::Keeper:
    fle_start_up
    fle_leader_crash
    fle_all_at_once
    fle_better_vote_in_time
    fle_dead_leader
    fle_laggard
    fle_observer
}
