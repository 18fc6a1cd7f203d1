//! The named safety rules of the replicated table.

synod_engine::rules! {
    /// What would break without them. Each is cited where it is applied.
    pub trait Rules {
        /// An entry replaces only one with a lower stamp, whichever arrives last.
        fn higher_stamp_wins;
        /// Tables are compared in every round: direct mail alone leaves nodes behind.
        fn tables_are_compared;
        /// A dormant death certificate that meets the deleted value spreads again.
        fn dormant_certificates_wake;
        /// A full mail queue takes no more letters.
        fn mail_is_bounded;
    }
}
