//! The safety rules behind the invariants. The simulation removes each, and must detect the
//! violation.

synod_engine::rules! {
    /// The safety rules of the virtual machine.
    pub trait Rules {
        /// The output rule: the primary sends an output only after the backup has the log up to it.
        fn output_waits_for_the_backup;
        /// A backup consumes every entry that it received before it goes live.
        fn backup_consumes_the_log_first;
        /// A new primary's clocks continue from the last reading in the log, even if its host's differ.
        fn clocks_go_on_from_the_log;
        /// Only the winner of the test-and-set continues without its peer.
        fn only_the_winner_goes_live;
        /// A primary never returns to a relay that a newer one has replaced.
        fn replaced_relay_is_refused;
        /// A guest with its own address acknowledges a client's bytes only after the backup has them.
        fn acknowledgement_waits_for_the_backup;
    }
}
