//! Keeps clients from a service whose data a restore has not written back yet.
//!
//! Such a service would report saved data as absent, and the restore would replace what clients write.

use std::future::pending;

use axum::http::HeaderMap;
use synod_net::http::founding;

use crate::RequestContext;

/// The reason why a service is not ready.
pub(crate) const UNFINISHED: &str = "its restore is unfinished; finish it with `synod restore BACKUP \
    --into CLUSTER`, or give it up with `synod restore --abandon CLUSTER`";

impl RequestContext {
    /// Like [`HttpServer::refusal_for_restore`](crate::HttpServer::refusal_for_restore), but never for a request that is part of the restore.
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
