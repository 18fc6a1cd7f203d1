//! Connections, plain or TLS: the one way in which every part of synod dials and accepts.
//!
//! ```text
//!  Connector::connect ──▶ Stream ═════ TLS, or plain ═════ Stream ◀── accept
//!         └── Tls: the authority, an own certificate, a revocation list, as their files are now ──┘
//! ```
//!
//! Clients of all services use the connector that is [current](Connector::current) when they are made:
//!
//! ```no_run
//! # async fn example() -> std::io::Result<()> {
//! use synod_tls::{Connector, Credential, Files, Tls};
//!
//! let tls = Tls::client(Files::trusting("certs/ca.pem"))?;
//! Connector::new(tls).with(Credential::password("ann", "correct horse")).install();
//! # Ok(())
//! # }
//! ```
//!
//! A certificate's common name identifies its owner: [`NODE`] is any node of the cluster, every other name a user.
//! [`PlainAccess`] decides on callers without one.

#[cfg(not(feature = "rustls"))]
mod absent;
#[cfg(feature = "rustls")]
mod secure;

mod accept;
pub mod address;
mod connector;
mod credential;
mod denial;
mod files;
mod plain;
mod policy;
mod remote;
mod stream;

#[cfg(not(feature = "rustls"))]
use absent as secure;

pub use accept::{Refused, accept, send_and_close};
pub use connector::{Connector, refusal_behind};
pub use credential::Credential;
pub use denial::{DENIED, Denial};
pub use files::{Certificate, CertificateId, Files, Mode, Pem, Provenance, worker_service};
pub use plain::{PlainAccess, PlainSettings, Relation, Source, Stranger};
pub use policy::Policy;
pub use remote::Remote;
pub use secure::Tls;
#[cfg(feature = "rustls")]
pub use secure::authority;
#[cfg(feature = "rustls")]
pub use secure::issuing;
pub use stream::{Blocking, Stream};

/// The common name in the certificate of every node.
pub const NODE: &str = "node";
