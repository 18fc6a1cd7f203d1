//! The named safety rules of a job: see [`synod_engine::rules!`].

synod_engine::rules! {
    /// The rules of a job. Each is cited where it is kept.
    pub trait Rules {
        /// The first result of a task stands. Without it, a backup task replaces what others have read, and records
        /// are missing or doubled if the map does not say the same each time.
        fn first_result_stands;
        /// Results are durable before anybody builds on them. Without it, a coordinator that crashes has a map made
        /// anew whose output was reduced already.
        fn results_are_durable_before_use;
        /// Reduces begin when all maps are done. Without it, the output lacks what came later.
        fn reduces_wait_for_all_maps;
        /// What a dead worker took with it is made again. Without it, the job stands still.
        fn lost_maps_are_redone;
    }
}
