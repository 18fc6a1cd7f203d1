//! The safety rules of replication. Tests remove each, and must detect the violation.

synod_engine::rules! {
    pub trait Rules {
        /// In safe mode, the reply to a write waits until the in-sync replicas have the write.
        fn replies_wait_for_the_replica;
        /// In safe mode, the reply to a read waits until the in-sync replicas have the writes before it.
        fn reads_wait_for_the_replica;
        /// Replies wait for a lost replica until the election has recorded that it is out of sync.
        fn removal_is_recorded_first;
        /// A replica is listed as in sync only after it has confirmed every acknowledged write.
        fn replica_joins_without_a_gap;
        /// A stream continues only from a position that the primary's own data went through.
        fn histories_must_agree;
        /// A replica refuses a primary of another epoch, and one that restarted within its epoch.
        fn replica_checks_its_primary;
        /// A replica that has emptied itself reports no position until its copy is complete.
        fn progress_falls_when_emptied;
    }
}
