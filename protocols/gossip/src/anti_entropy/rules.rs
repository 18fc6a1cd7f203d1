//! The named safety rules of the replicated table.

synod_engine::rules! {
    /// The rules that the protocol depends on. Each is cited where it is applied.
    pub trait Rules {
        /// An entry replaces only one with a lower stamp, whichever arrives last.
        fn higher_stamp_wins;
        /// Tables are compared in every round: direct mail alone leaves nodes behind.
        fn tables_are_compared;
        /// A dormant death certificate spreads again when its node receives the deleted value.
        fn dormant_certificates_wake;
        /// A full queue of direct mail accepts no more updates.
        fn mail_is_bounded;
    }
}
