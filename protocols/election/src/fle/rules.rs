//! The named rules of the election.

synod_engine::rules! {
    /// The rules that the election depends on. The result is a suggestion that the outer protocol
    /// verifies, so most rules ensure that the right node, or any node, is eventually elected. Each
    /// is cited where it is applied.
    pub trait Rules {
        /// Votes are compared by epoch and zxid, and by id only where these are equal.
        fn standing_before_id;
        /// Only votes from and for voters are considered, unless the candidate outranks the
        /// receiver, which may not know of new voters yet. Only voters are counted.
        fn voters_only;
        /// A leader is elected when a quorum has voted alike.
        fn quorum_of_votes;
        /// Votes of a lower round are neither counted nor adopted.
        fn votes_match_round;
        /// A voter that learns of a higher round restarts with the better of that vote and its own
        /// standing, not with its previous vote.
        fn higher_round_restarts;
        /// A voter answers a vote of a lower round with its own, so that the sender catches up.
        fn lower_round_is_answered;
        /// A quorum waits for a better vote before it elects.
        fn finalize_wait;
        /// A better vote opens the poll again.
        fn better_vote_reopens;
        /// A settled node reports its leader to looking nodes.
        fn settled_answers;
        /// A node joins a sitting leader only if a quorum follows it.
        fn quorum_follows;
        /// A node joins a sitting leader only if that leader confirms that it leads, since its
        /// followers may not know yet that it is dead.
        fn leader_confirms;
    }
}
