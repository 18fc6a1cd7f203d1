//! Requests to nodes.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_cli::target::Target;
use synod_error::{Context, ErrorMessage};
use synod_net::Error;
use synod_net::http::header::AUTHORIZATION;
use synod_net::http::{Client, Request, Response, Timeouts};
use synod_tls::{Connector, Credential};

use crate::args::node_timeout;

/// A host that is down must not delay a command that other nodes can serve.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PAGE_BYTES: usize = 4 << 20;

/// Sends a request to the node of `target` at `address`. Returns a response of any status.
pub(crate) async fn send(
    target: &Target,
    address: &str,
    request: &Request,
) -> Result<Response, Error> {
    let timeouts = Timeouts::new(CONNECT_TIMEOUT, node_timeout(target));
    Client::new(Connector::current(), timeouts).send(address, request).await
}

/// Runs `requests` so that nodes of other clusters answer them too.
pub(crate) async fn of_any_cluster<F: Future>(requests: F) -> F::Output {
    Connector::current().with_cluster(None).scope(requests).await
}

pub(crate) async fn get(target: &Target, address: &str, path: &str) -> Result<Response, Error> {
    send(target, address, &Request::get(path)).await
}

/// Like [`get`]. A `login` is sent even without TLS, because the operator has asked for that.
pub(crate) async fn get_as(
    target: &Target,
    address: &str,
    path: &str,
    login: Option<&Credential>,
) -> Result<Response, Error> {
    let headers = login.map(|login| {
        let value = login.to_header().try_into().expect("a credential's header is printable ASCII");
        (AUTHORIZATION, value)
    });
    // The default method is GET.
    let request =
        Request::new(<_>::default(), path.into(), headers.into_iter().collect(), Bytes::new());
    send(target, address, &request).await
}

/// Fetches a page. The error is a reason without the address.
pub(crate) async fn get_page(
    target: &Target,
    address: &str,
    path: &str,
) -> Result<Bytes, ErrorMessage> {
    page_of(get(target, address, path).await.map_err(|error| error.reason)?).await
}

async fn page_of(response: Response) -> Result<Bytes, ErrorMessage> {
    if !response.status().is_success() {
        return Err(response.into_error().await.reason.into());
    }
    response.bytes(MAX_PAGE_BYTES).await.map_err(|error| error.reason.into())
}

/// Like [`get_page`], and parses the page as JSON.
pub(crate) async fn get_json<T: DeserializeOwned>(
    target: &Target,
    address: &str,
    path: &str,
) -> Result<T, ErrorMessage> {
    json_of(get(target, address, path).await.map_err(|error| error.reason)?).await
}

pub(crate) async fn json_of<T: DeserializeOwned>(response: Response) -> Result<T, ErrorMessage> {
    serde_json::from_slice(&page_of(response).await?).context("the server is not a synod node")
}
