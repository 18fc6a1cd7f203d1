//! The named safety rules of Multi-Paxos.

synod_engine::rules! {
    /// The rules that the safety of Multi-Paxos depends on. The code checks each one where it
    /// applies. Section numbers refer to *Paxos Made Simple*.
    pub trait Rules {
        /// A proposer has durably promised its own ballot before it proposes in it, so a restarted one takes
        /// a higher one (§2.5).
        fn ballot_is_unique_across_restarts;
        /// A promise is durable before it is sent (§2.5).
        fn promise_is_durable;
        /// An acceptance is durable before it is sent, and before the leader counts its own (§2.5).
        fn accept_is_durable;
        /// An acceptor promises and accepts nothing below the ballot that it has promised (§2.2, P1a).
        fn promises_are_kept;
        /// A node leads once a majority has promised its ballot and reported its accepted values
        /// (§2.2, P2c).
        fn majority_promises;
        /// Only promises and acceptances of the proposer's own ballot count (§2.2).
        fn own_ballot_only;
        /// Of the values that were accepted for an instance a new leader proposes the one of the highest
        /// ballot (§2.2, P2c).
        fn highest_accepted_is_adopted;
        /// An instance without any accepted value, before one that has a value, gets a no-op (§3).
        /// Later values keep their indices.
        fn gaps_are_noops;
        /// A value is chosen when a majority has accepted it (§2.2).
        fn majority_accepts;
        /// A follower applies the leader's chosen index only to values that it accepted in that
        /// leader's ballot (§2.3).
        fn chosen_in_own_ballot_only;
        /// A membership change is proposed only after all earlier values are chosen, so it replaces
        /// the membership that it was derived from (§3).
        fn change_follows_chosen;
        /// No value is proposed after a membership change until that change is chosen (§3).
        fn window_closes_for_change;
        /// Proposals after a membership change also wait until a majority of the new members
        /// follows the leader and durably knows that the change, and everything before it, is
        /// chosen.
        fn new_majority_holds_prefix;
        /// A leader that finds values after a change not known to be chosen asks the new members
        /// for them, in a higher ballot, before it proposes there.
        fn values_behind_change_are_asked_for_again;
        /// Members change one step at a time: the last change is over before the next.
        fn one_change_at_a_time;
        /// During a joint membership change, decisions need both majorities.
        fn both_majorities;
        /// A read waits for a majority to confirm the leader's ballot after the read arrived.
        fn read_is_confirmed;
        /// A new leader serves no read before all that it adopted is chosen.
        fn read_after_adopted_is_chosen;
        /// A read index applies only to reads that arrived before it was requested.
        fn read_answer_is_fresh;
        /// A node keeps its lease promise to promise no other ballot, even if its link breaks or
        /// its leader changes.
        fn lease_is_kept;
        /// A restarted node keeps any lease promise that it may have made before.
        fn lease_outlives_restart;
        /// A lease counts from when the round was sent, not from when it was answered.
        fn lease_counts_from_send;
        /// A lease ends before its promises do, for any clock drift within the bound.
        fn lease_allows_for_drift;
        /// A leader gives up its lease when it asks a successor to take over.
        fn handover_ends_lease;
        /// A leader proposes a forwarded command once, however often it arrives.
        fn forwarded_once;
    }
}
