//! Ends HTTP requests, their responses and upgraded connections when their caller's access is
//! [revoked](Caller::revoked).

use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::OptionFuture;
use hyper::body::Frame;
use hyper::upgrade::Upgraded;
use synod_net::http::ErrorBody;

use crate::descriptors::Descriptors;
use crate::{Caller, refuse};

/// Runs a route and sends its response, for as long as `caller` keeps the permissions that it uses.
pub(crate) async fn run<F: Future<Output = Response>>(
    caller: Caller,
    mut request: Request,
    serve: impl FnOnce(Request) -> F,
) -> Response {
    let is_read = request.method().is_safe();
    let mut revoked = caller.revoked();
    request.extensions_mut().insert(caller.clone());
    let response = tokio::select! {
        biased;
        denial = &mut revoked => {
            if is_read {
                return denial.into_response();
            }
            // Clients take status 403 to mean that nothing was changed.
            return interrupted(denial);
        }
        response = serve(request) => response,
    };
    caller.stop_recording();
    end_body_at(revoked, response)
}

/// The response to a write that was given up halfway.
pub(crate) fn interrupted(why: impl Display) -> Response {
    refuse(StatusCode::GATEWAY_TIMEOUT, format!("{why}; the request may or may not take effect"))
}

/// Ends a streamed response with an error once `revoked` completes.
pub(crate) fn end_body_at(
    revoked: impl Future<Output: Display> + Unpin + Send + 'static,
    response: Response,
) -> Response {
    // A body of known size is complete already.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let content_type = response.headers().get(CONTENT_TYPE);
    let is_lines = content_type.is_some_and(|value| value == "application/x-ndjson");
    response.map(|body| Body::new(RevocableBody { body: Some(body), revoked, is_lines }))
}

/// Runs `serve` as a task on the connection of `request`, once the route has answered with status
/// 101. The task is dropped when the [`Caller`] loses a permission that the route required.
pub fn serve_upgraded<F: Future<Output = ()> + Send>(
    request: Request,
    serve: impl FnOnce(Upgraded) -> F + Send + 'static,
) {
    let revoked = request.extensions().get::<Caller>().map(Caller::revoked);
    let buffers = request.extensions().get().map(crate::RequestContext::buffers).cloned();
    let upgrade = hyper::upgrade::on(request);
    synod_io::task::spawn_tolerant(async move {
        // An error means that the client has left.
        let Ok(connection) = upgrade.await else { return };
        // The connection has left its slot. Its service limits the number of such connections.
        let _descriptor = buffers.as_ref().map(|buffers| Descriptors::take(buffers.account(), 1));
        // A standalone server knows no users. Its routes ask a member about each request.
        let Some(revoked) = revoked else { return serve(connection).await };
        tokio::select! {
            biased;
            _ = revoked => {}
            Some(()) = OptionFuture::from(buffers.as_ref().map(crate::Buffers::evicted)) => {}
            () = serve(connection) => {}
        }
    });
}

struct RevocableBody<F> {
    /// `None` after the revocation.
    body: Option<Body>,
    revoked: F,
    /// Whether the body consists of JSON lines, the last of which can be an error.
    is_lines: bool,
}

impl<F: Future<Output: Display> + Unpin> HttpBody for RevocableBody<F> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        // The check comes second, so that no frame is newer than the rights that allowed it.
        let frame = Pin::new(body).poll_frame(context);
        let Poll::Ready(denial) = Pin::new(&mut self.revoked).poll(context) else { return frame };

        self.body = None;
        let why = denial.to_string();
        Poll::Ready(Some(if self.is_lines {
            Ok(Frame::data(ErrorBody::line(why).into()))
        } else {
            // The error breaks the connection, so that a part cannot pass for the whole.
            Err(axum::Error::new(why))
        }))
    }
}
