//! The rules of a sender, which the simulation can disable to show that its checks need them.

#![cfg_attr(not(any(test, feature = "kit")), allow(dead_code, reason = "names for the simulation"))]

synod_engine::rules! {
    /// The rules of a sender.
    pub(crate) trait Rules {
        /// A parity block is computed from the blocks of its own stripe.
        fn encode_each_stripe;
        /// The blocks in flight fit the congestion window of every active receiver.
        fn obey_congestion_window;
        /// A receiver that answers but gets no blocks is left behind.
        fn leave_deaf_receivers;
    }
}
