//! Protocols as pure state machines, for programs that bring their own disk, network and clock.
//!
//! An [`Engine`](engine::Engine) takes one input, and returns its effects as data. The caller
//! performs them in order, and delays those that are [held](engine::When::Held) until all earlier
//! records are durable. The messages and records of a log are its associated types. Treat them as
//! opaque, and encode them with serde.
//!
//! ```
//! use synod_sdk::NodeId;
//! use synod_sdk::protocol::engine::{Context, Effect, Engine, Input, Instant, Random};
//! use synod_sdk::protocol::raft::{Config, Raft};
//!
//! let mut raft: Raft = Raft::new(Config::new(NodeId(1), [1, 2, 3].map(NodeId)));
//! let mut random = Random::new(7);
//! let mut effects = Vec::new();
//! for input in [Input::Start, Input::Flush] {
//!     raft.step(&mut Context::new(Instant::START, &mut random, &mut effects), input);
//! }
//! assert!(effects.iter().any(|effect| matches!(effect, Effect::SetTimer { .. })));
//! ```

/// Raft.
pub mod raft {
    pub use synod_raft::{Config, NothingToRecover, Raft, Rules};
}

/// Multi-Paxos.
pub mod paxos {
    pub use synod_paxos::multi::{Config, MultiPaxos, Rules, Slots};
}

/// ZAB, the atomic broadcast of ZooKeeper.
pub mod zab {
    pub use synod_zab::{Config, Rules, Zab};
}

/// The interface that every protocol implements.
pub mod engine {
    pub use synod_engine::{
        Blob, Class, ConfigError, Context, Corrupt, Effect, Embeds, Engine, Incarnation, Input,
        Instant, Invariants, LinkState, Message, Narrative, NoRecord, Random, Record, Scene,
        Sometimes, Sound, Span, Stepped, TaskId, To, Token, Unchecked, Violation, When,
    };
}

/// The requests, events and settings that the three replicated logs share.
pub mod log {
    pub use synod_consensus::{
        BadChange, Batch, Change, Contact, Epoch, Event, Index, LogRecord, Member, MemberRole,
        Membership, Output, Payload, Peer, Refusal, ReplicatedLog, Request, Role, Snapshot, Status,
        Task,
    };
    pub use synod_engine::quorum::{Outcome as VoteOutcome, Quorum, Tally, Voters};
    pub use synod_log::{Bounds, EntryId, Lease, Log, Part, SnapshotBounds, Timing};
}
