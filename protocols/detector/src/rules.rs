//! The named safety rules of membership.

synod_engine::rules! {
    /// What would break without them. Each is cited where it is applied.
    pub trait Rules {
        /// News of an older incarnation is ignored, however late it arrives.
        fn old_incarnations_are_ignored;
        /// A report of a death only starts a suspicion, which the member can still refute.
        fn suspicion_precedes_death;
        /// A member that is said to be suspect, dead or gone raises its incarnation.
        fn members_refute;
        /// Seeds and dead members are contacted again and again: otherwise a partition never heals.
        fn the_dead_are_contacted;
        /// A message carries no more news than fits in a packet.
        fn packets_are_bounded;
    }
}
