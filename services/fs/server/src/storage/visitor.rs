//! Permissions on a storage node, which has neither users nor a namespace.
//!
//! Nodes and root are known by their certificates, and without TLS the node's own user is known to the
//! kernel. For any other caller a member identifies the caller and checks the request, by the code that
//! checks its own callers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use synod_fs_client::wire::{Action, Authorization, Inquiry, Presented, Request};
use synod_fs_client::{Error, Links};
use synod_fs_namespace::Path;
use synod_http::{Origin, Unidentified};
use synod_io::sync::lock;
use synod_rights::{NODE, ROOT};
use synod_tls::{Relation, Tls};

use super::disk::Disk;

/// Time for which a member's [`Authorization::Unrestricted`] is reused.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// Timeout for a verdict. It leaves time for a second member before a client's read times out.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(4);

/// The callers that may read and write all chunks, and the time at which a member was asked.
pub(super) type Unrestricted = Mutex<HashMap<Presented, Instant>>;

/// The caller at the other end of a connection to a disk.
pub(crate) struct Visitor {
    disk: Arc<Disk>,
    presented: Presented,
    /// Whether the caller counts as a node without having a member's certificate.
    is_trusted: bool,
}

impl Visitor {
    /// Fails for a caller without a login whom this storage node does not serve.
    pub(super) async fn new(
        disk: Arc<Disk>,
        origin: &Origin,
        headers: &HeaderMap,
    ) -> Result<Self, Unidentified> {
        let authorization = headers.get(AUTHORIZATION).filter(|_| origin.is_secure());
        let has_login = authorization.is_some() || origin.certificate_name().is_some();
        if !has_login {
            if disk.options.requires_tls() {
                let why = "no certificate, password or token was presented";
                return Err(Unidentified::Denied(why.into()));
            }
            let relation = disk.http.security().admit(origin).await?;
            let presented = Presented::anonymous(origin.source(), relation);
            // With TLS, the members decide when the time for callers without a login is over.
            let is_trusted = relation != Relation::Stranger && disk.options.tls.is_none();
            return Ok(Self { disk, presented, is_trusted });
        }

        let presented = Presented {
            address: origin.address(),
            is_secure: origin.is_secure(),
            certificate_name: origin.certificate_name().map(Into::into),
            authorization: authorization.map(|header| header.as_bytes().into()),
        };
        // Such a storage node has joined with a token.
        let is_trusted = origin.worker_service() == Some("fs") && authorization.is_none();
        Ok(Self { disk, presented, is_trusted })
    }

    /// Whether the caller is identified by a certificate for `name`. A password or token takes
    /// precedence.
    fn is(&self, name: &str) -> bool {
        let Presented { certificate_name, authorization, .. } = &self.presented;
        authorization.is_none() && certificate_name.as_deref() == Some(name)
    }

    fn is_node(&self) -> bool {
        self.is(NODE) || self.is_trusted
    }

    /// Whether the caller may do all that a client can, without asking a member.
    pub(super) fn is_superuser(&self) -> bool {
        self.is_node() || self.is(ROOT)
    }

    /// Whether the caller is known to have the rights to all files.
    pub(super) fn is_unrestricted(&self) -> bool {
        let asked_at = || lock(&self.disk.unrestricted).get(&self.presented).copied();
        self.is_superuser() || asked_at().is_some_and(|at| at.elapsed() < REUSE_TIME)
    }

    /// Checks a request to the chunk server. `within` is the path that the caller states.
    pub(crate) async fn authorize(
        &self,
        links: &Links,
        request: &Request,
        within: Option<Path>,
    ) -> Result<Authorization, Error> {
        let is_for_clients = matches!(
            request,
            Request::Read(..)
                | Request::Push(_)
                | Request::Write(..)
                | Request::Prepare(_)
                | Request::DiskSpace
        );
        if self.is_node() || is_for_clients && self.is_unrestricted() {
            return Ok(Authorization::Allowed);
        }
        let encoded = synod_codec::to_vec(request);
        self.inquire(links, Action::Send(within, encoded)).await
    }

    /// Asks a member.
    pub(super) async fn inquire(
        &self,
        links: &Links,
        action: Action,
    ) -> Result<Authorization, Error> {
        let revoked = self.disk.options.tls.as_ref().map_or(0, Tls::revoked) as u64;
        let inquiry = Inquiry { caller: self.presented.clone(), revoked, action };
        let asked_at = Instant::now();
        let verdict = links.master(&Request::Authorize(Box::new(inquiry)), VERDICT_TIMEOUT).await?;
        if verdict == Authorization::Unrestricted {
            let mut unrestricted = lock(&self.disk.unrestricted);
            unrestricted.retain(|_, at| at.elapsed() < REUSE_TIME);
            unrestricted.insert(self.presented.clone(), asked_at);
        }
        Ok(verdict)
    }
}
