//! The founding of a cluster: an agreement on a random id, which comes before any replicated log.
//!
//! A node with an empty directory cannot know whether the cluster is new, or its volume is missing.
//! It starts [pending](Stage::Pending) and opens no link, so its logs cannot commit. It then asks
//! all listed peers, again and again:
//!
//! ```text
//!   survey ── no peer has a cluster ── requested ──▶ prepare ── majority ──▶ accept ── majority ──▶ founded
//!      │                           └── not requested ──▶ wait, and vote if a peer proposes
//!      └───── a peer has one ──▶ wait, or take its id over a link if it expects this node
//! ```
//!
//! Prepare and accept are one instance of Paxos. The id cannot be an entry of a log, because the
//! logs of two foundings must not meet even once.
//!
//! 1. Founders that keep their directories choose at most one id.
//! 2. A node that has seen an existing cluster neither proposes nor votes.
//! 3. Nodes with different ids have no [`link`].
//! 4. Only a node at which an operator has requested a founding proposes one. Silent peers may have
//!    the data, so no survey proves that a cluster is new.
//! 5. Restored and empty nodes never found a cluster together. The empty ones could be a majority,
//!    and elect a leader without the data.
//!
//! A cluster of an earlier release is [unnamed](Stage::Unnamed), and serves without an id. Its
//! members choose one in the same way once all of them answer.

#![no_std]

extern crate alloc;

mod founder;
mod link;
mod message;

pub use founder::{Founder, Step};
pub use link::{Regard, Standpoint, link};
pub use message::{Answer, Ballot, Request, Stage, State};

synod_engine::rules! {
    /// The rules that a founding depends on.
    pub trait Rules {
        /// A new node proposes a founding only on request.
        fn founds_only_on_request;
        /// A node that has seen an existing cluster founds no other.
        fn yields_to_existing_cluster;
        /// A proposer takes over the id that was accepted last.
        fn adopts_accepted_id;
        /// Two nodes open a link only within one founding.
        fn links_need_one_founding;
    }
}
