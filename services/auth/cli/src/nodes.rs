//! Asks the nodes of a cluster about users and roles, over HTTP.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde_json::json;
use synod_auth_server::wire::Access;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{note, outln};
use synod_cluster::config::Node;
use synod_http::status::Member;
use synod_net::http::{Client, Request, Timeouts};
use synod_net::{Error, Failover, Outcome, Retry};
use synod_rights::{Command, Response};
use synod_tls::Connector;
use tokio::time::Instant;

/// More than the largest possible listing of users and roles.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after all nodes were tried without success.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// No attempt starts this close to the deadline. It would end with an unknown outcome.
const MIN_ATTEMPT_TIME: Duration = Duration::from_millis(400);

/// Options that select the cluster and the identity to act as.
#[derive(Args, Debug)]
pub(crate) struct AccessArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// Act as the node of this configuration, which may do everything. Needs read access to its key
    #[arg(long, global = true, value_name = "FILE")]
    as_node: Option<PathBuf>,
}

/// An HTTP client for the nodes of a cluster.
pub struct Nodes {
    addresses: Vec<String>,
    timeout: Duration,
    pub(crate) json: bool,
}

impl AccessArgs {
    pub(crate) fn nodes(&self) -> Result<Nodes> {
        let addresses = match &self.as_node {
            Some(file) => {
                let node = Node::read(file)?;
                node.connector()?.with_cluster(Some(node.cluster)).install();
                node.nodes.into_iter().filter_map(|node| node.http).collect()
            }
            None => self.cluster.target()?.http_addresses()?,
        };
        if Connector::current().tls().is_none() {
            let what = "only a cluster with TLS has users, and no TLS settings were found: use `synod up \
                        --secure`, a cluster.toml with [tls], or SYNOD_CA; nothing was changed";
            return Err(Failure::usage(what));
        }
        if addresses.is_empty() {
            return Err(Failure::usage("no [[node]] has an address for http; nothing was changed"));
        }
        let timeout =
            Duration::from_millis(self.cluster.timeout_ms.unwrap_or(10_000).min(u32::MAX.into()));
        Ok(Nodes::new(addresses, timeout, self.cluster.json))
    }
}

pub(crate) fn print_done(what: &str, json: bool) {
    if json {
        print_json(&json!({ "done": what }));
    } else {
        outln!("done: {what}");
    }
}

impl Nodes {
    pub fn new(addresses: Vec<String>, timeout: Duration, json: bool) -> Self {
        Self { addresses, timeout, json }
    }

    pub(crate) fn print_done(&self, what: &str) {
        print_done(what, self.json);
    }

    pub(crate) async fn change_and_print(&self, command: &Command) -> Result<()> {
        self.change(command).await.map(|()| self.print_done(&command.to_string()))
    }

    /// Sends a request of `synod access`.
    pub async fn access<T: DeserializeOwned>(&self, request: &Access) -> Result<T> {
        self.ask("access", &json!(request).to_string()).await
    }

    /// All members that have an HTTP address. The user may have named only one.
    pub(crate) async fn members(&self) -> Self {
        let answers = self.get_each::<Vec<Member>>("/members").await;
        let listed = answers.into_iter().filter_map(|(_, answer)| answer.ok()).max_by_key(Vec::len);
        let listed = listed.into_iter().flatten().filter(|member| member.seat != "arbiter");
        let mut addresses =
            Vec::from_iter(listed.filter_map(|member| member.http.or(member.client)));
        if addresses.is_empty() {
            addresses.clone_from(&self.addresses);
        }
        Self { addresses, ..*self }
    }

    /// Asks all nodes at once.
    pub(crate) async fn ask_each<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &str,
    ) -> Vec<(String, Result<T>)> {
        self.send_each(&request(route, body)).await
    }

    /// Gets a page of all nodes at once.
    pub(crate) async fn get_each<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Vec<(String, Result<T>)> {
        self.send_each(&Request::get(path)).await
    }

    async fn send_each<T: DeserializeOwned>(&self, request: &Request) -> Vec<(String, Result<T>)> {
        let answers = self
            .send_to_all(request)
            .await
            .into_iter()
            .map(|answer| parse(&answer.map_err(|error| Failure::new(Exit::NotDone, error))?));
        self.addresses.iter().cloned().zip(answers).collect()
    }

    async fn send_to_all(&self, request: &Request) -> Vec<std::result::Result<Bytes, Error>> {
        let timeout = self.timeout.min(2 * CONNECT_TIMEOUT);
        join_all(self.addresses.iter().map(|address| send(address, request, timeout))).await
    }

    /// Makes a change, and waits until every node that can be reached has it.
    pub(crate) async fn change(&self, command: &Command) -> Result<()> {
        self.change_at("change", command).await
    }

    /// Like [`change`](Self::change), at a route with a query.
    pub(crate) async fn change_at(&self, route: &str, command: &Command) -> Result<()> {
        let response: Response = self.ask(route, &json!(command).to_string()).await?;
        response
            .map_err(|why| Failure::new(Exit::NotDone, format!("{why}; nothing was changed")))?;
        self.confirm().await;
        Ok(())
    }

    /// Waits until every node that can be reached has all changes. Returns the errors of the others.
    pub(crate) async fn confirm_quietly(&self) -> Vec<Error> {
        let answers = self.send_to_all(&request("me", "")).await;
        answers.into_iter().filter_map(std::result::Result::err).collect()
    }

    /// Like [`confirm_quietly`](Self::confirm_quietly), and names the other nodes.
    pub(crate) async fn confirm(&self) {
        for error in self.confirm_quietly().await {
            // A refusal may be the effect of this very change.
            if !matches!(error.outcome, Outcome::Denied | Outcome::Refused) {
                note!(
                    "{} has not confirmed the change; it applies the old rights until it has caught up",
                    error.address
                );
            }
        }
    }

    /// Tries the nodes in turn, until one answers or may have changed something. A request with an
    /// empty `body` is a read.
    pub async fn ask<T: DeserializeOwned>(&self, route: &str, body: &str) -> Result<T> {
        self.exchange(&request(route, body), body.is_empty()).await
    }

    /// Like [`ask`](Self::ask), for any request. One that `is_repeatable` has no unknown outcome.
    pub(crate) async fn exchange<T: DeserializeOwned>(
        &self,
        request: &Request,
        is_repeatable: bool,
    ) -> Result<T> {
        let deadline = Instant::now() + self.timeout;
        let attempt = |address: String| async move {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let result = send(&address, request, timeout).await;
            result.map_err(|error| match error.outcome {
                Outcome::Unknown if is_repeatable => {
                    Error::new(Outcome::Unavailable, &address, error.reason)
                }
                _ => error,
            })
        };
        let last_start = self.timeout - MIN_ATTEMPT_TIME.min(self.timeout / 2);
        let nodes = Failover::new(self.addresses.clone());
        let response = nodes.run(Retry::within(last_start, RETRY_PAUSE), attempt).await;
        let response = response.map_err(|error| match error.outcome {
            Outcome::NotSent | Outcome::Unavailable => Failure::unreachable(error.to_string()),
            Outcome::Denied | Outcome::Refused => {
                Failure::new(Exit::NotDone, format!("{error}; nothing was changed"))
            }
            Outcome::Unknown => Failure::new(
                Exit::Unknown,
                format!("{error}; the change may or may not take effect; check with `list`"),
            ),
        })?;
        parse(&response)
    }
}

fn parse<T: DeserializeOwned>(response: &[u8]) -> Result<T> {
    serde_json::from_slice(response)
        .map_err(|error| Failure::new(Exit::Unknown, format!("invalid response: {error}")))
}

fn request(route: &str, body: &str) -> Request {
    Request::post(format!("/auth/{route}"), body.to_owned())
}

async fn send(
    address: &str,
    request: &Request,
    timeout: Duration,
) -> std::result::Result<Bytes, Error> {
    let client = Client::new(Connector::current(), Timeouts::new(CONNECT_TIMEOUT, timeout));
    client.send(address, request).await?.success().await?.bytes(MAX_RESPONSE_BYTES).await
}
