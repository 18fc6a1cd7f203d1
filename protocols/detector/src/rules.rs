//! The named safety rules of membership.

synod_engine::rules! {
    /// The rules that the protocol depends on. Each is cited where it is applied.
    pub trait Rules {
        /// An update about an older incarnation is ignored, however late it arrives.
        fn old_incarnations_are_ignored;
        /// A report of a death only starts a suspicion, which the member can still refute.
        fn suspicion_precedes_death;
        /// A member that is reported as suspect, dead or departed raises its incarnation.
        fn members_refute;
        /// Seeds and dead members are contacted periodically, so that a partition heals.
        fn the_dead_are_contacted;
        /// A message carries no more updates than fit in a packet.
        fn packets_are_bounded;
    }
}
