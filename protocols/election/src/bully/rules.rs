//! The named rules of the bully algorithm.

synod_engine::rules! {
    /// The rules that the election depends on. Each is cited where it is applied.
    pub trait Rules {
        /// A leader's epoch is durable before it is announced.
        fn epoch_is_durable;
        /// A node leads only in epochs that are its own.
        fn own_epochs;
        /// An announcement with an outdated epoch is rejected.
        fn late_announcement_loses;
        /// A node does not accept a leader with a lower id.
        fn higher_id_takes_over;
        /// A node that yielded to a higher one holds another election if no announcement follows.
        fn vain_ok_restarts;
    }
}
