//! The traits of safety rules, with their required methods.

macro_rules! rules {
    ($($rules:path { $($rule:ident)* })*) => {$(
        impl $rules for crate::traits::Minimal {
            $(fn $rule(self) -> bool { true })*
        }
    )*};
}

rules! {
    synod_cache_core::replication::Rules {replies_wait_for_the_replica reads_wait_for_the_replica
        removal_is_recorded_first replica_joins_without_a_gap histories_must_agree
        replica_checks_its_primary progress_falls_when_emptied}
    synod_detector::Rules {old_incarnations_are_ignored suspicion_precedes_death members_refute
        the_dead_are_contacted packets_are_bounded}
    synod_election::bully::Rules {epoch_is_durable own_epochs late_announcement_loses
        higher_id_takes_over vain_ok_restarts}
    synod_election::failover::Rules {reign_is_durable vote_is_durable one_vote_per_epoch own_epochs
        primaries_vote majority_elects majority_misses late_announcement_loses stale_data_waits
        primary_stops heir_has_all}
    synod_election::failover::hosted::Rules {restart_ends_the_term empty_copy_waits
        candidate_is_in_sync lease_expires majority_records_in_sync}
    synod_election::fle::Rules {standing_before_id voters_only quorum_of_votes votes_match_round
        higher_round_restarts lower_round_is_answered finalize_wait better_vote_reopens
        settled_answers quorum_follows leader_confirms}
    synod_election::maximum::Rules {epoch_is_durable own_epochs late_announcement_loses
        higher_id_wins silent_are_forgotten claims_age}
    synod_election::ring::Rules {epoch_is_durable own_epochs late_announcement_loses highest_wins
        ring_closes lost_token_is_replaced}
    synod_gossip::Rules {cold_is_remembered packets_are_bounded memory_is_bounded}
    synod_gossip::anti_entropy::Rules {higher_stamp_wins tables_are_compared
        dormant_certificates_wake mail_is_bounded}
    synod_multicast::Rules {}
    synod_paxos::basic::Rules {ballot_is_durable one_ballot_per_proposer promise_is_durable
        accept_is_durable acknowledgement_is_durable commit_is_durable promises_are_kept
        majority_of_promises promises_match_ballot adopt_accepted adopt_highest_accepted
        majority_of_acceptances acceptances_match_ballot}
    synod_paxos::multi::Rules {ballot_is_unique_across_restarts promise_is_durable accept_is_durable
        promises_are_kept majority_promises own_ballot_only highest_accepted_is_adopted
        gaps_are_noops majority_accepts chosen_in_own_ballot_only change_follows_chosen
        window_closes_for_change new_majority_holds_prefix values_behind_change_are_asked_for_again
        one_change_at_a_time both_majorities read_is_confirmed read_after_adopted_is_chosen
        read_answer_is_fresh lease_is_kept lease_outlives_restart lease_counts_from_send
        lease_allows_for_drift handover_ends_lease forwarded_once}
    synod_raft::Rules {vote_is_durable one_vote_per_term vote_for_up_to_date_log entries_are_durable
        consistency_check own_term_commit arbiters_hold_nothing replies_are_of_this_term
        read_is_confirmed read_after_own_commit read_answer_is_fresh promise_is_kept
        promise_outlives_restart lease_counts_from_send lease_allows_for_drift handover_ends_lease
        noop_before_change one_change_at_a_time catch_up_on_better_log_only new_term_before_cut
        forwarded_once both_majorities}
    synod_store_core::Rules {deletion_outlives_repair hint_is_durable merge_keeps_siblings
        move_waits_for_repair reply_is_durable blind_write_reads_first}
    synod_zab::Rules {accepted_epoch_is_durable epoch_is_new history_newest_leads
        earlier_leaders_are_left trunc_before_diff sync_never_skips current_epoch_after_history
        newleader_ack_after_sync_durable proposals_before_newleader_wait proposals_are_durable
        commit_after_quorum commit_in_order read_is_confirmed read_answer_is_fresh
        established_before_change one_change_at_a_time both_majorities forwarded_once}
}
