//! The rules that the store would lose or resurrect data without.

synod_engine::rules! {
    /// The safety rules of the store.
    pub trait Rules {
        /// A deletion is remembered until repair has brought it to every owner, and no hint has what it deleted.
        fn deletion_outlives_repair;
        /// A hint survives a restart: it may be the only copy of a sloppy write.
        fn hint_is_durable;
        /// A write does not wait for an owner that answers much later than the others.
        fn lagging_owners_are_avoided;
        /// A merge keeps every version that the other side has not seen.
        fn merge_keeps_siblings;
        /// New owners take over only once they have pulled from all old ones.
        fn move_waits_for_repair;
        /// A replica answers only when its disk was synced.
        fn reply_is_durable;
        /// A write without a context first asks R owners what there is to replace.
        fn blind_write_reads_first;
        /// An expired value leaves a tombstone, which is remembered like that of a deletion.
        fn expiry_leaves_tombstone;
        /// After a restart, an author writes under another id, so that no dot covers one that it has lost.
        fn restart_changes_alias;
    }
}
