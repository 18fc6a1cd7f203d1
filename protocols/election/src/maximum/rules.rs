//! The named rules of the gossip election.

synod_engine::rules! {
    /// The rules that the election depends on. Each is cited where it is applied.
    pub trait Rules {
        /// A leader's epoch is durable before it is announced.
        fn epoch_is_durable;
        /// A node leads only in epochs that are its own.
        fn own_epochs;
        /// A leader with an outdated epoch is ignored.
        fn late_announcement_loses;
        /// Every node keeps the claim with the higher id.
        fn higher_id_wins;
        /// A claim that is not refreshed in time expires.
        fn silent_are_forgotten;
        /// The age of a claim counts from when it was made, not from when it was received.
        fn claims_age;
    }
}
