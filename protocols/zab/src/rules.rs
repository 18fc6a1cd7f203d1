//! The named safety rules of ZAB.

synod_engine::rules! {
    /// The rules that ZAB's safety depends on. The code checks each one where it applies. Section
    /// numbers refer to the paper, and names in capitals to the published specifications.
    pub trait Rules {
        /// An accepted epoch is durable before the acceptance is sent (§IV.A, step f.1.1).
        fn accepted_epoch_is_durable;
        /// A node accepts an epoch from one leader only: its answer to a second leader of the same
        /// epoch does not count (`LeaderProcessACKEPOCH`, an epoch of -1).
        fn epoch_is_new;
        /// A leader's history is at least as new as that of every node in the quorum that accepted
        /// its epoch (`LeaderProcessACKEPOCH`; §IV.A, step l.1.2).
        fn history_newest_leads;
        /// Messages from a leader of an earlier epoch than the accepted one are ignored (§IV.A,
        /// step f.1.1; `FollowerProcessNEWLEADER`).
        fn earlier_leaders_are_left;
        /// A follower's history is truncated where it diverges from its leader's, before anything
        /// is appended (`FollowerProcessSyncMessage`, TRUNC).
        fn trunc_before_diff;
        /// A follower accepts entries only after ones that it shares with its leader, so there is
        /// no gap, in the synchronisation or later (`IsNextZxid`).
        fn sync_never_skips;
        /// The current epoch is written after the history that it refers to (§IV.B, step f.2.1:
        /// both at once).
        fn current_epoch_after_history;
        /// NEWLEADER is acknowledged once the synchronised history and the current epoch are durable
        /// (§IV.B, step f.2.1).
        fn newleader_ack_after_sync_durable;
        /// Acknowledgements before NEWLEADER do not count towards commits, because the follower's
        /// current epoch is still the old one (`LeaderProcessACKLD`).
        fn proposals_before_newleader_wait;
        /// A proposal is durable before it is acknowledged, by followers and by the leader itself (§IV.C,
        /// step f.3.2).
        fn proposals_are_durable;
        /// The leader commits what a quorum has acknowledged (§IV.C, step l.3.2).
        fn commit_after_quorum;
        /// A follower delivers up to a commit only what it shares with the leader (`FollowerProcessCOMMIT`:
        /// the next one, of the same zxid).
        fn commit_in_order;
        /// A read waits for a quorum to confirm the leader after the read arrived.
        fn read_is_confirmed;
        /// A read index applies only to reads that arrived before it was requested.
        fn read_answer_is_fresh;
        /// A leader changes no members before a quorum has adopted its history.
        fn established_before_change;
        /// Members change one step at a time: the last change is committed, and a joint one over, before
        /// the next.
        fn one_change_at_a_time;
        /// During a joint membership change, decisions need both majorities.
        fn both_majorities;
        /// A leader appends a forwarded proposal once, however often it arrives.
        fn forwarded_once;
    }
}
