//! The guarantees of every replicated log, written once and run on each engine: scenarios with one
//! fault at a time ([`scenarios`]), and batches of random runs with all faults ([`batches`]).
//!
//! To add an engine, add a line at the end of this file.

mod batches;
mod comparisons;
mod foundings;
mod rejoins;
mod scenarios;
mod stage;

/// A module of tests for an engine, each of a function of that name which takes the engine.
macro_rules! conform {
    ($engine:ident, $Log:ident) => {
        mod $engine {
            conform!(@ synod_engines::$Log<synod_engine::Without>: scenarios:
                a_write_is_read_at_every_member,
                a_distant_member_serves_reads,
                a_distant_member_becomes_a_voter_under_load,
                nothing_acknowledged_is_lost_with_the_leader,
                all_crash_and_everything_is_there,
                a_leader_that_is_cut_off_answers_nothing_and_the_others_go_on,
                a_slow_disk_costs_no_leadership,
                a_write_is_acknowledged_only_once_a_majority_has_synced_it,
                a_late_member_gets_a_snapshot,
                a_member_that_was_down_catches_up_from_the_log,
                members_come_and_go,
                leadership_is_handed_over,
                invalid_requests_are_refused,
                a_leader_alone_refuses_what_it_cannot_keep,
                a_log_is_shortened_when_the_disk_is_short,
            );

            #[test]
            fn random_runs_are_sound_and_reach_the_interesting_points() {
                crate::conformance::batches::are_sound_and_reach_the_points(stringify!($engine));
            }

            #[test]
            fn the_same_seed_gives_the_same_trace() {
                crate::conformance::batches::repeat_to_the_byte(stringify!($engine));
            }

            #[test]
            fn a_node_may_restart_with_its_previous_commit_index() {
                crate::conformance::batches::may_resume_from_the_previous_applied_index::<synod_engines::$Log<synod_engine::Without>>();
            }

            #[test]
            fn a_log_of_decisions_replays_its_run() {
                crate::conformance::batches::replay_from_decisions(stringify!($engine));
            }

            #[test]
            fn a_snapshot_without_the_sessions_is_found() {
                crate::conformance::batches::find_lost_sessions(stringify!($engine));
            }

            #[test]
            #[ignore = "ci: computes for several seconds"]
            fn damaged_nodes_rejoin_and_nothing_is_lost() {
                crate::conformance::rejoins::are_sound::<synod_engines::$Log<synod_engine::Without>>();
            }

            #[test]
            #[ignore = "ci: computes for several seconds"]
            fn the_bugs_of_a_rejoin_are_found() {
                crate::conformance::rejoins::bugs_are_found::<synod_engines::$Log<synod_engine::Without>>(stringify!($engine));
            }

            #[test]
            fn a_cluster_is_founded_once() {
                crate::conformance::foundings::are_sound::<synod_engines::$Log<synod_engine::Without>>();
            }

            #[test]
            fn the_bugs_of_a_founding_are_found() {
                crate::conformance::foundings::bugs_are_found::<synod_engines::$Log<synod_engine::Without>>();
            }

            #[test]
            #[ignore = "ci: computes for several seconds"]
            fn a_wrong_replica_never_erases_a_right_one() {
                crate::conformance::comparisons::are_sound::<synod_engines::$Log<synod_engine::Without>>();
            }

            #[test]
            fn a_disk_that_lies_is_found() {
                crate::conformance::batches::find_a_lying_disk(stringify!($engine));
            }
        }
    };
    (@ $Log:ty: scenarios: $($scenario:ident),+ $(,)?) => {
        $(
            #[test]
            fn $scenario() {
                crate::conformance::scenarios::$scenario::<$Log>();
            }
        )+
    };
}

conform!(raft, Raft);
conform!(paxos, MultiPaxos);
conform!(zab, Zab);
