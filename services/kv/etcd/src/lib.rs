//! The etcd v3 API on synod's key-value store. Every node answers every call, at its client port.
//!
//! ```text
//!  http2 ───▶ grpc ────┐                ┌─▶ kv, watch, lease ──▶ the store
//!                      ├─▶ dispatch ────┤          │
//!  JSON ────▶ gateway ─┘                └─▶ ...    └─▶ auth: checks every key
//! ```
//!
//! Read `dispatch` first: it lists the methods. A handler takes a `Call` and typed [`messages`], and
//! does not know the transport. [`Server`] serves connections, and [`client`] calls etcd or synod.

mod adoption;
mod auth;
mod call;
mod capacity;
pub mod client;
mod cluster;
mod connection;
mod decoding;
mod dispatch;
mod election;
mod faults;
pub mod files;
mod gateway;
mod grpc;
mod health;
mod http2;
mod kv;
mod lease;
mod limits;
mod listeners;
mod lock;
mod maintenance;
pub mod messages;
mod method;
mod metrics;
mod options;
mod queue;
mod removal;
mod retained;
mod server;
mod service;
mod status;
mod store;
mod streams;
mod watch;

pub use adoption::prepare_adoption;
pub use auth::AWAITS_AUTHENTICATION;
pub use cluster::joining::unused_member_id;
pub use cluster::peer_urls::peer_urls_file;
pub use listeners::{Listener, Offer};
pub use maintenance::defragment::release_memory_with;
pub use options::{Admission, MemberInfo, Options, Retention};
pub use server::{Config, Server};
pub use service::DECLARATION;
pub use status::{Code, Status};

/// The release of etcd whose behaviour the API follows. Clients choose features by this number.
pub const ETCD_VERSION: &str = "3.5.30";
