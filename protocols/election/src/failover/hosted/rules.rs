//! The safety rules that the election among hosts adds to the vote rules.

synod_engine::rules! {
    /// The rules for copies in memory, leases and the in-sync set.
    pub trait Rules {
        /// A primary that restarts has lost its data, and ends its term.
        fn restart_ends_the_term;
        /// An empty copy stands only after all other copies have reported that they are empty.
        fn empty_copy_waits;
        /// Only the primary and its in-sync replicas stand.
        fn candidate_is_in_sync;
        /// A primary stops answering when its lease expires.
        fn lease_expires;
        /// A change of the in-sync set takes effect once a majority has recorded it.
        fn majority_records_in_sync;
    }
}
