//! The key-value store towards its users: the clerk's protocol over TCP, on top of what every node shows
//! ([`synod_node`]).
//!
//! ```text
//!   clients ══TCP══▶ connection ──call_all──▶ synod_runtime::Handle
//!           ◀═══════ outbox ◀──ReplyTo::all── apply thread (or core thread, for refusals)
//!   watchers ◀═ watches ◀── feed ◀── apply thread, after every run of commands
//! ```
//!
//! A `connection` reads `requests` in batches and hands each batch to the node; what may cost much waits in
//! its `queue`. The thread that has the answers writes them straight into the connection's `outbox` and
//! wakes it once per batch.
//! [`Watched`] is the store as a node runs it, [`Feed`] what it shows to watchers; each connection
//! reads it at its own pace (`watches`). `ticks` moves the store's time while this node leads. `shown` is what
//! the node says of the store over HTTP.
//!
//! `permit` says which right each request needs.
//!
//! **Bounds** are in [`Limits`]: connections, requests under way, bytes of answers that a client has
//! not read. A client that reads too slowly is first not listened to, then disconnected.
//!
//! Everything here runs on the tokio runtime that [`Server`]'s futures are polled on; one thread is
//! enough.

mod addresses;
mod admin;
mod cluster;
mod connection;
mod feed;
mod limits;
mod metrics;
mod outbox;
mod permit;
mod queue;
mod requests;
mod server;
mod shown;
mod ticks;
mod watched;
mod watches;

pub use cluster::peer_version_of;
pub use feed::Feed;
pub use limits::Limits;
pub use outbox::ReplyTo;
pub use server::{Config, Server};
pub use watched::Watched;
