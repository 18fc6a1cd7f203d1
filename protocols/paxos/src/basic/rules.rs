//! The named safety rules of Paxos.

synod_engine::rules! {
    /// The rules that the safety of Paxos depends on. The code checks each one where it applies.
    pub trait Rules {
        /// A ballot is durable before it is sent, so a restarted proposer takes a higher one
        /// (§2.5).
        fn ballot_is_durable;
        /// No two proposers use the same ballot (§2.5).
        fn one_ballot_per_proposer;
        /// A promise is durable before it is sent (§2.5).
        fn promise_is_durable;
        /// An acceptance is durable before it is sent (§2.5).
        fn accept_is_durable;
        /// A learner that counts a majority makes the outcome durable before it reports it (§2.3).
        fn acknowledgement_is_durable;
        /// A received outcome is durable before it is passed on.
        fn commit_is_durable;
        /// An acceptor accepts nothing below the ballot that it has promised (§2.2, P1a).
        fn promises_are_kept;
        /// A proposer asks for a value only when a majority of the acceptors has promised (§2.2, P2c).
        fn majority_of_promises;
        /// Only promises of the proposer's present ballot count for it (§2.2).
        fn promises_match_ballot;
        /// A proposer that receives accepted proposals proposes one of their values (§2.2, P2c).
        fn adopt_accepted;
        /// The adopted value is the one accepted in the highest ballot (§2.2, P2c).
        fn adopt_highest_accepted;
        /// A value is chosen when a majority of the acceptors has accepted it (§2.2).
        fn majority_of_acceptances;
        /// The acceptances that choose a value are all in the same ballot (§2.2).
        fn acceptances_match_ballot;
    }
}
