//! Carries requests other than gRPC calls over HTTP/2.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Body as _;
use hyper::header::{CONNECTION, TRANSFER_ENCODING, UPGRADE};
use hyper::{Method, Request, StatusCode, Version};

use crate::call::Call;
use crate::http2::{self, Fields, RequestBody, ResponsePiece, put_field};
use crate::listeners::Offer;

pub(crate) enum Response {
    Starting(BoxFuture<'static, axum::response::Response>),
    Sending(Body),
}

impl Response {
    pub(crate) fn start(call: Call, offer: Offer, head: &Fields, body: RequestBody) -> Self {
        let request = request(head, body);
        Self::Starting(Box::pin(async move {
            let Ok(request) = request else { return StatusCode::BAD_REQUEST.into_response() };
            let wants_body = request.method() != Method::HEAD;
            let response = match offer {
                Offer::Everything | Offer::Http => super::serve(call, request).await,
                Offer::Monitoring => super::serve_monitoring(&call.api, request).await,
                Offer::Grpc => super::failure(&super::NOT_FOUND),
            };
            response.map(|body| if wants_body { body } else { Body::empty() })
        }))
    }
}

fn request(head: &Fields, body: RequestBody) -> hyper::http::Result<Request<Body>> {
    let mut request = Request::builder().version(Version::HTTP_2);
    for (name, value) in head.iter() {
        request = match name {
            b":method" => request.method(value),
            b":path" => request.uri(value),
            b":authority" => request.header("host", value),
            b":scheme" => request,
            _ => request.header(name, value),
        };
    }
    request.body(Body::new(body))
}

fn encoded(response: &axum::response::Response) -> Bytes {
    let mut block = Vec::new();
    put_field(b":status", response.status().as_str().as_bytes(), &mut block);
    for (name, value) in response.headers() {
        // HTTP/2 forbids the headers that manage a connection of HTTP/1.
        if ![CONNECTION, TRANSFER_ENCODING, UPGRADE].contains(name) {
            put_field(name.as_ref(), value.as_bytes(), &mut block);
        }
    }
    block.into()
}

impl http2::Response for Response {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece> {
        Poll::Ready(match self {
            Self::Starting(response) => {
                let response = ready!(response.as_mut().poll(context));
                let head = encoded(&response);
                *self = Self::Sending(response.into_body());
                ResponsePiece::Head(head)
            }
            Self::Sending(body) => match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) => ResponsePiece::Counted(frame.into_data().unwrap_or_default()),
                Some(Err(_)) => ResponsePiece::Abort,
                None => ResponsePiece::End(None),
            },
        })
    }
}
