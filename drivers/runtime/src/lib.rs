//! Runs engines on real sockets, disks and clocks.
//!
//! [`start`] creates a [`Node`] from a directory, a replicated log and a state machine.
//! [`start_groups`] hosts many such groups, and [`start_mixed`] groups of different types. A
//! [`Handle`] sends requests to one group, and each request ends in one [`Outcome`]. A
//! [`DutiesHandle`] exchanges inputs and outputs with the duties of a group that this node leads.
//!
//! ```text
//!   handles ──▶ queues ─┐                        ┌──▶ journal ──▶ sync thread ──▶ write-ahead log
//!   peers   ──▶ inbox  ─┼─▶ core: hosts, engines ┼──▶ outboxes ──▶ peers
//!   disk    ──▶ inbox  ─┘     (one task)         └──▶ pool ──▶ apply threads ──▶ replies
//! ```
//!
//! * The **core** (`core`, [`host`]) takes pending input, steps the engines, and
//!   dispatches their effects. It shares a current-thread runtime with the connections and never
//!   blocks.
//! * The **sync thread** (`storage`) makes one batch of records, of all groups, durable while the core
//!   gathers the next. Held effects are released when the batch is durable.
//! * The **apply threads** (`apply`) own the state machines and send replies. The core applies
//!   brief work itself.
//! * **Blobs** (`blobs`) have their own connections and threads.
//!
//! `api` has the public types, and `startup` builds a node from them. `requests` leads from a handle
//! to the core, and `transport` to the peers. `resources` divides disk and memory among services.
//! `compare` finds and replaces a replica that differs from the others. `offline` works on the
//! directory of a stopped node. `founding` keeps two clusters with the same settings apart.
//!
//! An engine that is not a replicated log runs as a group beside others ([`AnySeed::engine`]), or
//! as a node of its own over UDP: see [`solo`].
//!
//! Every queue is bounded: see [`Limits`] for the limits and the behaviour beyond them. Only the
//! monotonic clock is read.
//!
//! # What is left out
//!
//! Groups can be added only at startup. Datagrams of replicated logs travel by TCP.

mod api;
mod apply;
mod blobs;
mod clock;
mod compare;
mod core;
mod founding;
pub mod host;
mod metrics;
mod offline;
mod requests;
mod resources;
pub mod solo;
mod startup;
mod storage;
mod transport;
pub mod udp;

pub use api::bounds::{HostedDuties, HostedEngine, HostedLog, HostedState, HostedWorker};
pub use api::config::{Limits, NodeConfig};
pub use api::control::NodeControl;
pub use api::duties::{DutiesHandle, DutiesSender, DutiesSession, InputRefused};
pub use api::engine_group::EngineHandle;
pub use api::freeze::{Freezer, Frozen};
pub use api::groups::{AnySeed, Seed, SoundLog};
pub use api::handle::{Call, Disk, Handle, Look, NodeStatus, Operation, PeerStatus};
pub use api::health::{FaultReport, Health, Unfit};
pub use api::node::start_on_volumes;
pub use api::node::{AnyNode, Node, StopReason, start, start_at, start_groups, start_mixed};
pub use api::reply::{Oneshot, Reply};
pub use api::start_error::StartError;
pub use blobs::file::read_snapshot;
pub use clock::Clock;
pub use compare::CompareSchedule;
pub use compare::board::Comparison;
pub use compare::kept::kept_snapshot;
pub use founding::Founding;
pub use metrics::IoMetrics;
pub use offline::{force, repair, restore, survivor};
pub use requests::gate::Gate;
pub use resources::budget;
pub use resources::disk::{FreeSpace, LogDisk};
pub use resources::memory::{MemoryQuota, MemoryReservation, QuotaExceeded};
pub use resources::reserve::{DiskReserve, InodeUse};
pub use storage::disk_watch::DiskWatch;
pub use storage::group_kinds::GroupKind;
pub use storage::identity::{FORMAT, Identity, IdentityError, Lock};
pub use storage::private;
pub use storage::sealed::SealedFile;
pub use storage::volumes;
pub use synod_consensus::Outcome;
pub use synod_io::fault::FaultKind;
pub use synod_io::file::write_durably;
pub use synod_replica::comparison::Standing;
pub use synod_replica::{Answer, Leadership, NotLeader};
pub use transport::endpoints::{Endpoints, Reserved, Resolver};
pub use transport::own_addresses::OwnAddresses;
pub use transport::version::PeerVersion;
