//! Asks the nodes of a cluster about users and roles, over HTTP.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::handshake;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use synod_auth::{Command, Response};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::tell;
use synod_cli::place::ClusterArgs;
use synod_cli::{note, say};
use synod_cluster::config::Node;
use synod_tls::{Connector, refusal_behind};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// More than the listing of all users and roles that there can be.
const MAX_ANSWER_BYTES: usize = 256 << 20;
const CONNECT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

/// Options that select the cluster and the identity to act as.
#[derive(Args, Debug)]
pub(crate) struct At {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Act as the node of this configuration, which may do everything; needs read access to its key
    #[arg(long, global = true, value_name = "FILE")]
    as_node: Option<PathBuf>,
}

/// An HTTP client for the nodes of a cluster.
pub(crate) struct Nodes {
    addresses: Vec<String>,
    patience: Duration,
    pub(crate) json: bool,
}

/// The reason why a node gave no answer.
enum Unanswered {
    /// No state was changed. Another node or a later attempt may succeed.
    Unavailable(String),
    /// No state was changed, and retrying this node will not help.
    Refused(String),
    Unknown(String),
}

impl At {
    pub(crate) fn nodes(&self) -> Result<Nodes> {
        let members = match &self.as_node {
            Some(file) => {
                let node = Node::read(file)?;
                node.connector()?.install();
                Ok(node.nodes)
            }
            None => self
                .cluster
                .target()
                .map(|target| target.cluster.map(|it| it.nodes).ok_or(target.addresses))?,
        };
        let addresses = members.map_or_else(
            |typed| typed,
            |nodes| nodes.into_iter().filter_map(|it| it.http).collect(),
        );
        if Connector::current().tls().is_none() {
            let what = "only a cluster with TLS has users, and nothing here says that this is one: use `synod up \
                        --secure`, a cluster.toml with [tls], or SYNOD_CA; nothing was changed";
            return Err(Failure::usage(what));
        }
        if addresses.is_empty() {
            return Err(Failure::usage("no [[node]] has an address for http; nothing was changed"));
        }
        let patience =
            Duration::from_millis(self.cluster.timeout_ms.unwrap_or(10_000).min(u32::MAX.into()));
        Ok(Nodes { addresses, patience, json: self.cluster.json })
    }
}

impl Nodes {
    /// Makes a change and prints a confirmation.
    pub(crate) async fn tell_change(&self, command: &Command) -> Result<()> {
        self.change(command).await?;
        if self.json {
            tell(&json!({ "done": command.to_string() }));
        } else {
            say!("done: {command}");
        }
        Ok(())
    }

    /// Makes a change, and waits until every node that can be reached has it.
    pub(crate) async fn change(&self, command: &Command) -> Result<()> {
        let response: Response = self.ask("change", json!(command).to_string()).await?;
        response
            .map_err(|why| Failure::new(Exit::NotDone, format!("{why}; nothing was changed")))?;
        let mut confirmed = JoinSet::new();
        for address in self.addresses.clone() {
            let deadline = Instant::now() + self.patience.min(2 * CONNECT);
            confirmed.spawn(async move {
                (post(&address, "me", String::new(), deadline).await, address)
            });
        }
        for (answer, address) in confirmed.join_all().await {
            // A node that refuses may do so because of this very change.
            if let Err(Unanswered::Unavailable(_) | Unanswered::Unknown(_)) = answer {
                note!(
                    "{address} has not confirmed the change; until it has caught up it goes by the old rights"
                );
            }
        }
        Ok(())
    }

    /// Asks one node after the other, until one answers or may have changed something.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, route: &str, body: String) -> Result<T> {
        let deadline = Instant::now() + self.patience;
        loop {
            let (mut refusal, mut trouble) = (None, String::new());
            for address in &self.addresses {
                match post(address, route, body.clone(), deadline).await {
                    Ok(answer) => {
                        let garbled =
                            |error| Failure::new(Exit::Unknown, format!("{address}: {error}"));
                        return serde_json::from_slice(&answer).map_err(garbled);
                    }
                    Err(Unanswered::Unknown(why)) if !body.is_empty() => {
                        let what = format!(
                            "{address}: {why}; it may or may not take effect; `list` tells"
                        );
                        return Err(Failure::new(Exit::Unknown, what));
                    }
                    Err(Unanswered::Refused(why)) => refusal = Some(format!("{address}: {why}")),
                    Err(Unanswered::Unavailable(why) | Unanswered::Unknown(why)) => {
                        trouble = format!("{address}: {why}");
                    }
                }
            }
            if let Some(why) = refusal {
                return Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
            }
            if Instant::now() + 5 * PAUSE > deadline {
                return Err(Failure::unreachable(trouble));
            }
            sleep(PAUSE).await;
        }
    }
}

async fn post(
    address: &str,
    route: &str,
    body: String,
    deadline: Instant,
) -> std::result::Result<Bytes, Unanswered> {
    let connector = Connector::current();
    let connected =
        timeout(CONNECT, connector.connect(address)).await.map_err(io::Error::from).flatten();
    let stream = connected.map_err(|error| refused_or(&error, Unanswered::Unavailable))?;
    let mut request = Request::post(format!("/auth/{route}")).header(header::HOST, address);
    if let Some(credential) = connector.credential() {
        request = request.header(header::AUTHORIZATION, credential.to_header());
    }
    let exchange = async {
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let answer = sender.send_request(request.body(Full::new(Bytes::from(body)))?).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>((status, body.to_bytes()))
    };
    let answer = timeout_at(deadline, exchange)
        .await
        .map_err(|_| Unanswered::Unknown("no answer in time".into()))?;
    let (status, body) = answer.map_err(|error| refused_or(&*error, Unanswered::Unknown))?;
    let why = || {
        let said: Value = serde_json::from_slice(&body).unwrap_or_default();
        said["error"]
            .as_str()
            .map_or(status.to_string(), |it| it.replace("; nothing was changed", ""))
    };
    match status {
        StatusCode::OK => Ok(body),
        StatusCode::SERVICE_UNAVAILABLE => Err(Unanswered::Unavailable(why())),
        _ if status.is_client_error() => Err(Unanswered::Refused(why())),
        _ => Err(Unanswered::Unknown(why())),
    }
}

/// A refusal if TLS is behind this error.
fn refused_or(
    error: &(dyn std::error::Error + 'static),
    otherwise: fn(String) -> Unanswered,
) -> Unanswered {
    match refusal_behind(error) {
        Some(cause) => Unanswered::Refused(cause.to_string()),
        None => otherwise(error.to_string()),
    }
}
