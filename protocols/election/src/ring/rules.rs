//! The named rules of the ring elections.

synod_engine::rules! {
    /// The rules that the election depends on. Each is cited where it is applied.
    pub trait Rules {
        /// A leader's epoch is durable before it is announced.
        fn epoch_is_durable;
        /// A node leads only in epochs that are its own.
        fn own_epochs;
        /// A leader with an outdated epoch is ignored.
        fn late_announcement_loses;
        /// A node whose token returns leads only if it passed on no higher candidate in that round.
        fn highest_wins;
        /// A successor that acknowledges no token is skipped.
        fn ring_closes;
        /// A round that does not end is followed by another.
        fn lost_token_is_replaced;
    }
}
