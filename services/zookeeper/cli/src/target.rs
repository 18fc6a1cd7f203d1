//! Finds the servers of a command: through a cluster's nodes, or by a connect string.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_cli::target::{ClusterArgs, address};
use synod_net::{Error, Outcome};
use synod_tls::{Connector, Pem};
use synod_zookeeper_client::{Figures, Options, Status, status};
use tokio::time::{Instant, timeout_at};

/// The default of `--timeout-ms`, and its upper limit.
const TIMEOUT_MS: u64 = 5_000;
const MAX_TIMEOUT_MS: u64 = 86_400_000;
/// Time that further nodes have to name their ports, once one has answered.
const FURTHER_NODES_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that the remaining nodes have, once a majority has answered.
const MINORITY_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Args, Clone, Debug)]
pub(crate) struct TargetArgs {
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
    /// The ports for ZooKeeper's clients, of synod or of ZooKeeper, in place of --cluster
    #[arg(long, value_name = "HOST:PORT,...", global = true)]
    pub(crate) server: Option<String>,
    /// A digest for the ACLs, as `addauth digest` takes it
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "ZOOKEEPER_DIGEST",
        hide_env_values = true,
        global = true
    )]
    pub(crate) digest: Option<String>,
}

pub(crate) fn http_failure(error: Error) -> Failure {
    match error.outcome {
        Outcome::NotSent | Outcome::Unknown => Failure::unreachable(error),
        _ => Failure::new(Exit::NotDone, format!("{error}; nothing was changed")),
    }
}

/// Whether the connector has the authorities that `serve` has written for a server's machine.
fn is_between_servers(connector: &Connector) -> bool {
    let authorities = connector.environment().into_iter().find(|(name, _)| *name == "SYNOD_CA");
    let text = authorities.and_then(|(_, path)| std::fs::read_to_string(path).ok());
    text.is_some_and(|text| text.starts_with(Pem::ANY_HOST))
}

/// The answers that arrive in time. A machine that is off must not delay every command for long.
async fn gather<T, F>(mut asked: FuturesUnordered<F>) -> Vec<T>
where
    F: Future<Output = std::result::Result<T, Error>>,
{
    let majority = asked.len() / 2 + 1;
    let mut deadline = Instant::now() + FURTHER_NODES_TIMEOUT;
    let mut answers = Vec::new();
    while let Ok(Some(answer)) = timeout_at(deadline, asked.next()).await {
        answers.extend(answer.ok());
        if answers.len() >= majority {
            deadline = deadline.min(Instant::now() + MINORITY_TIMEOUT);
        }
    }
    answers
}

/// A value for people. A dash means unknown.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.escape_debug().to_string(),
        other => other.to_string(),
    }
}

impl TargetArgs {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.cluster.timeout_ms.unwrap_or(TIMEOUT_MS).min(MAX_TIMEOUT_MS))
    }

    /// The HTTP addresses of the cluster's nodes.
    pub(crate) fn nodes(&self) -> Result<Vec<String>> {
        if self.server.is_some() {
            return Err(Failure::usage(
                "this command needs --cluster instead of --server; nothing was changed",
            ));
        }
        self.cluster.target()?.http_addresses()
    }

    /// The addresses for clients, and the options for them.
    pub(crate) async fn servers(&self) -> Result<(Vec<String>, Options)> {
        let servers = match &self.server {
            Some(typed) => {
                let connector = Connector::from_environment(None);
                connector
                    .map_err(|why| Failure::usage(format!("{why}; nothing was changed")))?
                    .install();
                typed.split(',').map(address).collect::<Result<_>>()?
            }
            None => {
                let servers = self.servers_of_cluster().await?;
                // Under `serve`, the cluster's TLS is that of the election ports, not of those for clients.
                if is_between_servers(&Connector::current()) {
                    Connector::default().install();
                }
                servers
            }
        };
        if servers.is_empty() {
            return Err(Failure::unreachable(
                "no node has opened its port for ZooKeeper's clients",
            ));
        }
        let logins =
            self.digest.iter().map(|digest| ("digest".into(), digest.clone().into())).collect();
        Ok((servers, Options { connect_timeout: self.timeout(), logins, ..Options::default() }))
    }

    /// The cluster's addresses for clients.
    async fn servers_of_cluster(&self) -> Result<Vec<String>> {
        let (nodes, connector) = (self.nodes()?, Connector::current());
        let first = status(&nodes, &connector).await.map_err(http_failure)?;
        let asked = nodes.iter().map(|node| status(std::slice::from_ref(node), &connector));
        let asked = FuturesUnordered::from_iter(asked);
        let others = gather(asked).await;

        // ZooKeeper's protocol cannot name a cluster, and another cluster may listen at the address
        // of a member that is down. With a cluster's file, a port counts only if its own node has
        // named it.
        let named = [&first].into_iter().chain(&others).filter_map(Status::own_address);
        let listed = if connector.cluster().is_some() { Vec::new() } else { first.addresses() };
        let mut servers = Vec::new();
        for server in named.map(str::to_owned).chain(listed) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        Ok(servers)
    }

    /// Gets the status. All servers report their own addresses and states: the lines of `zoo.cfg`
    /// need not have the ports for clients.
    async fn status(&self) -> Result<Status> {
        let (nodes, connector) = (self.nodes()?, Connector::current());
        let mut first = status(&nodes, &connector).await.map_err(http_failure)?;
        let asked = nodes.iter().map(|node| status(std::slice::from_ref(node), &connector));
        for other in join_all(asked).await.into_iter().flatten() {
            if let Some(server) = first.servers.iter_mut().find(|server| server.id == other.id) {
                server.address = other.own_address().map(Into::into);
                server.state = Some(other.figures.server_state);
            }
        }
        Ok(first)
    }

    pub(crate) async fn show_status(&self) -> Result<Exit> {
        let status = self.status().await?;
        let Figures { server_state, znode_count, ephemerals_count, global_sessions, .. } =
            &status.figures;
        if self.cluster.json {
            print_json(&json!(status));
        } else {
            let mut servers = table(&["node", "address", "state"]);
            for server in &status.servers {
                let row = [json!(server.id), json!(server.address), json!(server.state)];
                servers.add_row(row.each_ref().map(plain));
            }
            outln!("connect string: {}\n{servers}", status.addresses().join(","));
            outln!(
                "{znode_count} nodes, {ephemerals_count} of them ephemeral; {global_sessions} sessions"
            );
        }

        if let "not serving" | "read-only" = server_state.as_str() {
            let what = format!("node {} is {server_state}; see `synod doctor`", status.id);
            return Err(Failure::new(Exit::NotDone, what));
        }
        Ok(Exit::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ask(is_off: bool) -> std::result::Result<Value, Error> {
        if is_off {
            std::future::pending::<()>().await;
        }
        Ok(Value::Null)
    }

    #[test]
    fn a_silent_minority_is_not_awaited_for_the_whole_timeout() {
        let timed = synod_cli::block_on(async {
            let start = Instant::now();
            let answers = gather(FuturesUnordered::from_iter([true, false, false].map(ask))).await;
            Ok((answers.len(), start.elapsed() < FURTHER_NODES_TIMEOUT))
        });
        assert_eq!(timed.ok(), Some((2, true)));
    }
}
