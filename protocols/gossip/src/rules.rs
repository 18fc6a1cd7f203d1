//! The named safety rules of rumor mongering.

synod_engine::rules! {
    /// The rules that the protocol depends on. Each is cited where it is applied.
    pub trait Rules {
        /// A rumor that a node lost interest in is remembered, so that it is not new again: without
        /// it an epidemic never ends (section 1.4, "removed").
        fn cold_is_remembered;
        /// A message carries no more rumors than fit in a packet.
        fn packets_are_bounded;
        /// A node at its limit forgets a cold rumor, or accepts no new one.
        fn memory_is_bounded;
    }
}
