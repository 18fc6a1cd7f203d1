//! Ports that demand more of their callers than the node's other ports do.
//!
//! Every port serves every protocol. Where an operator configures the ports for clients apart from
//! those for peers, the rules of a port must hold for each protocol that arrives there.

use std::net::SocketAddr;

use crate::Origin;

/// The ports that only clients use, and their demands. While authentication is enabled, anonymous
/// callers administer nothing there.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClientPorts {
    /// The addresses to which the ports are bound.
    pub addresses: Vec<SocketAddr>,
    /// Whether callers must use TLS.
    pub needs_tls: bool,
    /// Whether callers must present a certificate.
    pub needs_certificate: bool,
}

impl ClientPorts {
    /// Whether a connection arrived at one of the ports. One whose port is unknown counts too.
    pub(crate) fn has(&self, origin: &Origin) -> bool {
        let Some(local) = origin.local else { return true };
        self.addresses.iter().any(|bound| {
            bound.port() == local.port()
                && (bound.ip().is_unspecified()
                    || bound.ip().to_canonical() == local.ip().to_canonical())
        })
    }

    /// The demand that a connection does not meet.
    pub(crate) fn unmet_demand(&self, origin: &Origin) -> Option<&'static str> {
        if self.needs_tls && !origin.is_secure() {
            Some("this port serves clients over TLS only")
        } else if self.needs_certificate && origin.certificate_name().is_none() {
            Some("this port requires a client certificate")
        } else {
            None
        }
    }
}
