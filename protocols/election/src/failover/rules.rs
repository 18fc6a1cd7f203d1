//! The named safety rules of the replica election.

synod_engine::rules! {
    /// The rules that the election depends on. Each is cited where it is applied.
    pub trait Rules {
        /// A shard's leader is durable before it is reported to the local user.
        fn reign_is_durable;
        /// A vote is durable before it is sent.
        fn vote_is_durable;
        /// A node votes once per block of epochs.
        fn one_vote_per_epoch;
        /// A replica campaigns in an epoch of its own. Without this rule, all use the same, as in Redis Cluster.
        fn own_epochs;
        /// Only primaries with slots vote.
        fn primaries_vote;
        /// A replica leads once a majority of the voting primaries has voted for it.
        fn majority_elects;
        /// A primary has failed when a majority of the voting primaries suspects it, not when one
        /// node does.
        fn majority_misses;
        /// A leader with an outdated epoch is ignored.
        fn late_announcement_loses;
        /// A replica whose data is too old does not campaign.
        fn stale_data_waits;
        /// A primary that hands over stops taking writes before it reports its final position.
        fn primary_stops;
        /// The replica that takes over has all the data of the primary.
        fn heir_has_all;
    }
}
