//! A connection's facts about its caller.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::http::HeaderMap;
use synod_io::clock;
use synod_rights::NODE;
use synod_tls::{Provenance, Source, Stream};
use tokio::net::TcpStream;

use crate::callers::{Client, Login, Presence};

/// A connection's facts about its caller.
#[derive(Clone, Debug)]
pub struct Origin {
    pub(crate) address: IpAddr,
    pub(crate) source: Source,
    pub(crate) is_secure: bool,
    /// The name in its certificate.
    pub(crate) name: Option<String>,
    pub(crate) provenance: Option<Provenance>,
    pub(crate) distrust: Option<Arc<str>>,
    /// The connection's entry in [the list of callers](crate::Security::origin).
    pub(crate) presence: Option<Arc<Presence>>,
}

impl Origin {
    pub fn address(&self) -> IpAddr {
        self.address
    }

    pub fn is_secure(&self) -> bool {
        self.is_secure
    }

    /// The name in the caller's certificate, if it has presented one.
    pub fn certificate_name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The service for which the caller works, if it is a storage node or the like.
    pub fn worker_service(&self) -> Option<&str> {
        // Another authority may give a user any name.
        let is_recorded = self.provenance.is_some_and(|provenance| provenance.is_recorded);
        synod_tls::worker_service(self.certificate_name().filter(|_| is_recorded)?)
    }

    /// The caller's user or machine.
    pub fn source(&self) -> Source {
        self.source
    }

    pub fn with_source(self, source: Source) -> Self {
        Self { source, ..self }
    }

    /// The origin of one HTTP request on this connection, which a proxy may have sent.
    pub fn of_request(&self, headers: &HeaderMap) -> Self {
        self.clone().with_source(self.source.of_request(|name| headers.contains_key(name)))
    }

    /// The origin of a connection that another process has accepted. Its source is unknown.
    pub fn new(address: IpAddr, is_secure: bool, certificate_name: Option<String>) -> Self {
        let name = certificate_name.filter(|_| is_secure);
        let source = Source::Unknown;
        Self { address, source, is_secure, name, provenance: None, distrust: None, presence: None }
    }

    pub fn of(stream: &Stream) -> Self {
        Self {
            address: address_of(stream.socket()),
            source: stream.source(),
            is_secure: stream.is_secure(),
            name: stream.certificate().map(|certificate| certificate.name.clone()),
            provenance: stream.provenance(),
            distrust: stream.distrust().map(Into::into),
            presence: None,
        }
    }

    /// Lists the connection as that of a user, or of an anonymous caller. Identifying the caller
    /// with this origin does that too.
    pub fn report_user(&self, user: Option<&str>) {
        if self.presence.is_some() && user != Some(NODE) {
            self.report(user.map_or(Login::Anonymous, |user| Login::User(user.into())));
        }
    }

    /// Lists the connection under this login.
    pub fn report(&self, login: Login) {
        let Some(presence) = &self.presence else { return };
        let is_by_certificate =
            matches!(&login, Login::User(user) if self.name.as_ref() == Some(user));

        // The certificate of a worker renews itself.
        let shown = self.provenance.filter(|_| self.worker_service().is_none());
        presence.set(Client {
            protocol: presence.protocol.into(),
            address: self.address.to_canonical(),
            login,
            is_secure: self.is_secure,
            expires_s: shown.map(|shown| clock::since_epoch(shown.chain_expires).as_secs()),
            unrecorded: shown
                .filter(|shown| is_by_certificate && !shown.is_recorded)
                .map(|shown| shown.id),
        });
    }
}

pub(crate) fn address_of(socket: &TcpStream) -> IpAddr {
    socket.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip())
}
