//! The meaning of the deprecated variants of [`Port`], kept for programs that use them.

#![allow(deprecated)]

use std::net::{IpAddr, Ipv4Addr};

use crate::{Claim, Port};

static ETCD: Claim = Claim {
    ports: &[Port::Client, Port::Http, Port::Peer],
    starts: &[
        "PRI * HTTP/2",
        "POST /v3",
        "GET /v3",
        "GET /version",
        "GET /health ",
        "GET /health?",
        "GET /livez",
        "GET /readyz/",
        "GET /readyz?",
        "GET /readyz ",
    ],
    except: &[(Port::Http, "GET /readyz ")],
};

static CACHE: Claim = Claim { ports: &[Port::Peer], starts: &[Port::CACHE_MARK], except: &[] };

impl Port {
    /// The first bytes of a connection for [`Port::Cache`].
    #[deprecated(note = "moved to `synod_cache_core::LINK_MARK`")]
    pub const CACHE_MARK: &str = "SYNCACHE";
}

/// Translates the registration of a deprecated variant. Others are returned unchanged.
pub(crate) fn as_claim(port: Port, ip: IpAddr) -> (Port, IpAddr) {
    match port {
        Port::Etcd => (Port::Claimed(&ETCD), ip),
        Port::Cache => (Port::Claimed(&CACHE), Ipv4Addr::UNSPECIFIED.into()),
        _ => (port, ip),
    }
}
