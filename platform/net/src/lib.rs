//! Network code that all services share.
//!
//! | task | use |
//! |---|---|
//! | accept TCP connections | [`serve`]; [`accept`] or [`accept_limited`] in a loop of your own |
//! | serve a protocol at every port of a node | [`SharedPorts`] |
//! | exchange messages over a byte stream | [`Framed`], async or blocking |
//! | agree on the version of a protocol | [`hello`] |
//! | encode a control message, so that it can gain a field | [`named`] |
//! | notice a peer whose machine has vanished | [`tcp`] |
//! | connect a command to a running standalone tool | [`control`] |
//! | try the nodes of a cluster in turn | [`Failover`] |
//! | find out whether a failed request changed anything | [`Error::outcome`] |
//! | send HTTP requests, upgrade connections | `http::Client` (feature `http`) |
//! | serve HTTP | `http::serve`, or `http::BackgroundServer` without an async runtime |
//!
//! Each protocol defines its own messages. TLS and credentials come from [`synod_tls`].

mod accept;
pub mod control;
mod error;
mod failover;
mod framed;
pub mod hello;
#[cfg(feature = "http")]
pub mod http;
pub mod named;
mod shared_ports;
#[cfg(unix)]
pub mod tcp;

pub use accept::{accept, accept_limited, serve};
pub use error::{Error, Outcome};
pub use failover::{Failover, Retry};
pub use framed::Framed;
pub use shared_ports::{Arrival, Port, PortProtocol, SharedPorts};
