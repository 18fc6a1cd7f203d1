//! The named safety rules of ordered multicast.

use synod_engine::{Sound, Without};

/// Like [`synod_engine::rules`], but every rule is kept by default, so that a new rule breaks no implementation.
macro_rules! rules {
    ($(#[doc = $meaning:literal] fn $rule:ident;)+) => {
        /// Safety rules that tests can take out. Each is cited where it is applied.
        pub trait Rules: Copy + core::fmt::Debug + core::hash::Hash + Send + Sync + 'static {
            $(#[doc = $meaning] #[inline] fn $rule(self) -> bool { true })+
        }

        /// The names of the rules, in the order of their numbers.
        pub const RULES: &[&str] = &[$(stringify!($rule)),+];

        pub const MEANINGS: &[&str] = &[$($meaning),+];

        #[allow(non_camel_case_types)]
        enum Number { $($rule),+ }

        impl Rules for Sound {}

        impl Rules for Without {
            $(#[inline] fn $rule(self) -> bool { !self.lacks(Number::$rule as usize) })+
        }
    };
}

rules! {
    /// Before a view begins, members from the same previous view exchange all its packets.
    fn flush_before_view;
    /// A repeated repair request is answered again, because the answer may have been lost.
    fn asked_again_answered_again;
    /// The last ordering ranges of a departed sequencer apply even if they arrive late.
    fn last_ranges_count;
    /// After its flush, a member accepts only those packets of the view that a flush reported.
    fn told_is_final;
    /// A message is delivered after those that its sender had delivered.
    fn causes_come_first;
    /// A uniform message is delivered once all members have received it.
    fn uniform_waits_for_all;
    /// A member that arrives from another view is reported as having left, and then as having joined.
    fn transitional_views;
    /// When a view ends, a total-order message is dropped if its causes cannot be delivered first.
    fn total_keeps_causes;
    /// Catch-up brings a missing message even if a later one of its sender has arrived.
    fn catch_up_fills_gaps;
    /// A catch-up that a view change interrupted is repeated in the next view.
    fn catch_up_is_repeated;
    /// A member requests fewer packets at a time while most of its requests go unanswered.
    fn repairs_are_paced;
}
