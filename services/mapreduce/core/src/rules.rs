//! The named safety rules of a job: see [`synod_engine::rules!`].

synod_engine::rules! {
    pub trait Rules {
        /// The first result of a task is final. Without this rule, a backup attempt replaces output
        /// that reduces have read, and a nondeterministic map loses or duplicates records.
        fn first_result_stands;
        /// A result is durable before a task that reads it starts. Without this rule, a restarted
        /// coordinator reruns a map whose output was already reduced.
        fn results_are_durable_before_use;
        /// Reduces start only when all maps are done. Without this rule, the output lacks the
        /// records of late maps.
        fn reduces_wait_for_all_maps;
        /// A map whose output was lost with its worker runs again. Without this rule, the job stalls.
        fn lost_maps_are_redone;
        /// In a cluster, each leader records a new epoch for a job. Without this rule, two attempts
        /// get the same id, and so the same files.
        fn each_leader_has_its_own_attempt_ids;
        /// In a cluster, a reduce starts only when all of its segments have arrived. Without this
        /// rule, the output lacks the records that were still in flight.
        fn reduces_wait_for_all_segments;
        /// In a cluster, a segment that cannot be fetched fails the reduce. Without this rule, the
        /// output lacks the records of an unreachable worker.
        fn failed_fetches_are_reported;
    }
}
