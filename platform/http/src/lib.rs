//! A node's HTTP server and client connection handling, shared by all services.
//!
//! ```text
//!  clients of any protocol ──▶ accept ──▶ ConnectionSlots: limits connections, evicts idle ones
//!  curl, scrapers, workers ──▶ HttpServer ─┬─▶ /healthz /readyz /metrics /status /members
//!                                          └─▶ /NAME/…: the routes of each Service
//! ```
//!
//! A wire protocol implements [`Protocol`]. [`accept()`] gives each of its clients a connection
//! slot ([`ConnectionSlot`]) and detects vanished hosts. A service implements [`Service`]. One that is only
//! a state machine can use [`JsonService`], with [`Calls`] turning its commands and queries into routes:
//!
//! ```no_run
//! # use synod_consensus::StateMachine;
//! # use synod_runtime::{Handle, Oneshot};
//! use synod_http::{Calls, Hosted, HttpServer, JsonService};
//! # #[derive(serde::Serialize)] struct Push { work: String }
//! # fn show<S>(http: HttpServer, handle: Handle<S, Oneshot<S>>, query: S::Query) -> HttpServer
//! # where S: StateMachine + 'static, S::Query: Clone + Send + Sync,
//! #     S::Response: serde::Serialize + Send, S::Answer: serde::Serialize + Send {
//!
//! let calls = Calls::new(handle.clone());
//! let push = calls.write(|work: String| Push { work });
//! http.with(Hosted::new(JsonService::new("queue", handle, query).route("/push", push)))
//! # }
//! ```
//!
//! Now `curl -d '"resize cat.jpg"' http://any-node/queue/push` is answered. With TLS, the caller
//! needs the right to write to `queue`. See [`Security`] for authentication and [`Needs`] for a
//! route's permissions.

mod accept;
mod accounts;
mod admission;
pub mod backup;
mod bodies;
mod browser;
mod buffers;
mod caller;
pub mod callers;
mod calls;
mod certificates;
mod comparisons;
mod connections;
mod descriptors;
mod disk_health;
mod download;
mod environment;
mod exposition;
mod faults;
mod forward;
pub mod founding;
mod front_ends;
mod health;
mod health_metrics;
mod http;
mod interface;
mod json_response;
mod json_service;
mod json_tree;
mod lifecycle;
mod location;
mod machine;
mod memory;
mod metrics;
mod origin;
mod owners;
mod page;
mod pages;
mod ports;
mod readiness;
pub mod rejoin;
mod request;
mod request_limit;
mod restore;
mod revocable;
mod run_state;
mod security;
mod service;
mod services;
mod serving;
mod sessions;
mod shared_routes;
mod slots;
mod standalone;
pub mod status;
#[cfg(test)]
mod tests;
mod upgrade;
mod usage;

pub use accept::{Protocol, SharedProtocol, accept, accept_passed, accept_shared};
pub use accounts::{Accounts, Pending};
pub use admission::Needs;
pub use bodies::{exempt_body, reads_in_turn};
pub use buffers::{BufferCharge, Buffers};
pub use caller::{Caller, Denial, IdPermutation};
pub use calls::{Calls, JsonRequest};
pub use connections::{PublishedPort, Unreachable, probe_ports};
pub use faults::contain_panics;
pub use forward::follow_redirect;
pub use http::{ConsoleRoutes, HttpLimits, HttpServer, NodeAddresses};
pub use json_service::JsonService;
pub use json_tree::parse_json;
pub use lifecycle::{Lifecycle, Neutral, Setup};
pub use location::escape_target;
pub use machine::Machine;
pub use memory::refuse_over_quota;
pub use origin::Origin;
pub use page::Page;
pub use ports::AnnouncedPort;
pub use readiness::{Hosted, ReadinessProbe};
pub use request::{RequestContext, refuse};
pub use revocable::serve_upgraded;
pub use security::{Gate, Security, Unidentified, Verified};
pub use service::Service;
pub use serving::HttpConnections;
pub use shared_routes::{HttpConnection, SharedRoutes};
pub use slots::{ConnectionSlot, ConnectionSlots, SlotLimits};
pub use standalone::StandaloneServer;
pub use synod_tls::send_and_close;
pub use upgrade::agree_on_upgrade;
