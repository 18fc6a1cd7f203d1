//! The bytes of one node's backup: over HTTP, or from within the node that has the schedule.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use synod_cli::target::Target;
use synod_http::HttpServer;
use synod_http::backup::Sources;
use synod_net::http::{Response, StatusCode};
use synod_tls::Credential;
use tokio::sync::{Semaphore, mpsc};

use crate::http::get_as;
use crate::survey::Node;

/// The node in which this process takes scheduled backups.
pub(crate) struct OwnNode {
    pub(crate) id: u64,
    pub(crate) server: HttpServer,
    pub(crate) sources: Sources,
}

impl OwnNode {
    /// The ids by which a backup shows that it is of this node's founding. Earlier releases recorded
    /// only incarnations.
    pub(crate) fn founding_ids(&self) -> BTreeSet<String> {
        let statuses = self.server.services().take(1);
        let incarnation = statuses.map(|(_, status)| format!("{:016x}", status.incarnation.0));
        incarnation.chain(self.server.founding_name()).collect()
    }
}

/// The side of a transfer that failed.
pub(crate) enum FetchError {
    Node(String),
    /// The cluster must not be backed up now. Every node would refuse.
    Refused(String),
    /// The user may not take backups.
    Denied(String),
    Out(io::Error),
}

pub(crate) enum Download {
    Remote(Box<Response>),
    Own(mpsc::Receiver<Bytes>),
}

impl Download {
    pub(crate) async fn begin(
        target: &Target,
        node: &Node,
        own: Option<&OwnNode>,
        login: Option<&Credential>,
    ) -> Result<Self, FetchError> {
        // Without TLS a node has no credential, and a login may be required at every port. The
        // schedule then passes over the other nodes, and reads its own directly.
        let refused = |(status, why): (StatusCode, String)| match status {
            StatusCode::CONFLICT => FetchError::Refused(why),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if own.is_none() => {
                FetchError::Denied(format!("{why}; nothing was changed"))
            }
            _ => FetchError::Node(why),
        };
        if let Some(own) = own.filter(|own| own.id == node.status.node) {
            let chunks = own.sources.stream(&own.server, Semaphore::new(1).into()).await;
            return chunks.map(Self::Own).map_err(refused);
        }

        let response = get_as(target, &node.address, "/backup", login).await;
        let response = response.map_err(|error| FetchError::Node(error.reason))?;
        let status = response.status();
        match status.is_success() {
            true => Ok(Self::Remote(Box::new(response))),
            false => Err(refused((status, response.into_error().await.reason))),
        }
    }

    /// The next bytes. Returns `None` at the end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, FetchError> {
        match self {
            Self::Remote(response) => {
                response.chunk().await.map_err(|error| FetchError::Node(error.reason))
            }
            Self::Own(chunks) => Ok(chunks.recv().await),
        }
    }
}
