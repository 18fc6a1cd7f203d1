//! What a node shows, whatever services it hosts.
//!
//! ```text
//!  clients of any protocol ──▶ accept ──▶ Places: who is served, who gives way to whom
//!  curl, scrapers, workers ──▶ HttpServer ─┬─▶ /healthz /readyz /metrics /status /members
//!                                          └─▶ /NAME/…: the routes of each Service
//! ```
//!
//! A wire protocol is a [`Protocol`]: [`accept()`] gives each of its clients a [`Place`], and notices hosts that
//! vanish. A service is shown by a [`Service`]; one that is a state machine and nothing else is [`Small`], and has its
//! commands and queries made into routes by [`Calls`]:
//!
//! ```no_run
//! # use synod_consensus::StateMachine;
//! # use synod_runtime::{Handle, Oneshot};
//! use synod_node::{Calls, Hosted, HttpServer, Small};
//! # #[derive(serde::Serialize)] struct Push { work: String }
//! # fn show<S>(http: HttpServer, handle: Handle<S, Oneshot<S>>, query: S::Query) -> HttpServer
//! # where S: StateMachine + 'static, S::Query: Clone + Send + Sync,
//! #     S::Response: serde::Serialize + Send, S::Answer: serde::Serialize + Send {
//!
//! let calls = Calls::new(handle.clone());
//! let push = calls.write(|work: String| Push { work });
//! http.with(Hosted::new(Small::new("queue", handle, query).route("/push", push)))
//! # }
//! ```
//!
//! and now `curl -d '"resize cat.jpg"' http://any-node/queue/push` is answered. Where the node has TLS, that takes
//! the right to write to `queue`: see [`Security`] for who a caller is, and [`Needs`] for what a route needs.

mod accept;
mod admission;
pub mod backup;
mod caller;
mod calls;
mod connections;
mod download;
mod exposition;
mod forward;
mod health;
mod health_metrics;
mod http;
mod lifecycle;
mod location;
mod machine;
mod pages;
mod places;
mod readiness;
mod security;
mod service;
mod small;
#[cfg(test)]
mod tests;
mod visit;

pub use accept::{Protocol, accept};
pub use admission::Needs;
pub use caller::{Caller, Denial, Veil};
pub use calls::{Awaited, Calls};
pub use connections::Unreachable;
pub use http::{HttpLimits, HttpServer, Located};
pub use lifecycle::{Lifecycle, Neutral, Setup};
pub use location::escape_target;
pub use machine::Machine;
pub use places::{Place, PlaceLimits, Places};
pub use readiness::{Hosted, Question};
pub use security::{Gate, Origin, Security, Unidentified, Verified};
pub use service::Service;
pub use small::Small;
pub use synod_tls::farewell;
pub use visit::{Visit, refuse};
