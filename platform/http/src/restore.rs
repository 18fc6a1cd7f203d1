//! Keeps clients from a service whose data a restore has not written back yet.
//!
//! Such a service would report saved data as absent, and the restore would replace what clients write.

use std::collections::BTreeSet;
use std::future::pending;

use axum::http::HeaderMap;
use synod_net::http::founding;

use crate::{HttpServer, RequestContext};

/// The reason why a service is not ready.
pub(crate) const UNFINISHED: &str = "its restore is unfinished; finish it with `synod restore BACKUP \
    --into CLUSTER`, or give it up with `synod restore --abandon CLUSTER`";

impl HttpServer {
    /// The services that wait for their data.
    #[must_use]
    pub fn unrestored(&self) -> BTreeSet<String> {
        let cluster = self.common.environment.get().and_then(|known| known.restoring.as_ref());
        cluster.map(|cluster| cluster.borrow().unrestored.clone()).unwrap_or_default()
    }

    /// Returns the message for clients as soon as this node knows that the service `name` waits for
    /// its data. A joining node may learn that in the middle of a request.
    pub async fn refusal_for_restore(&self, name: &str) -> String {
        let cluster = self.common.environment.get().and_then(|known| known.restoring.clone());
        if let Some(mut cluster) = cluster
            && cluster.wait_for(|cluster| cluster.unrestored.contains(name)).await.is_ok()
        {
            return format!("{name} does not serve: {UNFINISHED}");
        }
        pending().await
    }
}

impl RequestContext {
    /// Like [`HttpServer::refusal_for_restore`], but never for a request that is part of the restore.
    pub fn refusal_for_restore(
        &self,
        name: &str,
        headers: &HeaderMap,
    ) -> impl Future<Output = String> + Send + use<> {
        let is_for_restore = founding::is_for_restore(headers);
        let server = self.server.clone();
        let name = name.to_owned();
        async move {
            if is_for_restore {
                return pending().await;
            }
            server.refusal_for_restore(&name).await
        }
    }
}
