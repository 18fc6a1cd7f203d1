//! Requests to nodes. Every one is made by [`request`].

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use synod_cli::place::Target;
use synod_tls::{Connector, refusal_behind};
use tokio::time::timeout;

use crate::args::patience;

/// Connect timeout. A host that is down must not delay a command that other nodes can serve.
const CONNECT: Duration = Duration::from_secs(3);
/// Maximum size of a node's page.
const MAX_PAGE_BYTES: usize = 4 << 20;
const SILENT: &str = "no answer in time";

/// The body of an answer, as it arrives.
pub(crate) struct Answer {
    body: Incoming,
    patience: Duration,
}

/// Sends a `GET` to the node of `target` at `address`. The error explains a missing response or an
/// error status.
pub(crate) async fn get(target: &Target, address: &str, path: &str) -> Result<Answer, String> {
    let (status, answer) = request(target, address, path).await?;
    if status.is_success() { Ok(answer) } else { Err(answer.refusal(path, status).await) }
}

/// Like [`get`], but returns an answer of any status.
pub(crate) async fn request(
    target: &Target,
    address: &str,
    path: &str,
) -> Result<(StatusCode, Answer), String> {
    let patience = patience(target);
    let (connector, mut request) =
        (Connector::current(), Request::get(path).header(header::HOST, address));
    if let Some(credential) = connector.credential() {
        request = request.header(header::AUTHORIZATION, credential.to_header());
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
    let stream = timeout(CONNECT.min(patience), connector.connect(address)).await;
    let stream = stream.map_err(|_| SILENT)?.map_err(|error| error.to_string())?;
    let foreign = |error: hyper::Error| match refusal_behind(&error) {
        Some(refusal) => refusal.to_string(),
        None => format!("{error} (is this a node's address for HTTP?)"),
    };
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(foreign)?;
    // The connection ends with the response, or when the response is dropped.
    tokio::spawn(connection);
    let response = timeout(patience, sender.send_request(request)).await;
    let (head, body) = response.map_err(|_| SILENT)?.map_err(foreign)?.into_parts();
    Ok((head.status, Answer { body, patience }))
}

impl Answer {
    /// The reason that an answer with an error status gives.
    pub(crate) async fn refusal(self, path: &str, status: StatusCode) -> String {
        let said: Value = self.json().await.unwrap_or_default();
        match said["error"].as_str() {
            Some(why) => why.replace(char::is_control, " "),
            None => format!("{path}: {status} (is this a node of an older version?)"),
        }
    }

    /// The next bytes of the body; `None` at its end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let frame = timeout(self.patience, self.body.frame()).await.map_err(|_| SILENT)?;
        let frame = frame.transpose().map_err(|error| error.to_string())?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// Reads the whole body as text.
    pub(crate) async fn text(mut self) -> Result<String, String> {
        let mut page = Vec::new();
        while let Some(bytes) = self.next().await? {
            page.extend_from_slice(&bytes);
            if page.len() > MAX_PAGE_BYTES {
                return Err("its answer is longer than any node's".into());
            }
        }
        Ok(String::from_utf8_lossy(&page).into_owned())
    }

    /// Parses the body as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(self) -> Result<T, String> {
        let page = self.text().await?;
        serde_json::from_str(&page).map_err(|error| format!("it is no node of synod: {error}"))
    }
}
