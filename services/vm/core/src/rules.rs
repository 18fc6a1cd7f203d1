//! The safety rules behind the invariants. The simulation removes each, and must detect the
//! violation.

synod_engine::rules! {
    /// The safety rules of the virtual machine.
    pub trait Rules {
        /// The output rule: nothing leaves the primary before the backup has the log up to it.
        fn output_waits_for_the_backup;
        /// A backup consumes every entry that it received before it goes live.
        fn backup_consumes_the_log_first;
        /// A new primary's clocks go on from the last reading in the log, whatever its host's say.
        fn clocks_go_on_from_the_log;
        /// Only the winner of the test-and-set goes on without the other.
        fn only_the_winner_goes_live;
    }
}
